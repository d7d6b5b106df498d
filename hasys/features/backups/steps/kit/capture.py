"""Bring the kit of a group up to date. The agent runs this module as a program before each backup."""

import os
import signal
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.api.schema.differences import evaluate
from hasys.api.schema.kinds import KINDS, RESOURCES, metadata, ref_of
from hasys.api.schema.render import dump_yaml, manifest_of
from hasys.comparison.group_records import RECORDS_FILE, GroupRecords
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.config.node_yaml_parser import load
from hasys.config.state.quarantine import disk_usage
from hasys.features.backups.steps.kit import contents, layout
from hasys.features.backups.steps.kit.group_setup import describe_setup
from hasys.features.backups.steps.kit.layout import GroupSetup, KitIndex
from hasys.features.backups.steps.kit.package_files import PackageFiles, locate
from hasys.features.backups.steps.kit.relations import list_kit_groups, list_unreplicated, select_group
from hasys.features.backups.steps.kit.stored_objects import read_state, select_grouped
from hasys.features.protect.steps.preparation.blueprint import Blueprint, Package, Software, list_names
from hasys.features.protect.steps.preparation.entries import Files, open_examiner
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.features.protect.steps.preparation.inventory import read_inventory, uses_apt
from hasys.features.protect.steps.preparation.survey import survey
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.linux.namespaces import set_parent_death_signal
from hasys.model.coded_messages import msg
from hasys.model.difference_rules import COVERAGE_PREFIXES
from hasys.model.errors import HasysError
from hasys.model.preparation import Needs
from hasys.model.recovery_kit import CaptureResult
from hasys.store.backup_restore import Backup, encode_backup
from hasys.util import dataclass_json, grpc_event_loop, systemd
from hasys.util.files import ensure_private_directory, read_or_empty, replace_file, sync_directory
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts

NICE = 10
"""The priority of the rest of a backup."""


def capture(config: NodeConfig, group: str, directory: Path) -> tuple[str, ...]:
    """Update the kit in ``directory``, and return its omissions. Raises ``HasysError`` and ``OSError``."""
    started, previous = time.time(), _take_index(directory)
    state, objects = grpc_event_loop.run(read_state(config))
    _write_cluster(config, directory, state, objects)
    grouped = select_grouped(objects)
    specs, stored = layouts.layout_of(grouped), {obj.group.metadata.name: obj.group for obj in grouped}
    blueprints, setups, omissions = dict[str, Blueprint](), dict[str, GroupSetup](), list[str]()
    for name in list_kit_groups(specs, group):
        if config.name in layouts.node_names(own := select_group(specs, name)):
            setups[name] = describe_setup(config, name, own)
            blueprints[name] = _survey(config, stored[name], own, setups[name], grouped)
            omissions += _describe_differences(config.name, stored[name])
        else:
            reason = msg("kit.other_nodes", "it does not run on {node}, so it needs its own backups", node=config.name)
            omissions.append(contents.describe_omission(layouts.group_ref(name), reason))
    deviations = {}
    if systemd.is_running():
        deviations = _add_edited_files(config, blueprints, list_replicated_paths(grouped), previous)
    elif any(ref.group == group and ref.kind in RESOURCES and RESOURCES[ref.kind].needs_software for ref in specs):
        omissions.append(msg("kit.no_systemd", "programs and their settings are backed up only on a node with systemd"))
    omissions += _write_contents(directory, blueprints, deviations)
    members = [member_from_proto(obj.node.metadata.name, obj.node.spec) for obj in objects if obj.HasField("node")]
    index = KitIndex(
        started, config.name, config.cluster_id, config.ca.read_text("ascii"), layouts.encode(specs),
        endpoints={member.name: member.api_endpoints for member in members},
        remote_nodes=tuple(member.name for member in members if member.site != config.me.site),
        archives=tuple(sorted(file.name.partition("_")[0] for file in directory.glob(f"{layout.PACKAGES}/*.deb"))),
        groups=setups, deviations=deviations, omissions=tuple(omissions), size_bytes=disk_usage(directory),
    )  # fmt: skip
    replace_file(directory / layout.INDEX, dataclass_json.encode(index))
    return index.omissions


def _take_index(directory: Path) -> KitIndex | None:
    """Remove the index, and return what it held."""
    directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    ensure_private_directory(directory)
    content = read_or_empty(directory / layout.INDEX)
    (directory / layout.INDEX).unlink(missing_ok=True)
    sync_directory(directory)
    with suppress(dataclass_json.DecodeError):
        index: KitIndex = dataclass_json.decode(KitIndex, content)
        return index
    return None


def _write_cluster(config: NodeConfig, directory: Path, state: Backup | None, objects: Sequence[pb.Object]) -> None:
    """The cluster's keys are left out, because the passphrase of one group's backups must not administer it."""
    (directory / layout.CLUSTER_STATE).unlink(missing_ok=True)
    if state:
        replace_file(directory / layout.CLUSTER_STATE, encode_backup(state), durable=False)
    written = (obj for obj in objects if KINDS[ref_of(obj).kind].user_writable and not metadata(obj).owner)
    manifests = "---\n".join(dump_yaml(manifest_of(obj)) for obj in written)
    replace_file(directory / layout.MANIFESTS, manifests.encode(), durable=False)
    replace_file(directory / layout.NODE_SETTINGS, config.path.read_bytes(), durable=False)


def _survey(
    config: NodeConfig, group: pb.Group, own: layouts.Layout, setup: GroupSetup, objects: Sequence[pb.Object]
) -> Blueprint:
    if not systemd.is_running():
        return Blueprint(Needs(group.metadata.name, config.name))
    # The files in pgBackRest's repository have the IDs of the server's user.
    owner = ("postgres",) if layouts.databases(own) else ()
    needs = Needs(
        group.metadata.name,
        config.name,
        users=(*owner, *(file.user for file in setup.named_files.values())),
        groups=(*owner, *(file.group for file in setup.named_files.values())),
        skipped=list_unreplicated(group),
    )
    return survey(config, needs, objects, GroupRecords(config.data_dir / RECORDS_FILE).get(group.metadata.uid).keys)


def _describe_differences(node: str, group: pb.Group) -> Iterator[str]:
    breaking = (item.key for item in evaluate(group) if item.node == node and item.needs_attention)
    if keys := [key for key in breaking if not key.startswith((*COVERAGE_PREFIXES, "port:"))]:
        yield msg(
            "kit.differs",
            "the backup has {names} as on {node}, which differs from the Active; see 'hasys doctor diff {group}'",
            names=list_names(keys, 5),
            node=node,
            group=group.metadata.name,
        )


def _add_edited_files(
    config: NodeConfig, blueprints: dict[str, Blueprint], managed: Sequence[str], previous: KitIndex | None
) -> dict[str, tuple[str, ...]]:
    """Add the edited files of packages to the blueprints, and return the deviations of every package.

    The survey goes by modification times, but a Standby has received such a file with a time before its package's.
    """
    installed, files = read_inventory(), Files(open_examiner(config, managed), managed)
    checker, deviations = PackageFiles(installed, files), dict[str, tuple[str, ...]]()
    known, since = (previous.deviations, previous.time) if previous else ({}, 0.0)
    for group, blueprint in blueprints.items():
        edited = FileSurvey(files, installed)
        for package in blueprint.software.packages:
            name = package.name
            deviations[name] = checker.find_deviations(package, since if name in known else 0.0, known.get(name, ()))
            for path in filter(os.path.isfile, deviations[name] if name in blueprint.software.wanted else ()):
                edited.add_exactly(locate(path))
        entries = edited.entries | {entry.path: entry for entry in blueprint.entries}
        blueprints[group] = replace(blueprint, entries=tuple(entry for _, entry in sorted(entries.items())))
    return deviations


def _write_contents(
    directory: Path, blueprints: Mapping[str, Blueprint], deviations: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    ensure_private_directory(directory / layout.BLUEPRINTS)
    for name, blueprint in blueprints.items():
        replace_file(directory / layout.BLUEPRINTS / name, blueprint.encode(), durable=False)
    entries = (entry for blueprint in blueprints.values() for entry in blueprint.entries)
    yield from contents.update_files(directory / layout.FILES, entries)
    images = {name: image for blueprint in blueprints.values() for name, image in blueprint.images.items()}
    yield from contents.update_images(directory / layout.IMAGES, images)
    packages = {item.name: item for each in blueprints.values() for item in _choose_archives(each.software)}
    yield from contents.update_packages(directory / layout.PACKAGES, packages.values(), deviations)


def _choose_archives(software: Software) -> list[Package]:
    """A new server has the base system, except for the parts whose version the application prescribes."""
    own = [item for item in software.packages if item.name in software.wanted and uses_apt()]
    relations = (relation for item in own for choices in item.depends for relation in choices)
    prescribed = {*software.principal, *(relation.split()[0] for relation in relations if " = " in relation)}
    sources = {item.source for item in software.packages if item.name in prescribed}
    return [item for item in software.packages if own and (item.name in software.wanted or item.source in sources)]


def main(config_file: str, group: str, directory: str) -> None:
    set_parent_death_signal(signal.SIGKILL)
    os.setpriority(os.PRIO_PROCESS, 0, max(os.getpriority(os.PRIO_PROCESS, 0), NICE))
    try:
        Path("/proc/self/oom_score_adj").write_text("1000")
        result = CaptureResult(capture(load(Path(config_file)), group, Path(directory)))
    except (HasysError, OSError) as error:
        result = CaptureResult(error=str(error))
    sys.stdout.buffer.write(dataclass_json.encode(result))


if __name__ == "__main__":
    main(*sys.argv[1:])
