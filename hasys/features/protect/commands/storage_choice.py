"""Decide whether a new group mounts the disk that has its data, or replicates that data."""

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import PurePosixPath

from hasys.api.schema.node_steps import service_steps
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.features.protect.steps.services.disk_search import FoundDisk, find_disks
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.features.protect.steps.services.processes import list_unit_processes
from hasys.features.protect.workflow import protect as workflow
from hasys.features.protect.workflow.disks import describe_second_user
from hasys.features.protect.workflow.service_manifest import render_manifest
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import DataDisk, Findings, ServiceProfile
from hasys.node.programs import show_unit
from hasys.workflows.installation.preflight import check_reservations
from hasys.workflows.node_calls import call_step
lazy from hasys.api.client import Client

DISK, DIRECTORY = "data=disk", "data=directory"
"""The arguments of ``--set`` that also apply without a module."""


def choose_storage(
    profile: ServiceProfile, group: str, nodes: Sequence[str], skipped: Sequence[str], report: ProposalReport,
    *, is_wanted: bool, is_required: bool,
) -> ServiceProfile:  # fmt: skip
    """Return the profile with its shared disks if they are possible and wanted. Otherwise say why it has none.

    Raises :class:`Refused` only if they are required.
    """
    unit_files = (path for path in profile.prerequisites.identical_files if "/systemd/" in path)
    try:
        pids = {pid for unit in profile.units for pid in list_unit_processes(show_unit(unit))}
        found = find_disks(profile.data_directories, pids, (*skipped, *unit_files))
        shared = run_with_client(partial(_plan, profile=profile, group=group, nodes=nodes, found=found))
    except (HasysError, OSError) as error:
        shared, problem = profile, msg("protect_disk.impossible", "no shared disk is used: {reason}", reason=error)
        if is_required:
            raise Refused(problem) from None
        report.warn(problem)
    if is_required and not shared.disks:
        raise Refused(
            msg(
                "protect_disk.none",
                "the data of {unit} is not on a disk of its own that has the same WWID on {nodes}; omit --set to "
                "replicate it",
                unit=profile.unit,
                nodes=", ".join(nodes),
            )
        )
    if is_wanted or is_required:
        return shared
    if shared.disks:
        report.warn(
            msg(
                "protect_disk.available",
                "all nodes reach the disk of {paths}; to move its mount from /etc/fstab to the group, which then "
                "replicates nothing on it, add '--no-module --set data=disk'",
                paths=", ".join(disk.mount_point for disk in shared.disks),
            )
        )
    return profile


async def _plan(
    cluster: Client, profile: ServiceProfile, group: str, nodes: Sequence[str], found: Sequence[FoundDisk]
) -> ServiceProfile:
    """Return the profile with the disks that all nodes reach. Raises :class:`Refused` if one cannot be used."""
    # The root file system of every server would otherwise be reported.
    found = [item for item in found if nodes[1:] and item.disk.mount_point != "/"]
    disks = [item.disk for item in found if await _is_shared(cluster, item, nodes[1:])]
    if not disks:
        return profile
    shared = _with_disks(profile, disks)
    await workflow.check_manifests(cluster, workflow.load_manifest(render_manifest(shared, group, nodes, None)))
    risks = await check_reservations(cluster, group, [disk.device for disk in disks], nodes)
    risks += [
        msg(
            "protect_disk.other_contents",
            "{path} also contains {names}, which will be available only on the Active; stop any program outside the "
            "group from using them",
            path=item.disk.mount_point,
            names=", ".join(item.other_entries[:5]),
        )
        for item in found
        if item.disk in disks and item.other_entries
    ]
    return replace(shared, findings=shared.findings + Findings(warnings=tuple(risks)))


async def _is_shared(cluster: Client, found: FoundDisk, others: Sequence[str]) -> bool:
    """Return False for a local disk. Raises :class:`Refused` for any other that the group cannot mount."""
    disk = found.disk
    views = {node: await call_step(cluster, node, service_steps.view_disk(disk)) for node in others}
    absent = [node for node, view in views.items() if view.identity != found.identity]
    if absent == list(others) and not found.is_on_san:
        return False
    problems = [
        *(describe_second_user(node, disk) for node, view in views.items() if view.is_in_use and node not in absent),
        *([concat(disk.mount_point, ": ", found.obstacle)] if found.obstacle else ()),
        *(_describe_absence(node, disk, [name for name in others if name not in absent]) for node in absent),
        *(concat(node, ": ", view.obstacle) for node, view in views.items() if view.obstacle),
    ]
    if problems:
        raise Refused(problems[0])
    return True


def _describe_absence(node: str, disk: DataDisk, connected: Sequence[str]) -> str:
    """``connected`` are the Standbys that have the disk."""
    problem = msg(
        "protect_disk.not_reached",
        "{node} does not have the disk of {path} as {device}, with the same WWID and size; connect or rescan its LUN "
        "there, and activate or refresh its logical volume",
        node=node,
        path=disk.mount_point,
        device=disk.device,
    )
    if not connected:
        return problem
    advice = msg(
        "protect_disk.leave_out",
        "to leave out a server that cannot reach it, such as one at a DR site, add '{options}'",
        options=" ".join(f"--node {name}" for name in connected),
    )
    return concat(problem, "; ", advice)


def _with_disks(profile: ServiceProfile, disks: Sequence[DataDisk]) -> ServiceProfile:
    """Return a profile in which nothing on the disks is replicated, or is expected on a Standby."""
    points, needed = [disk.mount_point for disk in disks], profile.prerequisites

    def is_elsewhere(path: str) -> bool:
        return not is_within(path, points)

    def find_link(alias: str) -> str:
        prefixes = map(str, (*reversed(PurePosixPath(alias).parents), alias))
        return next((prefix for prefix in prefixes if not is_elsewhere(os.path.realpath(prefix))), "")

    # A Standby without these links would start the service on its own, empty directory.
    links = sorted(path for path in set(map(find_link, profile.aliases)) if path and is_elsewhere(path))
    links = [path for path in links if not is_within(path, profile.directories)]
    needed = replace(
        needed,
        directories=tuple(filter(is_elsewhere, needed.directories)),
        existing_paths=tuple(dict.fromkeys((*filter(is_elsewhere, needed.existing_paths), *links))),
        identical_files={path: value for path, value in needed.identical_files.items() if is_elsewhere(path)},
    )
    return replace(
        profile,
        disks=tuple(disks),
        aliases=tuple(links),
        prerequisites=needed,
        config_directories=tuple(filter(is_elsewhere, profile.config_directories)),
        data_directories=tuple(filter(is_elsewhere, profile.data_directories)),
        files=tuple(file for file in profile.files if is_elsewhere(file.path)),
    )
