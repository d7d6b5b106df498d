"""Restore a PostgreSQL database to a point in time: recover on one node, stop the group, and start it there."""

import asyncio
import shlex
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import postgresql_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable
from hasys.model.placement_records import NodeState, Phase
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget, became_incomplete_error
from hasys.util.commands import IdleTimeout
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.postgresql.backup import make_read_only
from hasys.workflows.postgresql.lookup import Database, find_database
from hasys.workflows.timed_stops import renewing_stop, timed_stop
from hasys.workflows.tracking import TrackedCommand, dismiss, track_command

if TYPE_CHECKING:
    from hasys.api.client import Client

POLL_SECONDS = 1.0
"""The interval between checks of the progress."""
OPERATION_TIMEOUT_SECONDS = IdleTimeout(3600.0)
"""The time to wait for the group to stop or start. The leader ends such an operation much earlier."""
_REASON = "hasys postgresql restore"


@dataclass(frozen=True, slots=True)
class Restore:
    """A restore that has passed the checks of the client."""

    database: Database
    node: str
    target: RecoveryTarget
    on_progress: Callable[[pb.PostgreSQLRestore], None] = lambda status: None
    remedy: str = ""
    """The command that repeats the restore, unless that is ``hasys postgresql restore``."""

    @property
    def group(self) -> str:
        return self.database.group.metadata.name

    async def prepare(self, cluster: Client) -> RecoveryResult:
        """Have the node recover to the target beside the database. Raise ``HasysError`` if it cannot."""
        return await self._request(cluster, postgresql_steps.restore_prepare(*self.database.key, self.target))

    async def discard(self, cluster: Client) -> None:
        """Have the node delete the prepared data."""
        await call_step(cluster, self.node, postgresql_steps.restore_cancel(*self.database.key))

    async def install(self, cluster: Client, prepared: RecoveryResult) -> RecoveryResult:
        """Stop the group and start it with the prepared data. Raise ``HasysError`` with the way to continue.

        ``prepared`` is the result that the administrator has confirmed.
        """
        if self.target.is_latest:  # Whatever is replayed now does not prolong the downtime.
            await self._check_still_complete(cluster, prepared, await self.prepare(cluster))
        tracking = track_command(cluster, self.group, _REASON, self.remedy or self._format_command_line())
        async with renewing_stop(cluster, self.group, _REASON), tracking as tracked:
            return await self.replace_data(cluster, prepared, tracked)

    def _format_command_line(self) -> str:
        """Return the command that repeats this restore. A relative time has become absolute in it."""
        names = ("time", "lsn", "name", "backup", "timeline")
        options = [f"--{name}={value}" for name in names if (value := getattr(self.target, name))]
        options += ["--latest"] if self.target.is_latest else []
        options += [] if has_all_commits(self.database, self.node) else ["--accept-loss"]
        database = f"{self.group}/{self.database.resource.metadata.name}"
        return shlex.join(["hasys", "postgresql", "restore", database, *options, f"--node={self.node}"])

    async def replace_data(
        self, cluster: Client, prepared: RecoveryResult, tracked: TrackedCommand, stopped_on: str | None = None
    ) -> RecoveryResult:
        """Do the work of :meth:`install`. A caller that has stopped the group passes its last node, or ""."""
        before = await self._reload(cluster)
        if prepared.is_copy:
            await make_read_only(cluster, before)
        if stopped_on is None:  # If this command dies, the group starts again, on either the old or the restored data.
            await self._run(cluster, timed_stop(self.group, _REASON))
        previous = (await self._reload(cluster)).record
        try:
            result = await self._request(cluster, postgresql_steps.restore_commit(*self.database.key, self.target))
            await self._check_still_complete(cluster, prepared, result)
        except Refused as error:
            await tracked.update(remedy=f"hasys start {self.group}")
            if stopped_on or before.group.status.assignment.node:
                await self._run(cluster, pb.OperationSpec(type=pb.OperationSpec.Start))
            raise _not_replaced_error(error) from None
        stopped = await self._reload(cluster)
        # Forcing a group that another administrator has started meanwhile would discard commits and restore nothing.
        is_started = bool(stopped.group.status.assignment.node) or stopped.record.epoch != previous.epoch
        start = (
            pb.OperationSpec(type=pb.OperationSpec.Start, node=self.node)
            if is_started or has_all_commits(stopped, self.node)
            else pb.OperationSpec(type=pb.OperationSpec.Failover, node=self.node, force=True, accept_loss=True)
        )
        try:
            await self._run(cluster, start)
        except Refused as error:
            await self._wait_for_slow_start(cluster, error)
        await self._check_replaced(cluster, previous)
        return result

    async def _check_still_complete(self, cluster: Client, prepared: RecoveryResult, result: RecoveryResult) -> None:
        """Discard the restore and raise ``Refused`` if it may lack commits, unless the administrator knows that."""
        if prepared.is_complete and not result.is_complete:
            await self.discard(cluster)
            raise became_incomplete_error(self.node)

    async def _check_replaced(self, cluster: Client, previous: pb.Copies) -> None:
        """Raise ``Refused`` if the group runs with its previous data. A replacement gives up the previous timeline."""
        record = (await self._reload(cluster)).record
        # With two nodes, the store may learn of the start later. Its record then still has the previous epoch.
        if record.epoch != previous.epoch and previous.line not in (0, record.given_up):
            raise _not_replaced_error(
                msg("postgresql_restore.group_started", t"{self.group} was started during the restore")
            )

    async def _wait_for_slow_start(self, cluster: Client, error: Refused) -> None:
        """Wait while the node copies the data between disks, which can outlast the operation that started it."""
        status = (await self._reload(cluster)).group.status
        while status.assignment.node == self.node and status.phase == Phase.STARTING:
            await asyncio.sleep(POLL_SECONDS)
            status = (await self._reload(cluster)).group.status
        if status.assignment.node != self.node or status.phase not in (Phase.RUNNING, Phase.DEGRADED):
            raise Refused(
                msg(
                    "postgresql_restore.start_failed",
                    "{group} did not start on {node}: {error}; 'hasys events {group}' shows DatabaseRestored if the "
                    "data was replaced; otherwise correct the fault and repeat this command",
                    group=self.group,
                    node=self.node,
                    error=error,
                )
            )

    async def _run(self, cluster: Client, spec: pb.OperationSpec) -> None:
        spec.group, spec.reason = self.group, _REASON
        await run_operation_or_raise(cluster, spec, OPERATION_TIMEOUT_SECONDS)

    async def _reload(self, cluster: Client) -> Database:
        return await find_database(cluster, f"{self.group}/{self.database.resource.metadata.name}")

    async def _request(self, cluster: Client, call: StepCall[RecoveryResult | None]) -> RecoveryResult:
        """Request a step until the node has finished it, and report its progress meanwhile."""

        async def repeat() -> RecoveryResult:
            while True:
                if result := await call_step(cluster, self.node, call):
                    return result

        request = asyncio.create_task(repeat())
        try:
            while not (await asyncio.wait([request], timeout=POLL_SECONDS))[0]:
                with suppress(Unavailable):  # The request reports a lasting fault.
                    await self._check_progress(cluster)
        finally:
            request.cancel()
        return request.result()

    async def _check_progress(self, cluster: Client) -> None:
        if (await cluster.get("Node", self.node)).node.status.state == NodeState.LOST:
            raise Refused(msg("postgresql_restore.node_lost", t"{self.node} was lost during the recovery"))
        replicas = (await self._reload(cluster)).resource.status.copies
        if self.node in replicas and replicas[self.node].postgresql.HasField("restore"):
            self.on_progress(replicas[self.node].postgresql.restore)


def _not_replaced_error(error: object) -> Refused:
    return Refused(msg("postgresql_restore.not_replaced", t"the database was not replaced: {error}"))


async def list_reachable_nodes(cluster: Client) -> set[str]:
    """Return the names of the nodes that are not lost."""
    nodes = [obj.node for obj in (await cluster.list("Node")).objects]
    return {node.metadata.name for node in nodes if node.status.state != NodeState.LOST}


def choose_node(database: Database, reachable: set[str], requested: str, *, accept_loss: bool) -> str:
    """Return the node on which to restore. Raise ``Refused`` if the database cannot be restored there."""
    group = database.group
    if not database.resource.spec.HasField("backup"):
        raise Refused(
            msg(
                "postgresql_restore.not_configured",
                "{group} has no backup repository; add one with 'hasys postgresql backup setup {group}'",
                group=group.metadata.name,
            )
        )
    names = [node.name for node in sorted(group.spec.nodes, key=lambda node: (-node.priority, node.name))]
    if requested and requested not in names:
        raise Refused(
            msg(
                "placement.node_not_in_group",
                "{node} is not a node of {group}; its nodes are {names}",
                node=requested,
                group=group.metadata.name,
                names=", ".join(names),
            )
        )
    preferred = [name for name in dict.fromkeys((*database.holders.current_nodes, *names)) if name in names]
    eligible = [name for name in preferred if name in reachable and has_all_commits(database, name)]
    node = requested or next(iter(eligible or [name for name in preferred if name in reachable]), preferred[0])
    if node not in reachable:
        raise Refused(msg("replica_rebuild.node_lost", t"{node} is Lost; start it first"))
    if node not in eligible and eligible:
        raise Refused(
            msg(
                "postgresql_restore.node_not_in_sync",
                "the replica on {node} may lack the latest commits; restore on {names}",
                node=node,
                names=", ".join(eligible),
            )
        )
    if node not in eligible and not accept_loss:
        raise Refused(
            msg(
                "postgresql_restore.needs_accept_loss",
                "no node with an in-sync replica is available; to start {group} on {node} and give up the newer "
                "data that only the other nodes have, add --accept-loss",
                group=group.metadata.name,
                node=node,
            )
        )
    return node


def has_all_commits(database: Database, node: str) -> bool:
    return database.holders.is_in_sync(node)


async def cancel_restores(cluster: Client, name: str) -> list[str]:
    """Cancel the restores of a database, and return the nodes on which there was one. Raise ``HasysError``."""
    database, reachable = await find_database(cluster, name), await list_reachable_nodes(cluster)
    replicas = database.resource.status.copies
    nodes = sorted(node for node in replicas if replicas[node].postgresql.HasField("restore") and node in reachable)
    for node in nodes:
        await Restore(database, node, RecoveryTarget()).discard(cluster)
    with suppress(Refused):  # A restore that is still running now fails, and ends its record itself.
        await dismiss(cluster, database.group.metadata.name, _REASON)
    return nodes
