"""Carry out the steps of a preparation. As a program, this module is the job that changes a Standby."""

import os
import shutil
import sys
from contextlib import nullcontext, suppress
from pathlib import Path

from hasys.api.schema.kinds import MEMBER_KINDS
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.features.protect.steps.preparation import apt, images
from hasys.features.protect.steps.preparation.blueprint import FILE, Blueprint, list_names
from hasys.features.protect.steps.preparation.channel import connect, open_channel
from hasys.features.protect.steps.preparation.inventory import uses_apt
from hasys.features.protect.steps.preparation.job import offered_directory, save_progress, withdraw, work_directory
from hasys.features.protect.steps.preparation.repackaging import provide_archives
from hasys.features.protect.steps.preparation.standby import Gap, Preparation
from hasys.features.protect.steps.preparation.survey import survey
from hasys.model.errors import HasysError, Refused
from hasys.model.preparation import Needs, Progress, StandbyPlan
from hasys.util import grpc_event_loop
from hasys.util.files import ensure_private_directory, lock_directory
from hasys.util.offers import Offer
from hasys.v1 import objects_pb2 as pb


async def list_objects(config: NodeConfig) -> list[pb.Object]:
    """Return the groups, resources and monitors of the cluster."""
    async with connect(config) as cluster:
        return [obj for kind in ("Group", *MEMBER_KINDS) for obj in (await cluster.list(kind)).objects]


def offer(config: NodeConfig, name: str, needs: Needs, readers: list[str]) -> None:
    for old in (*config.run_dir.glob("offers/*"), *config.data_dir.glob("offers/*")):
        if not Offer(config.run_dir, old.name).list_readers():
            withdraw(config, old.name)
    blueprint = survey(config, needs, grpc_event_loop.run(list_objects(config)))
    Offer(config.run_dir, name).publish(readers, blueprint.encode(), list_offered_files(blueprint))


def list_offered_files(blueprint: Blueprint) -> dict[str, int]:
    """Return the owner of each file."""
    owners = {}
    for path in (entry.path for entry in blueprint.entries if entry.type == FILE):
        owners[path] = 0
        with suppress(FileNotFoundError):
            owners[path] = os.lstat(path).st_uid
    return owners


def offer_packages(config: NodeConfig, name: str, packages: list[str]) -> str:
    published, directory = Offer(config.run_dir, name), offered_directory(config, name)
    ensure_private_directory(directory.parent)
    ensure_private_directory(directory)
    published.add_files({str(file): os.geteuid() for file in provide_archives(packages, directory)})
    return str(directory)


def offer_image(config: NodeConfig, name: str, image: str) -> str:
    archive = offered_directory(config, name) / "image.tar"
    ensure_private_directory(archive.parent.parent)
    ensure_private_directory(archive.parent)
    images.export(image, archive)
    Offer(config.run_dir, name).add_files({str(archive): os.geteuid()})
    return str(archive)


def load_image(config: NodeConfig, name: str, source: str, image: str, offered: str) -> None:
    archive = work_directory(config) / "image.tar"

    async def fetch() -> None:
        async with open_channel(config, source, name) as channel:
            await images.download(image, channel, offered, archive)

    with lock_directory(archive.parent):
        grpc_event_loop.run(fetch())
        images.load(image, archive)


def plan(config: NodeConfig, name: str, source: str) -> StandbyPlan:
    with lock_directory(work_directory(config)) if work_directory(config).exists() else nullcontext():
        return Gap(config, _read_blueprint(config, name, source)).describe()


def download(config: NodeConfig, name: str, source: str) -> list[str]:
    blueprint, directory = _read_blueprint(config, name, source), work_directory(config) / "archives"
    ensure_private_directory(directory.parent)
    with lock_directory(directory.parent):
        if not uses_apt() or not (packages := Gap(config, blueprint).packages):
            return []
        ensure_private_directory(directory)
        missing = apt.download(packages, directory)
    if newer := [f"{item.name} {item.version}" for item in missing if item not in blueprint.software.packages]:
        raise Refused(apt.explain_unresolvable(list_names(newer)))
    return [package.name for package in missing]


def _read_blueprint(config: NodeConfig, name: str, source: str) -> Blueprint:
    async def read() -> Blueprint:
        async with open_channel(config, source, name) as channel:
            return await channel.read_blueprint()

    return grpc_event_loop.run(read())


def main(config_file: str, name: str, source: str, fingerprint: str, archives: str) -> int:
    config, lines, failure = load(Path(config_file)), list[str](), ""

    def report(line: str) -> None:
        lines.append(line)
        save_progress(config, name, Progress(tuple(lines)))

    async def prepare() -> None:
        async with open_channel(config, source, name) as channel:
            await Preparation(config, await channel.read_blueprint(), channel, report).run(fingerprint, archives)

    with lock_directory(work_directory(config)):
        try:
            grpc_event_loop.run(prepare())
        except HasysError as error:
            failure = str(error)
        except OSError as error:
            failure = f"{error.filename!r}: {error.strerror}"
        finally:
            shutil.rmtree(work_directory(config) / "archives", ignore_errors=True)
    save_progress(config, name, Progress(tuple(lines), failure, is_finished=True))
    return 1 if failure else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
