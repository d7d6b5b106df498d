"""Carry out the steps that restore software and settings from a kit."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.node_steps.kit_steps import RepairReport
from hasys.config import NodeConfig
from hasys.features.backups.restic.repository import open_repository
from hasys.features.backups.steps.kit import group_setup
from hasys.features.backups.steps.kit.download import Kit, download_directory, open_kit
from hasys.features.backups.steps.kit.layout import KitIndex
from hasys.features.backups.steps.kit.relations import select_group
from hasys.features.backups.steps.kit.repair import repair as repair_node
from hasys.features.backups.steps.kit.stored_objects import read_state, select_grouped
from hasys.features.protect.steps.preparation.channel import connect, open_channel
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound
from hasys.util import dataclass_json, grpc_event_loop
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts


def repair(
    config: NodeConfig, group: str, snapshot: str, skipped: list[str], dry_run: bool, until: float = 0.0
) -> RepairReport:
    async def run() -> RepairReport:
        async with _open(config, group, snapshot) as (stored, objects, kit):
            if kit is None or group not in kit.index.groups:
                warning = msg("kit.absent", "this backup has only the data, so settings and programs stay as they are")
                return RepairReport(warnings=(warning,))
            return await repair_node(config, stored, objects, kit, skipped, dry_run, until)

    return grpc_event_loop.run(run())


def restore_config_files(config: NodeConfig, group: str, snapshot: str, names: list[str], epoch: int) -> dict[str, int]:
    async def run() -> dict[str, int]:
        async with _open(config, group, snapshot) as (_, _, kit), connect(config) as cluster:
            saved = layouts.files(kit.objects) if kit else {}
            for obj in (await cluster.list("ConfigFile", group)).objects:
                ref = ref_of(obj)
                if ref.name in names and ref in saved and saved[ref].content != obj.config_file.spec.content:
                    request = api.SaveFileRequest(node=config.name, group=group, name=ref.name, epoch=epoch)
                    request.generation = obj.config_file.metadata.generation
                    request.content, request.encoding = saved[ref].content, saved[ref].encoding
                    await cluster.save_file(request)
            stored = (obj.config_file.metadata for obj in (await cluster.list("ConfigFile", group)).objects)
            return {item.name: item.generation for item in stored}

    return grpc_event_loop.run(run())


def install_setup(config: NodeConfig, group: str, offer: str, source: str, index_file: str) -> None:
    async def read() -> bytes:
        async with open_channel(config, source, offer) as channel:
            return await channel.read_whole(index_file)

    index: KitIndex = dataclass_json.decode(KitIndex, grpc_event_loop.run(read()))
    directories = layouts.directories(select_group(layouts.decode(index.objects), group))
    group_setup.install_setup(config, group, index.groups[group], (spec.path for spec in directories.values()))


@asynccontextmanager
async def _open(
    config: NodeConfig, name: str, snapshot: str
) -> AsyncIterator[tuple[pb.Group, list[pb.Object], Kit | None]]:
    objects = select_grouped((await read_state(config))[1])
    if (group := next((obj.group for obj in objects if obj.group.metadata.name == name), None)) is None:
        raise NotFound(msg("placement.group_not_found", "group {group} does not exist", group=name))
    repository = open_repository(config, group.spec.backup.repository, group.spec.backup.secrets)
    with download_directory(config, name) as downloads:
        yield group, objects, await open_kit(repository, snapshot, downloads)
