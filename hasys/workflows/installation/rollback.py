"""Give a service back to its servers after the installation of a module has failed."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, ref_of, unwrap_resource
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.model.service_protection import Handback
from hasys.modules import templates
from hasys.modules.definition import Module, PrepareStep, is_condition_met
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.upgrade import directory_paths
from hasys.workflows.manifests.apply import delete_objects
from hasys.workflows.module_node_commands import PREPARE_TIMEOUT_SECONDS, run_group_operation, run_on_node
from hasys.workflows.protection.replica_metadata_removal import remove_replica_metadata

if TYPE_CHECKING:
    from hasys.api.client import Client


SERVICE_KINDS = ("SystemdUnit", "Application", "Database", "PostgreSQL", "OcfResource")
"""The kinds of resource that run the service itself."""
_MANAGED_DATA_KINDS = ("ReplicatedVolume", "SharedDisk", "PostgreSQL")
"""The kinds of resource after whose deletion the service would not find its current data by itself."""

UndoCommands = Mapping[str, Sequence[str]]
"""For each node, the commands that restore its state before the installation. The first node has the data."""


def undo_rules(step: PrepareStep) -> Iterator[tuple[Sequence[str], Sequence[str], bool]]:
    """Yield a test, the command that undoes the step where the test succeeds, and whether it must run last.

    A step that only stops or disables units needs no ``undo`` in the module.
    """
    if step.undo:
        yield step.undo_if, step.undo, False
    elif step.run[:2] in (("systemctl", "disable"), ("systemctl", "stop")):
        for unit in (argument for argument in step.run[2:] if not argument.startswith("-")):
            if step.run[1] == "disable":
                is_enabled = ("sh", "-c", 'test "$(systemctl is-enabled "$0")" = enabled', unit)
                yield is_enabled, ("systemctl", "enable", unit), False
            # A failed start under hasys can have used up the unit's start limit.
            start = ("sh", "-c", 'systemctl reset-failed "$0" 2>/dev/null; systemctl start "$0"', unit)
            yield ("systemctl", "is-active", "-q", unit), start, True


async def record_undo_commands(
    cluster: Client, definition: Module, values: Mapping[str, str], nodes: Sequence[str]
) -> UndoCommands:
    """Inspect the nodes before they are prepared. ``values`` holds the parameters and the name of the group."""
    rules = [rule for step in definition.prepare if is_condition_met(step.when, values) for rule in undo_rules(step)]
    commands: dict[str, list[str]] = {node: [] for node in nodes}
    for node in nodes:
        for test, undo, _ in sorted(rules, key=lambda rule: rule[2]):
            rendered_test = templates.render_command(definition, test, values)
            if not test or not (await run_on_node(cluster, node, rendered_test)).exit_code:
                commands[node].append(templates.render_command(definition, undo, values))
    return commands


async def is_service_starting(cluster: Client, group: str) -> bool:
    """Return whether hasys has got as far as the service itself, which may need a long time to recover its data."""
    for kind in SERVICE_KINDS:
        for obj in (await cluster.list(kind, group)).objects:
            if (resource := unwrap_resource(obj)) is not None and resource.status.state in ("Starting", "Running"):
                return True
    return False


async def give_back(cluster: Client, group: str, objects: Sequence[pb.Object], undo: UndoCommands) -> str:
    """Delete the group if it was stored, run the undo commands, and return a description of the result.

    Once the group has existed, the other nodes hold replicas instead of their own data. The service is then started
    only on one node that has the current data.
    """
    stored, nodes, directories = await find_group(cluster, group), tuple(undo), sorted(directory_paths(objects))
    if stored is not None:
        if any(ref_of(obj).kind in _MANAGED_DATA_KINDS for obj in objects):
            return describe_kept_group(group)
        stop = pb.OperationSpec(type=pb.OperationSpec.Stop, group=group)
        if not stored.status.assignment.stopped:
            await run_group_operation(cluster, stop, PREPARE_TIMEOUT_SECONDS)
        if directories:
            first, in_sync = next(iter(undo)), (await find_group(cluster, group) or stored).status.directories
            undo = {first if first in in_sync.members or not in_sync.writer else in_sync.writer: undo[first]}
        async for _ in delete_objects(cluster, [Ref("Group", "", group)], PREPARE_TIMEOUT_SECONDS):
            pass
        units = [obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")]
        undo = {node: [*map(_drop_in_removal, units), *commands] for node, commands in undo.items()}
    failures = [line for node, commands in undo.items() for line in await _run_all(cluster, node, commands)]
    warnings: list[str] = []
    if stored is not None:
        handback = Handback(group=group, holder=next(iter(undo)), nodes=nodes, directories=tuple(directories))
        await remove_replica_metadata(cluster, handback, warnings.append)
    success = msg(
        "module_install.given_back",
        "the installation was undone; on {names}, the service is as it was before",
        names=", ".join(undo),
    )
    return join_texts("\n", [*(failures or [success]), *warnings])


def describe_kept_group(group: str) -> str:
    """Return the advice for a group that remains after a failed installation."""
    return msg(
        "module_install.group_kept",
        "group {group} was kept; follow it with 'hasys status', correct the cause and run 'hasys retry {group}', or "
        "give the service back with 'hasys unprotect {group}'",
        group=group,
    )


def _drop_in_removal(unit: str) -> str:
    """Return a command that removes the drop-in that lets only a group start the unit. Older agents leave it."""
    script = 'rm -f "/run/systemd/system/$0.d/zzz-hasys.conf" && systemctl daemon-reload'
    return shlex.join(["sh", "-c", script, unit])


async def find_group(cluster: Client, group: str) -> pb.Group | None:
    """Return the stored group, or None if there is none."""
    return next((obj.group for obj in (await cluster.list("Group")).objects if obj.group.metadata.name == group), None)


async def _run_all(cluster: Client, node: str, commands: Sequence[str]) -> list[str]:
    """Run the commands on a node, and return a line for each that the user must repeat there."""
    failed = []
    for index, command in enumerate(commands):
        try:
            if (await run_on_node(cluster, node, command, PREPARE_TIMEOUT_SECONDS)).exit_code:
                failed.append(command)
        except HasysError:
            failed += commands[index:]
            break
    return [_describe_pending_undo(node, command) for command in failed]


def _describe_pending_undo(node: str, command: str) -> str:
    """Return the instruction for an undo command that hasys could not complete."""
    return msg(
        "module_install.undo_failed", "to get the service back, run on {node}: {command}", node=node, command=command
    )
