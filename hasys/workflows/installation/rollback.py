"""Give a service back to its servers after the installation of a module has failed."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hasys.api.schema.data_holders import directory_holders, recorded_directory_holders
from hasys.api.schema.kinds import Ref, ref_of, unwrap_resource
from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import Handback
from hasys.modules import templates
from hasys.modules.definition import Module, PrepareStep, is_condition_met
from hasys.util import dataclass_json
from hasys.util.commands import IdleTimeout
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.replica_metadata_removal import remove_replica_metadata
from hasys.workflows.installation.upgrade import directory_paths
from hasys.workflows.manifests.apply import delete_objects
from hasys.workflows.manifests.reservations import find_reserved_disks, release_disks
from hasys.workflows.node_calls import reachable_servers, run_on_node
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.tracking import TrackedCommand, check_no_group_change, wait_for_abandoned_steps

if TYPE_CHECKING:
    from hasys.api.client import Client

PREPARE_TIMEOUT_SECONDS = IdleTimeout(LONGEST_TIMEOUT_SECONDS)
"""The timeout for each preparation command before the first apply. A database must flush its data before it stops."""

SERVICE_KINDS = ("SystemdUnit", "Application", "Database", "PostgreSQL", "OcfResource")
"""The kinds of resource that run the service itself."""
_MANAGED_DATA_KINDS = ("ReplicatedVolume", "SharedDisk", "PostgreSQL")
"""The kinds of resource after whose deletion the service would not find its current data by itself."""


@dataclass(frozen=True, slots=True)
class Undo:
    """What undoes an installation. It is stored with the unfinished command, so the field names must not change."""

    handback: Handback
    commands: Mapping[str, tuple[str, ...]]
    """For each node, the commands that restore its state before the installation."""
    steps: tuple[str, ...]
    """The commands that prepare each node."""
    has_managed_data: bool
    had_group: bool = False
    """Whether the group was stored and then stopped, after which ``handback.holder`` has the current data."""

    @staticmethod
    def load(record: pb.UnfinishedCommand | None) -> Undo | None:
        check_no_group_change(record)
        undo: Undo | None = dataclass_json.decode(Undo, record.undo.encode()) if record and record.undo else None
        return undo

    def dump(self) -> str:
        return dataclass_json.encode(self).decode()

    def including(self, earlier: Undo) -> Undo:
        """Add the commands of an interrupted attempt. Only that attempt has seen the service as it originally was."""
        commands = {
            node: tuple(dict.fromkeys((*earlier.commands.get(node, ()), *self.commands.get(node, ()))))
            for node in {**earlier.commands, **self.commands}
        }
        return earlier if earlier.had_group else replace(self, commands=commands)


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


async def plan_undo(
    cluster: Client,
    definition: Module,
    values: Mapping[str, str],
    nodes: Sequence[str],
    steps: Sequence[str],
    objects: Sequence[pb.Object],
) -> Undo:
    """Inspect the nodes before they are prepared. ``values`` holds the parameters and the name of the group."""
    rules = [rule for step in definition.prepare if is_condition_met(step.when, values) for rule in undo_rules(step)]
    commands: dict[str, tuple[str, ...]] = dict.fromkeys(nodes, ())
    for node in nodes:
        for test, undo, _ in sorted(rules, key=lambda rule: rule[2]):
            rendered_test = templates.render_command(definition, test, values)
            if not test or not (await run_on_node(cluster, node, shlex.split(rendered_test))).exit_code:
                commands[node] += (templates.render_command(definition, undo, values),)
    units = tuple(obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit"))
    handback = Handback(values["group"], nodes[0], tuple(nodes), units, tuple(sorted(directory_paths(objects))))
    return Undo(handback, commands, tuple(steps), any(ref_of(obj).kind in _MANAGED_DATA_KINDS for obj in objects))


async def is_service_running(cluster: Client, definition: Module, values: Mapping[str, str], node: str) -> bool:
    """Return whether a unit that the installation stops is running on a node."""
    steps = (step for step in definition.prepare if is_condition_met(step.when, values))
    for test in (test for step in steps for test, _, is_start in undo_rules(step) if is_start):
        command = shlex.split(templates.render_command(definition, test, values))
        if not (await run_on_node(cluster, node, command)).exit_code:
            return True
    return False


async def is_service_starting(cluster: Client, group: str) -> bool:
    """Return whether hasys has got as far as the service itself, which may need a long time to recover its data."""
    for kind in SERVICE_KINDS:
        for obj in (await cluster.list(kind, group)).objects:
            if (resource := unwrap_resource(obj)) is not None and resource.status.state in ("Starting", "Running"):
                return True
    return False


async def give_back(cluster: Client, undo: Undo, tracked: TrackedCommand) -> tuple[Handback, str]:
    """Delete the group if it was stored, and run the undo commands. Return the handback and a summary.

    Once the group has existed, the other nodes hold replicas instead of their own data. The service is then started
    only on one node that has the current data. ``tracked`` is marked as finished unless an undo command fails.
    """
    group, warnings = undo.handback.group, list[str]()
    await wait_for_abandoned_steps(cluster, undo.steps, PREPARE_TIMEOUT_SECONDS)
    if (stored := await find_group(cluster, group)) is not None:
        await _with_current_holder(cluster, undo, stored)  # Without a holder, the group must not be stopped.
        if not stored.status.assignment.stopped and not stored.metadata.HasField("deleting"):
            stop = pb.OperationSpec(type=pb.OperationSpec.Stop, group=group)
            await run_operation_or_raise(cluster, stop, PREPARE_TIMEOUT_SECONDS)
        undo = replace(
            await _with_current_holder(cluster, undo, await find_group(cluster, group) or stored), had_group=True
        )
        await tracked.update(undo=undo.dump())  # The deletion removes the record of who has the data.
        disks = await find_reserved_disks(cluster, refs := [Ref("Group", "", group)])
        async for _ in delete_objects(cluster, refs, PREPARE_TIMEOUT_SECONDS):
            pass
        warnings += await release_disks(cluster, disks)
    removals = [_drop_in_removal(unit) for unit in undo.handback.units if undo.had_group]
    failures = [
        line for node, own in undo.commands.items() for line in await _run_all(cluster, node, [*removals, *own])
    ]
    if undo.had_group:
        await remove_replica_metadata(cluster, undo.handback, warnings.append)
    tracked.is_finished = not failures
    success = msg(
        "module_install.given_back",
        "the installation was undone; on {names}, the service is as it was before",
        names=", ".join(undo.commands),
    )
    return undo.handback, join_texts("\n", [*(failures or [success]), *warnings])


async def _with_current_holder(cluster: Client, undo: Undo, group: pb.Group) -> Undo:
    """Limit the undo commands to one reachable node that has the current data. Raises ``Refused`` if there is none."""
    if not undo.handback.directories:
        return undo
    first, reachable = undo.handback.holder, await reachable_servers(cluster)
    resources = filter(None, map(unwrap_resource, (await cluster.list("", undo.handback.group)).objects))
    if not (holders := directory_holders(group, resources)).is_recorded:  # An earlier attempt may have deleted them.
        holders = recorded_directory_holders(group)
    preferred = (first, holders.last_primary, *sorted(holders.current_nodes))
    current = [node for node in preferred if holders.has_latest_data(node, reachable)]
    current = current or [holders.last_primary or first]
    if (holder := next((node for node in current if node in reachable), None)) is None:
        raise holder_unreachable_error(current[0], group.metadata.name)
    return replace(undo, handback=replace(undo.handback, holder=holder), commands={holder: undo.commands[first]})


def holder_unreachable_error(node: str, group: str) -> Refused:
    return Refused(
        msg(
            "unprotect.holder_unreachable",
            t"{node} has the current data of {group} but is not reachable; try again when it is back, or when the "
            t"group runs on another node",
        )
    )


def describe_kept_group(group: str) -> str:
    """Return the advice for a group that remains after a failed installation."""
    return msg(
        "module_install.group_kept",
        t"group {group} was kept; follow it with 'hasys status', correct the cause and run 'hasys retry {group}', or "
        t"give the service back with 'hasys unprotect {group}'",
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
            if (await run_on_node(cluster, node, shlex.split(command), PREPARE_TIMEOUT_SECONDS)).exit_code:
                failed.append(command)
        except HasysError:
            failed += commands[index:]
            break
    return [_describe_pending_undo(node, command) for command in failed]


def _describe_pending_undo(node: str, command: str) -> str:
    """Return the instruction for an undo command that hasys could not complete."""
    return msg("module_install.undo_failed", t"to get the service back, run on {node}: {command}")
