"""Decide when an unpromoted instance has the data of its primary: after it begins to follow, and after a demotion."""

import math
from collections.abc import Callable
from contextlib import suppress

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.ocf.exit_codes import ExitCode
from hasys.resources.ocf_promotable import mysql, positions
from hasys.resources.ocf_promotable.primary_watch import PrimaryWatch
from hasys.resources.ocf_promotable.service import NodeServices, PromotableService
from hasys.resources.ocf_promotable.shared_state import (
    CURRENT,
    POLL_SECONDS,
    RESTARTED,
    Change,
    SharedState,
    mark_commits_lost,
    mark_outdated,
    mark_writes_given_up,
)
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

RETRY_SECONDS = 1.0
GRACE_SECONDS = 10.0
"""The time for which an obstacle can be part of an ordinary change of the primary, and is not reported as a fault."""
JOIN_SECONDS = 10.0
"""The time for which a successful check counts as evidence that the instance follows the primary."""
LAST_WRITES_SECONDS = 8.0
"""The time that the destination of a planned move gets to receive the last writes. A site move waits longer."""
CATCH_UP_POLLS = 5
"""The number of polls in which a replica must reach a position of its primary to count as keeping up."""


class Follower:
    """The replication of the instance on this node, as far as hasys can see it."""

    def __init__(
        self, services: NodeServices, service: PromotableService, state: SharedState, has_primary: Callable[[], bool]
    ) -> None:
        self.obstacle = ""
        """Why the instance does not receive or has not applied the writes of its primary, or ""."""
        self.fault = ""
        """The obstacle, once it has lasted."""
        self._services, self._service, self._state, self._has_primary = services, service, state, has_primary
        self._node, self._checking = services.node, anyio.Lock()
        self._blocked_at = self._check_at = -math.inf

    @property
    def _is_mysql(self) -> bool:
        return mysql.is_mysql(self._service.resource.spec.agent)

    def rule_out(self, state: pb.Promotion) -> None:
        """Record that the instance no longer has the writes that it received."""
        (mark_commits_lost if self._service.is_semisynchronous else mark_outdated)(self._node)(state)

    def set_obstacle(self, obstacle: str, *, is_final: bool = False) -> None:
        if not self.obstacle:
            self._blocked_at = anyio.current_time()
        fault = obstacle if is_final or anyio.current_time() >= self._blocked_at + GRACE_SECONDS else ""
        if fault and not self.fault:
            self._services.record_event("InstanceFailed", self._service.ref, 0, fault)
        self.obstacle, self.fault = obstacle, fault

    # ------------------------------------------------------------ while a primary serves
    @property
    def is_watched(self) -> bool:
        """Whether the instance follows the present primary, and :meth:`check_if_due` decides if it is current."""
        instance, local = self._state.instance(self._node), self._service.local
        term = instance.term if instance.data == CURRENT else local.followed_term
        is_following = instance.running and local.is_running and term == self._state.record.term
        return self._is_mysql and is_following and self._has_primary()

    async def follow(self, term: int) -> None:
        """Take note that the resource agent has pointed the instance to the primary of ``term``."""
        self.set_obstacle("")
        if self._is_mysql:
            self._service.update_record(followed_term=term, received="")
            await self._check(term)
        else:
            await self._join(term)

    async def check_if_due(self) -> None:
        if self.is_watched and anyio.current_time() >= self._check_at:
            await self._check(self._state.record.term)

    async def watch_primary(self) -> None:
        """While the instance is current, do for MariaDB's primary what its agent cannot do if it is down."""
        term, watch = self._state.record.term, PrimaryWatch(self._service)

        def is_counted_on() -> bool:
            record = self._state.record
            return self.is_watched and record.term == term and self._node in record.current

        while self._service.is_semisynchronous and is_counted_on():
            await watch.poll()
            primary, group = self._state.record.primary, self._services.get_group(self._service.resource)
            if watch.is_overdue and is_counted_on() and primary in group.unready_nodes:
                await self._leave(term)
                obstacle = msg(
                    "promotable.primary_alone",
                    "{node} may be acknowledging commits without this instance; check the replication link",
                    node=primary,
                )
                self.set_obstacle(obstacle, is_final=True)

    async def _check(self, term: int) -> None:
        try:
            async with self._checking:
                obstacle = await self._check_replica(term)
        except HasysError as error:
            obstacle = error.args[0]
        if self.is_watched:
            self.set_obstacle(obstacle)
        is_steady = self._node in self._state.record.current or self.fault
        self._check_at = anyio.current_time() + (await self._service.monitor_interval() if is_steady else RETRY_SECONDS)

    async def _check_replica(self, term: int) -> str:
        """Record whether the replica is current, and return what keeps it from replicating."""
        client, instance = await self._service.create_client(), self._state.instance(self._node)
        status = await client.read_status()
        if self._state.record.term != term:
            return ""
        if not status["Master_Host"]:
            await self._leave(term, needs_restart=True)
            return ""
        if (instance.data, instance.term) != (CURRENT, term):
            return await self._join_if_caught_up(client, status, term)
        self._note_received(status)
        if self._is_beyond_repair(status) and not self._find_peers():
            await self._leave(term)
        elif status.uses_gtids and not status.is_receiving:
            with suppress(HasysError):  # A primary that does not answer may be lost, and this instance is then needed.
                if mysql.count_missing(status.received, await client.read_position(status["Master_Host"], status)):
                    await self._leave(term)
        return status.explain_stopped_thread()

    def _note_received(self, status: mysql.ReplicaStatus) -> None:
        if mysql.count_missing(self._service.local.received, status.received):
            self._service.update_record(received=status.received)

    def _is_beyond_repair(self, status: mysql.ReplicaStatus) -> bool:
        """Return whether the replica needs a primary or an operator's changes in order to apply what it received."""
        return status.has_apply_error or status.has_lost(self._service.local.received)

    async def _join_if_caught_up(self, client: mysql.Client, status: mysql.ReplicaStatus, term: int) -> str:
        """Join once the replica has received what the primary has. Its start has deleted its relay log."""
        host = status["Master_Host"]
        primary = await client.read_primary_on(host, status) if status.uses_gtids else mysql.PrimaryStatus("")
        for _ in range(CATCH_UP_POLLS):
            if (
                status.is_receiving
                and status.is_applying
                and not mysql.count_missing(status.received, primary.position)
            ):
                if primary.is_alone and mysql.count_missing(status.received, await client.read_position(host, status)):
                    break  # The primary has acknowledged further commits without waiting.
                self._service.update_record(received=status.received)
                await self._join(term)
                break
            await anyio.sleep(POLL_SECONDS)
            status = await client.read_status()
        return status.explain_stopped_thread()

    async def _join(self, term: int) -> None:
        """Record that the instance follows the primary of ``term``."""
        is_new = False

        def join(state: pb.Promotion) -> None:
            nonlocal is_new
            instance = state.instances[self._node]
            if state.term == term and state.promoted and instance.running and self._service.local.is_running:
                is_new |= instance.data != CURRENT
                instance.data, instance.term = CURRENT, term

        with anyio.move_on_after(JOIN_SECONDS):
            await self._state.change(join)
        if is_new and self._node in self._state.record.current:
            self._services.record_event("InstanceJoined", self._service.ref, 0, self._state.record.primary)

    async def _leave(self, term: int, *, needs_restart: bool = False) -> None:
        """Record that the instance has fallen behind the primary of ``term``, if that still serves."""

        def leave(state: pb.Promotion) -> None:
            if state.term == term and state.promoted:
                self._service.update_record(followed_term=0 if needs_restart else term)
                standbys = self._state.record.current - {state.primary}
                if not self._service.is_semisynchronous or standbys <= {self._node}:
                    mark_outdated(self._node)(state)
                elif self._node in standbys:  # The primary drops it when the others have what it acknowledged.
                    state.instances[self._node].data = RESTARTED

        await self._state.change(leave)

    def _find_peers(self) -> list[str]:
        """Return the other Standbys that can take over."""
        record, group = self._state.record, self._services.get_group(self._service.resource)
        return sorted(record.successors - {self._node, record.primary} - group.lost_nodes)

    # ------------------------------------------------------------ after a demotion
    @property
    def _may_succeed(self) -> bool:
        """Whether a promotion may be waiting for this instance. A forced one has already made it the primary."""
        record, service = self._state.record, self._service
        is_running = service.local.is_running and not service.has_lost_processes
        return is_running and self._node in record.current and self._node != record.primary

    async def finish(self, demotion: pb.PromotionNotification) -> None:
        """Deliver ``post-demote``, and return when the instance has applied what it received or cannot succeed."""
        if self._may_succeed and not await self._wait_for_last_writes(demotion):
            lagging = msg(
                "promotable.lagging",
                "its instance has not received the last writes of {node}; check its replication, and try again",
                node=demotion.node,
            )
            self.set_obstacle(lagging, is_final=True)
            await self._withdraw(mark_outdated(self._node), lambda: True)
            if self._node not in self._state.record.current:
                return
        while True:
            try:
                obstacle = await (self._check_relay_log() if self._is_mysql else self._notify(demotion))
            except HasysError as error:
                obstacle = error.args[0]
            is_forced = self._node == self._state.record.primary
            may_drain = is_forced and self._is_mysql and not self.fault  # A short backlog need not be given up.
            if not obstacle or not (self._may_succeed or may_drain):
                break
            self.set_obstacle(obstacle)
            await anyio.sleep(RETRY_SECONDS)
        if obstacle and not is_forced:
            return  # The instance was ruled out. It keeps its relay log, which the notification would delete.
        self.set_obstacle("")
        if obstacle:
            self._services.record_event("CommitsGivenUp", self._service.ref, 0, obstacle)
        if self._is_mysql:
            with suppress(HasysError):
                if obstacle:
                    await self.give_up_backlog()
                await self._service.notify(demotion)

    async def _wait_for_last_writes(self, demotion: pb.PromotionNotification) -> bool:
        """Return False if the demoted primary's last position does not arrive in time, and it can resume instead."""
        required = positions.find_published(self._state.value, demotion.term)
        if not (position := required or positions.find_published(self._state.value, demotion.term, is_required=False)):
            return True
        may_be_next = self._services.get_group(self._service.resource).holder in ("", self._node, demotion.node)
        async for _ in Attempts(LAST_WRITES_SECONDS if may_be_next else RETRY_SECONDS):
            with suppress(HasysError, OSError):
                if await positions.has_received(self._service, position):
                    return True
        group = self._services.get_group(self._service.resource)
        if demotion.node not in group.lost_nodes and (required or group.holder == ""):
            return False
        # The previous primary is leaving or faulty, so a Standby that lags is better than none.
        if group.holder in ("", self._node):
            cause = msg("promotable.last_writes_missing", t"it has not received the last writes of {demotion.node}")
            self._services.record_event("CommitsGivenUp", self._service.ref, 0, cause)
            await self._state.change(mark_writes_given_up(demotion.node))
        return True

    async def give_up_backlog(self) -> None:
        """Keep an unapplied relay log from blocking a promotion that an operator has forced."""
        if self._is_mysql:
            with suppress(HasysError):
                client = await self._service.create_client()
                if (await client.read_status()).has_backlog:
                    await client.kill_replication()

    async def _notify(self, demotion: pb.PromotionNotification) -> str:
        result = await self._service.notify(demotion)
        return "" if result.code in (ExitCode.SUCCESS, ExitCode.UNIMPLEMENTED) else result.cause

    async def _check_relay_log(self) -> str:
        """Return why the relay log is not applied, or "". Rule the instance out if waiting for it is of no use."""
        client, service = await self._service.create_client(), self._service
        status = await client.read_status()
        self._note_received(status)
        if status.has_lost(service.local.received):
            obstacle: str = msg(
                "promotable.relay_log_lost", "replication was stopped with unapplied commits, which the server discards"
            )
        elif not status.has_backlog:
            return ""
        elif status.is_applying:
            obstacle = msg(
                "promotable.relay_log_pending", "the relay log is not applied yet; end any dump or lock that delays it"
            )
        else:
            obstacle = status.explain_stopped_thread()
        if peers := self._find_peers():
            if self.fault and status.uses_gtids:
                await self._yield_to_complete_peer(client, status, peers)
            if self.fault and self._is_beyond_repair(status):
                await self._state.change(self._yield_to_last_primary)
        elif self._is_beyond_repair(status):
            self.set_obstacle(obstacle, is_final=True)
            await self._withdraw(self.rule_out, lambda: not self._find_peers())
        return obstacle

    async def _yield_to_complete_peer(
        self, client: mysql.Client, status: mysql.ReplicaStatus, peers: list[str]
    ) -> None:
        """Stop delaying the promotion if another Standby has applied everything that this one has acknowledged."""
        complete = set()
        for peer in peers:
            with suppress(HasysError):
                if not mysql.count_missing(await client.read_position(peer, status), self._service.local.received):
                    complete.add(peer)
        await self._withdraw(mark_outdated(self._node), lambda: bool(complete.intersection(self._find_peers())))

    def _yield_to_last_primary(self, state: pb.Promotion) -> None:
        """Rule out all Standbys once the last primary is back, because each may lack what this one acknowledged."""
        record, group = self._state.record, self._services.get_group(self._service.resource)
        if self._may_succeed and record.primary in (record.current | record.restarted) - group.lost_nodes:
            for node in record.current - {record.primary}:
                mark_outdated(node)(state)

    async def _withdraw(self, change: Change, is_safe: Callable[[], bool]) -> None:
        def withdraw(state: pb.Promotion) -> None:
            if self._may_succeed and is_safe():
                change(state)

        await self._state.change(withdraw)
