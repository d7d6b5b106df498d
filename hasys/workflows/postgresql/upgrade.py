"""Upgrade a PostgreSQL database to a newer major version, roll the upgrade back, or finish it.

The agents do the work, and each step runs to its end without the client. Only the switch interrupts the database.
"""

import asyncio
import re
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import MEMBER_KINDS, ref_of, unwrap
from hasys.api.schema.node_steps import postgresql_steps
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.major_upgrade_steps import WAIT_SECONDS, Step, StepReport, StepRequest
from hasys.model.previous_release import UPGRADE_UNDO_RECORD
from hasys.model.stored_commands import respell_command_line
from hasys.util.commands import IdleTimeout
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.postgresql.lookup import Database, find_database
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.tracking import dismiss, find_interrupted, track_command

if TYPE_CHECKING:
    from hasys.api.client import Client

REQUEST_TIMEOUT_SECONDS = WAIT_SECONDS + 60.0
RESTART_TIMEOUT_SECONDS = IdleTimeout(900.0)
"""The time that a rollback waits for the group to stop, and for it to start."""
CLEANUP_TIMEOUT_SECONDS = 60.0
"""The time that the removal of the unused instances may take after a failure."""
NODE_CHECK_SECONDS, MAX_CHECKS_WHILE_LOST = 2.0, 4
_UNDO_COMMAND = "hasys postgresql upgrade --undo"
_STREAMING = ("InStep", "Following")


@dataclass(frozen=True, slots=True)
class Target:
    """A database, with the state of its replica on each node of the group."""

    name: str
    """The name by which the user refers to the database."""
    database: Database
    states: dict[str, str]
    """The state of each node's replica, which is ``Unknown`` for a lost node."""
    major_version: int
    """The version of the running primary, or 0 if it is not known."""

    @property
    def group(self) -> str:
        return self.database.group.metadata.name

    @property
    def primary(self) -> str:
        return self.database.record.primary

    @property
    def standbys(self) -> list[str]:
        return [node for node in self.states if node != self.primary]

    @property
    def change(self) -> pb.MajorVersionChange:
        return self.database.record.version_change


async def find_target(cluster: Client, name: str) -> Target:
    """Return the database called ``name``. Raise ``NotFound``, or ``Refused`` if the name is ambiguous."""
    database = await find_database(cluster, name)
    metadata = database.resource.metadata
    replicas = [
        replica
        for group in (await cluster.status(metadata.group)).groups
        for resource in group.resources
        if (group.name, resource.kind, resource.name) == (metadata.group, "PostgreSQL", metadata.name)
        for replica in resource.database.replicas
    ]
    versions = (re.match(r"\d+", r.details.version) for r in replicas if r.node == database.record.primary)
    version = next((int(found[0]) for found in versions if found), 0)
    return Target(name, database, {replica.node: replica.state for replica in replicas}, version)


def plan_upgrade(target: Target, request: StepRequest) -> StepRequest:
    """Return the request with the method that the group allows. Raise ``Refused`` if it cannot be upgraded now."""
    if target.change.previous_cluster:
        raise Refused(
            msg(
                "major_upgrade.unfinished",
                "the upgrade from {old} can still be rolled back; first run 'hasys postgresql upgrade {name} --finish'",
                old=target.change.previous_cluster,
                name=target.name,
            )
        )
    for node, report in sorted(target.database.resource.status.copies.items()):
        if report.postgresql.HasField("restore"):
            raise Refused(
                msg("major_upgrade.restore_running", t"a restore is in progress on {node}; complete it first")
            )
    require_healthy(target)
    # Hard links use up the primary's old data, so they need a standby that keeps all of it.
    return replace(request, copy=request.copy or not target.database.holders.followers)


def require_healthy(target: Target) -> None:
    """Raise ``Refused`` unless the primary runs and every other replica follows it."""
    faults = [
        msg("major_upgrade.replica_state", "the replica on {node} is {state}", node=node, state=state or "Unknown")
        for node, state in target.states.items()
        if state not in (("Primary",) if node == target.primary else _STREAMING)
    ]
    if faults:
        raise Refused(
            msg(
                "major_upgrade.not_healthy",
                "the primary must run and every standby must follow it, but {reason}; see 'hasys postgresql status "
                "{name}'",
                reason=join_texts(", ", faults),
                name=target.name,
            )
        )


async def check(cluster: Client, target: Target, request: StepRequest) -> list[str]:
    """Check every node, and return the notes for the administrator. Raise ``Refused`` with all obstacles."""
    reports = await _run_on_nodes(cluster, target, list(target.states), replace(request, step=Step.CHECK))
    notes = [note for node, report in reports.items() for note in _notes_of(node, report)]
    if target.database.resource.spec.alone == pb.PostgreSQLSpec.Wait:
        notes.append(
            msg(
                "major_upgrade.alone_wait",
                "spec.withoutStandby is Wait, so commits also wait until a standby has cloned the upgraded database",
            )
        )
    return [*dict.fromkeys(notes), *await _find_references(cluster, target)]


async def _find_references(cluster: Client, target: Target) -> list[str]:
    """Return a note for each other object of the group whose settings name the old instance."""
    name = target.database.resource.spec.cluster
    spellings = [name] if name.startswith("/") else [name, name.replace("/", "-"), f"postgresql/{name.split('/')[0]}/"]
    return [
        msg("major_upgrade.reference", "{ref} mentions {old}; adapt it after the upgrade", ref=ref_of(obj), old=name)
        for kind in MEMBER_KINDS
        for obj in (await cluster.list(kind, target.group)).objects
        if not obj.HasField("postgresql") and any(text in str(getattr(unwrap(obj), "spec", "")) for text in spellings)
    ]


def choose_rehearsal_node(target: Target) -> str:
    """Return a standby if there is one, because the copy would compete with clients for the primary's disk."""
    in_sync = (node for node in target.database.holders.current_nodes if node != target.primary)
    return next(iter((*in_sync, *target.standbys)), target.primary)


async def rehearse(cluster: Client, target: Target, request: StepRequest) -> float:
    """Upgrade a temporary copy, and return the seconds that ``pg_upgrade`` took. Raises ``Refused``."""
    node = choose_rehearsal_node(target)
    return (await _run_step(cluster, target, node, replace(request, step=Step.REHEARSE))).seconds


async def upgrade(cluster: Client, target: Target, request: StepRequest, report: ProgressCallback) -> float:
    """Prepare every node and switch to the new version. Return the seconds without a primary. Raises ``HasysError``."""
    try:
        report(msg("major_upgrade.preparing", "creating the new instance on {names}", names=", ".join(target.states)))
        await _run_on_nodes(cluster, target, list(target.states), replace(request, step=Step.PREPARE))
        latest = await find_target(cluster, target.name)  # The user may have waited at the prompt.
        if latest.states.keys() != target.states.keys():
            raise Refused(msg("major_upgrade.nodes_changed", "the nodes of the group have changed in the meantime"))
        require_healthy(latest)
        report(msg("major_upgrade.switching", "stopping the primary on {node} to run pg_upgrade", node=latest.primary))
        return (await _run_step(cluster, latest, latest.primary, replace(request, step=Step.SWITCH))).seconds
    except Refused as error:
        raise Refused(concat(error, "; ", await _clean_up(cluster, target))) from None


async def _clean_up(cluster: Client, before: Target) -> str:
    """Remove the unused instances after a failed upgrade, and describe the state of the database."""
    outcome = msg(
        "major_upgrade.outcome_unknown",
        "the database is not running; see 'hasys status', and run this command again when it runs",
    )
    with suppress(HasysError, TimeoutError):  # The next attempt removes what is left.
        async with asyncio.timeout(CLEANUP_TIMEOUT_SECONDS):
            while not (target := await find_target(cluster, before.name)).change.previous_cluster:
                if target.states.get(target.primary) == "Primary":
                    outcome = msg(
                        "major_upgrade.failed_before_switch", "the database keeps its version and all of its data"
                    )
                    nodes = [node for node, state in target.states.items() if state != "Unknown"]
                    await _run_on_nodes(cluster, target, nodes, StepRequest(Step.DISCARD))
                    return outcome
                await asyncio.sleep(0.5)  # The old version is starting again.
            return msg(
                "major_upgrade.failed_after_switch",
                "the group has switched to {cluster}; check 'hasys status', or return to the old version with 'hasys "
                "postgresql upgrade {name} --undo'",
                cluster=target.change.cluster,
                name=target.name,
            )
    return outcome


async def analyze(cluster: Client, target: Target) -> list[str]:
    """Wait until the primary has planner statistics, and return the notes for the administrator."""
    return _notes_of(target.primary, await _run_step(cluster, target, target.primary, StepRequest(Step.ANALYZE)))


async def plan_rollback(cluster: Client, target: Target) -> str:
    """Return a node whose old data can serve a rollback. Raise ``Refused`` if there is none."""
    require_reversible(target)
    errors = []
    for node in sorted(target.change.previous_nodes, key=lambda name: name != target.primary):
        if target.states.get(node, "Unknown") == "Unknown":
            errors.append(msg("major_upgrade.node_unavailable", t"{node} is lost or has left the group"))
            continue
        try:
            await _run_step(cluster, target, node, StepRequest(Step.CHECK_ROLLBACK))
        except Refused as error:
            errors.append(str(error))
        else:
            return node
    raise Refused(msg("major_upgrade.cannot_roll_back", "cannot roll back: {reason}", reason=join_texts("; ", errors)))


def require_reversible(target: Target) -> None:
    """Raise ``Refused`` unless the instances from before an upgrade still exist."""
    if not target.change.previous_cluster:
        raise Refused(
            msg(
                "major_upgrade.no_open_upgrade",
                "{name} uses {cluster} and has no upgrade that could be rolled back or finished",
                name=target.name,
                cluster=target.database.resource.spec.cluster,
            )
        )


async def roll_back(cluster: Client, target: Target, node: str, report: ProgressCallback) -> None:
    """Stop the group, make the old data on ``node`` authoritative, and start the group. Raises ``HasysError``."""
    remedy = f"hasys postgresql upgrade {target.name} --undo"
    async with track_command(cluster, target.group, UPGRADE_UNDO_RECORD, remedy):
        report(msg("major_upgrade.stopping_group", t"stopping {target.group}"))
        await _run_group_operation(cluster, target, pb.OperationSpec.Stop)
        try:
            await _run_step(cluster, target, node, StepRequest(Step.ROLLBACK))
        except Refused:
            with suppress(HasysError):  # The first error is the one to report.
                await _run_group_operation(cluster, target, pb.OperationSpec.Start)
            raise
        report(msg("major_upgrade.starting_group", t"starting {target.group} on {node}"))
        await _run_group_operation(cluster, target, pb.OperationSpec.Start)


async def resume_rollback(cluster: Client, target: Target, report: ProgressCallback) -> bool:
    """Start the group if an interrupted rollback has done everything else, and return whether that was the case."""
    record = await find_interrupted(cluster, target.group)
    if record is None or respell_command_line(record.command) != _UNDO_COMMAND:
        return False
    if (target := await find_target(cluster, target.name)).change.previous_cluster:
        return False
    report(msg("major_upgrade.starting_group", "starting {group} on {node}", group=target.group, node=target.primary))
    await _run_group_operation(cluster, target, pb.OperationSpec.Start)
    await dismiss(cluster, target.group)
    return True


async def finish(cluster: Client, target: Target) -> list[str]:
    """Delete the old instance on every node, and return the notes for the administrator. Raises ``HasysError``."""
    reports = await _run_on_nodes(cluster, target, list(target.states), StepRequest(Step.DELETE_PREVIOUS))
    await _run_step(cluster, target, target.primary, StepRequest(Step.FINISH))
    return [note for node, report in reports.items() for note in _notes_of(node, report)]


async def _run_group_operation(cluster: Client, target: Target, kind: pb.OperationSpec.Type.ValueType) -> None:
    spec = pb.OperationSpec(type=kind, group=target.group, reason="rollback of a major upgrade")
    await run_operation_or_raise(cluster, spec, RESTART_TIMEOUT_SECONDS)


async def _run_on_nodes(
    cluster: Client, target: Target, nodes: Sequence[str], request: StepRequest
) -> dict[str, StepReport]:
    """Run a step on several nodes at once. Raise ``Refused`` with the error of each node on which it fails."""

    async def run(node: str) -> StepReport | HasysError:
        try:
            return await _run_step(cluster, target, node, request)
        except HasysError as error:
            return error

    results = dict(zip(nodes, await asyncio.gather(*map(run, nodes)), strict=True))
    if errors := [str(result) for result in results.values() if isinstance(result, HasysError)]:
        raise Refused(join_texts("; ", errors))
    return {node: result for node, result in results.items() if isinstance(result, StepReport)}


async def _run_step(cluster: Client, target: Target, node: str, request: StepRequest) -> StepReport:
    """Run a step on a node, however long it takes. Raise ``Refused`` or ``TimedOut``."""
    while True:
        call = postgresql_steps.upgrade(*target.database.key, request)
        response = call_step(cluster, node, call, timeout=REQUEST_TIMEOUT_SECONDS)
        report = await _unless_node_is_lost(cluster, node, response)
        if report.is_finished:
            return report


async def _unless_node_is_lost(cluster: Client, node: str, response: Awaitable[StepReport]) -> StepReport:
    """Await a node's response. Raise ``Refused`` if the node stays lost, because its operation would only time out."""
    task, checks_while_lost = asyncio.ensure_future(response), 0
    try:
        while checks_while_lost < MAX_CHECKS_WHILE_LOST:
            if (await asyncio.wait([task], timeout=NODE_CHECK_SECONDS))[0]:
                return task.result()
            with suppress(HasysError):  # The request itself reports a cluster that does not answer.
                is_lost = (await cluster.get("Node", node)).node.status.state == "Lost"
                checks_while_lost = checks_while_lost + 1 if is_lost else 0
    finally:
        task.cancel()
    raise Refused(msg("major_upgrade.node_unavailable", t"{node} is lost or has left the group"))


def _notes_of(node: str, report: StepReport) -> list[str]:
    more = msg(
        "major_upgrade.more_notes",
        "further notes in 'hasys node logs {node}' on {node}: {count}",
        node=node,
        count=report.omitted_notes,
    )
    return [*report.notes, *([more] if report.omitted_notes else [])]
