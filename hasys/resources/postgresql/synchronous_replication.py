"""Manage the standbys that commits wait for and that may take over, in every replication mode.

When commits begin to wait for more, the store is updated last. When they begin to wait for less, the store is updated
first. At every moment the store therefore promises no more than PostgreSQL enforces.
:mod:`hasys.resources.postgresql.standby_selection` chooses the standbys.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NoReturn

import anyio

from hasys.api.schema.postgresql_replication import max_lag_seconds
from hasys.model.coded_messages import concat, msg
from hasys.model.database_replica_record import Pair, StandbySet
from hasys.model.errors import Refused
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.commit_wait_tracker import CommitWaitTracker
from hasys.resources.postgresql.config_maintenance import bypass_config_errors, restore_managed_precedence
from hasys.resources.postgresql.connection_reclaim import ConnectionReclaimer
from hasys.resources.postgresql.divergence_quarantine import note_confirmed, note_followers
from hasys.resources.postgresql.handover import pin
from hasys.resources.postgresql.hasys_login_role import ACCESS_DENIED_SQLSTATES, repair_access
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replication_decisions import (
    AckStall,
    CommitSample,
    track_ack_stall,
    unacknowledged_commits,
)
from hasys.resources.postgresql.settings import BLOCK_COMMITS
from hasys.resources.postgresql.side_tasks import run_with_side_tasks
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.resources.postgresql.standby_observer import StandbyObserver
from hasys.resources.postgresql.standby_selection import (
    Mode,
    Policy,
    Selection,
    describe_drop,
    describe_standbys,
    select_standbys,
)
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot, SyncStandbyNames, format_standby_names
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 0.2
"""The interval between checks of the primary."""
BLOCK_TIMEOUT_SECONDS, CATCH_UP_TIMEOUT_SECONDS = 3.0, 2.0
"""The limits on how long commits wait while a standby is added.

The first applies until a waiting commit is observed, and the second until the new standby has caught up.
"""
MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 2.0, 30.0
"""The bounds of the backoff after a standby was dropped or could not be added.

Every attempt delays commits briefly. The backoff doubles after each failure, and is reset after the maximum has passed
without one.
"""
POSITION_UPDATE_SECONDS = 60.0
"""The interval at which the store is told the position that every failover candidate has reached."""
CONFIRMED_NOTE_SECONDS = 2.0
"""The shortest interval at which the marker is told the position that the synchronous standbys have confirmed."""

QUORUM_MAX_LAG_SECONDS = 5.0
"""The lag at which a standby leaves the quorum, because it would delay a failover."""

RECONNECT_TIMEOUT_SECONDS = 30.0
"""The time within which a busy server must answer again."""
ACCESS_CHECK_SECONDS = 10.0
"""The interval between checks that the other replicas can log in."""


class SyncReplication:
    """The manager of synchronous replication for a promoted primary, for as long as that primary runs."""

    def __init__(
        self,
        context: ReplicaContext,
        store: ReplicaRecordStore,
        sync_names: SyncStandbyNames,
        peers: Callable[[], Sequence[Peer]],
        allow_alone: bool,
    ) -> None:
        """Create the manager. If ``allow_alone`` is true, commits continue when no other replica is reachable."""
        self._context, self._store, self._sync_names, self._peers, self._allow_alone = (
            context,
            store,
            sync_names,
            peers,
            allow_alone,
        )
        self._no_standby_value = "" if allow_alone else BLOCK_COMMITS
        self.standbys = StandbySet()
        """The standbys that the store names."""
        self._noted_followers: tuple[str, ...] | None = None
        self._confirmed = 0
        """The highest position that the synchronous standbys were seen to confirm."""
        self._observer = StandbyObserver()
        self._stall: AckStall | None = None
        self._commit_samples: deque[CommitSample] = deque(maxlen=3)
        self._waiting_at_join: frozenset[int] = frozenset()
        """The backends that were already waiting when the standby was added.

        The standby had their commits, and its next reply releases them.
        """
        self._retry_at, self._backoff = 0.0, MIN_BACKOFF_SECONDS
        self._recorded_at = anyio.current_time()
        self._superseded = ""
        self._next_access_check = 0.0
        self._config_error = ""
        """The error in the user's configuration, if there is one."""
        self._commit_wait = CommitWaitTracker()
        self._reclaimer = ConnectionReclaimer(context.server)
        sync_names.on_snapshot = self._track_commit_wait

    async def run(self) -> None:
        """Manage the standby until cancelled. Raise ``QueryFailed`` if the server stops answering."""
        await run_with_side_tasks(self._manage_forever, [self._note_confirmed_forever])

    async def _note_confirmed_forever(self) -> NoReturn:
        """Keep the position on disk that later shows whether a standby took over without commits that it once had."""
        threads, noted = DiskThreadPool(), 0  # A write that hangs must not hold up the other calls of the replica.
        while True:
            await anyio.sleep(POLL_SECONDS)  # The first commit of an idle database is noted at once.
            if (position := self._confirmed) > noted:
                with suppress(OSError, PermanentError):
                    await threads.run(note_confirmed, self._context.cluster, self._store.record.line, position)
                    noted = position
                await anyio.sleep(CONFIRMED_NOTE_SECONDS)

    async def _manage_forever(self) -> NoReturn:
        while True:
            try:
                await self._reconcile_forever()
            except QueryFailed as e:
                await self._reclaimer.reclaim_if_stalled(e)
                await self.reconnect()

    async def reconnect(self) -> None:
        """Reconnect to the primary and resume managing its synchronous standby.

        Someone may have terminated all sessions and used up their connection slots, which is no reason to stop the
        server.
        """
        async for _ in (attempts := Attempts(math.inf, POLL_SECONDS)):
            try:
                await self.resume_after_agent_restart()
                return
            except QueryFailed as e:
                if not self._context.server.is_running() or (
                    attempts.elapsed > RECONNECT_TIMEOUT_SECONDS and not e.may_serve_others
                ):
                    raise
                self._commit_wait.reset()
                self._context.set_state(self._context.status.state, str(e), commits_waiting_since=None)
                await self._reclaimer.reclaim_if_stalled(e)
                if e.sqlstate.startswith(ACCESS_DENIED_SQLSTATES):
                    with suppress(QueryFailed):
                        await repair_access(self._context, self._peers())

    async def _reconcile_forever(self) -> None:
        while True:
            if anyio.current_time() >= self._next_access_check:
                self._next_access_check = anyio.current_time() + ACCESS_CHECK_SECONDS
                await repair_access(self._context, self._peers())
                self._config_error = await bypass_config_errors(self._context.server, self._context.settings)
            snapshot = await self._sync_names.query_replication_state()
            if self.standbys.is_synchronous:
                self._confirmed = max(self._confirmed, snapshot.get_acknowledged_lsn(self.standbys))
            if await self._has_settings_drift(snapshot):
                if self.standbys.names or anyio.current_time() >= self._retry_at:  # Otherwise a repair has just failed.
                    await self._repair_drift(snapshot)
            elif not self._superseded:
                await self._reconcile_standbys(snapshot, anyio.current_time())
            self._report_replication_status(snapshot)
            await self._note_followers()
            await anyio.sleep(POLL_SECONDS)

    async def resume_after_agent_restart(self) -> None:
        """Continue from the state that an earlier agent left, whose last request to the store may still be in
        flight.
        """
        snapshot = await self._sync_names.query_replication_state()
        self.standbys, self._waiting_at_join = self._store.record.standby_set, snapshot.waiting
        self._sync_names.value = snapshot.standby_names
        if not snapshot.is_overridden and pin.is_pin(snapshot.standby_names):
            await self._replace_pin(snapshot.standby_names)
            return
        expected = format_standby_names(self.standbys) if self.standbys.is_synchronous else self._no_standby_value
        if not snapshot.is_overridden and snapshot.standby_names != expected:
            cause = msg(
                "postgresql.standby_change_interrupted", "an earlier agent had begun to change the synchronous standby"
            )
            if await self._clear_record(cause):
                await self._continue_without_standby()

    async def _replace_pin(self, value: str) -> None:
        """Record the standbys that commits waited for under Patroni. Commits keep waiting for them meanwhile."""
        target = pin.find_nodes(value, {peer.name: peer.name for peer in self._peers()})
        if not (target.is_synchronous and await self._wait_until_streaming(target)):
            if await self._clear_record(
                msg("postgresql.standby_change_timed_out", "the standbys did not catch up in time")
            ):
                await self._continue_without_standby()
            return
        position = 0
        with anyio.move_on_after(CATCH_UP_TIMEOUT_SECONDS):
            # A commit that is seen waiting proves that the pin is enforced, so commits need not be blocked.
            while not await self._sync_names.probe_commit_waits():  # noqa: ASYNC110
                await anyio.sleep(0.005)
            position = await self._sync_names.wait_for_flush(target)
        if not position:
            await self._change_standbys(Selection(target))
        elif await self._record_standbys(target, position, ""):
            await self._sync_names.write_and_signal_reload(format_standby_names(target))

    async def _wait_until_streaming(self, standbys: StandbySet) -> bool:
        """Wait until the standbys stream under the names of their nodes. Return False if one seems to be down."""
        stall = pin.StallDetector()
        async for _ in Attempts(RECONNECT_TIMEOUT_SECONDS, POLL_SECONDS):
            snapshot = await self._sync_names.query_replication_state()
            if set(standbys.names) <= {standby.name for standby in snapshot.standbys if standby.streams}:
                return True
            if stall.is_stalled(snapshot, anyio.current_time()):
                break
        return False

    def _policy(self) -> Policy:
        spec = self._context.get_spec()
        mode = Mode[pb.PostgreSQLSpec.Replication.Name(spec.replication).upper()]
        return Policy(
            mode,
            self._allow_alone,
            allow_remote=spec.remote_synchronous == pb.PostgreSQLSpec.Fallback or not self._allow_alone,
            max_lag=max_lag_seconds(spec) if mode is Mode.ASYNCHRONOUS else QUORUM_MAX_LAG_SECONDS,
        )

    async def _reconcile_standbys(self, snapshot: PrimarySnapshot, now: float) -> None:
        """Add, drop or replace standbys as the current state requires."""
        policy, record = self._policy(), self._store.record
        if not (self.standbys.is_synchronous or record.standby_set.is_synchronous):
            self.standbys = record.standby_set  # The last request of an earlier agent may have arrived late.
        seen = self._observer.observe(snapshot, self._peers(), policy, record.floor, now)
        seen = replace(seen, stalled=self._find_stalled(snapshot, now), may_retry=now >= self._retry_at)
        selection = select_standbys(self.standbys, policy, seen)
        if selection.standbys != self.standbys:
            await self._change_standbys(selection)
        elif self.standbys.is_synchronous and now > self._recorded_at + POSITION_UPDATE_SECONDS:
            await self._record_standby_flush_position()

    def _find_stalled(self, snapshot: PrimarySnapshot, now: float) -> list[str]:
        """Return the standbys for which commits have waited too long."""
        if not self.standbys.is_synchronous:
            return []
        acknowledged = snapshot.get_acknowledged_lsn(self.standbys)
        self._report_unacknowledged_commits(snapshot, acknowledged)
        self._stall = track_ack_stall(self._stall, bool(snapshot.waiting), acknowledged, now)
        if self._stall is None or not self._stall.has_timed_out(now):
            return []
        return [name for name in self.standbys.names if snapshot.get_standby_flush_lsn(name) <= acknowledged]

    async def _record_standby_flush_position(self) -> None:
        position = 0
        with anyio.move_on_after(CATCH_UP_TIMEOUT_SECONDS):
            position = await self._sync_names.wait_for_flush(self.standbys)
        if position:
            await self._update_replica_record(self.standbys.to_change(position))

    def _report_unacknowledged_commits(self, snapshot: PrimarySnapshot, acknowledged: int) -> None:
        self._commit_samples.append(CommitSample(snapshot.waiting, acknowledged))
        if count := len(unacknowledged_commits(self._commit_samples) - self._waiting_at_join):
            cause = msg(
                "postgresql.commits_unacknowledged",
                "{count} commit{en_s} completed before {node} acknowledged the WAL: a query was cancelled, "
                "or its session ended",
                count=count,
                en_s="s" * (count != 1),
                node=", ".join(self.standbys.names),
            )
            self._context.record_event("CommitUnconfirmed", cause)
        self._waiting_at_join &= snapshot.waiting

    async def _change_standbys(self, selection: Selection) -> None:
        """Change the record and the server in the order in which the record stays true."""
        previous, target = self.standbys, selection.standbys
        if not target.names:
            if await self._clear_record(selection.cause) and previous.is_synchronous:
                await self._continue_without_standby()
        elif not target.is_synchronous:
            if await self._record_standbys(target, 0, selection.cause) and previous.is_synchronous:
                await self._sync_names.allow_commits_without_standby()
        elif not await self._switch_synchronous_standbys(selection) and not self._superseded:
            cause = msg("postgresql.standby_change_timed_out", "the standbys did not catch up in time")
            if not self.standbys.is_synchronous or await self._clear_record(cause):
                await self._continue_without_standby()

    async def _switch_synchronous_standbys(self, selection: Selection) -> bool:
        """Make commits wait for the selected standbys and record them. Return False if they do not catch up in time."""
        previous, target = self.standbys, selection.standbys
        if not previous.is_synchronous:
            # Once the store records a standby, no commit may be acknowledged by the primary alone.
            is_ready = await self._sync_names.block_commits(BLOCK_TIMEOUT_SECONDS)
        elif target.implies(previous):
            is_ready = True
        elif previous.implies(target):
            is_ready = await self._record_standbys(target, 0, selection.cause)
        else:
            is_ready = await self._clear_record(selection.cause, staying=target.names)
        position = (
            await self._sync_names.require_standbys(target, previous, CATCH_UP_TIMEOUT_SECONDS) if is_ready else None
        )
        # From here on only the store's answer can end the need for these standbys, because the request may take effect
        # late.
        if position is None or not await self._record_standbys(target, position, selection.cause):
            return False
        self._commit_samples.clear()
        self._waiting_at_join = (await self._sync_names.query_replication_state()).waiting
        return True

    async def _clear_record(self, cause: str, staying: Sequence[str] = ()) -> bool:
        """Record that no standby may take over. Commits may then stop waiting. Return False if superseded."""
        return await self._record_standbys(StandbySet(), await self._sync_names.emit_wal_record(), cause, staying)

    async def _record_standbys(self, target: StandbySet, floor: int, cause: str, staying: Sequence[str] = ()) -> bool:
        """Record ``target`` in the store, with events for the change. Return False if this node was superseded.

        ``cause`` says why standbys are dropped. Those in ``staying`` are about to be recorded again.
        """
        if not await self._update_replica_record(target.to_change(floor)):
            return False
        previous, self.standbys, self._stall = self.standbys, target, None
        await self._note_followers()
        for node in sorted(set(previous.names) - {*target.names, *staying}):
            self._observer.record_drop(node, anyio.current_time())
            self._context.record_event("PartnerDropped", describe_drop(node, previous, cause))
        is_new = target.acknowledgements != previous.acknowledgements or not set(target.names) <= set(previous.names)
        if target.names and (is_new or (target.is_synchronous and target != previous)):
            self._context.record_event("PartnerJoined", describe_standbys(target, self._policy().max_lag))
        return True

    async def _note_followers(self) -> None:
        """Update the marker before commits stop waiting for a standby. They do not wait for a retry."""
        followers = tuple(sorted({*self.standbys.names, *(peer.name for peer in self._peers() if peer.is_remote)}))
        if followers != self._noted_followers:
            with suppress(OSError, PermanentError):
                await self._context.cluster.threads.run(note_followers, self._context.cluster, followers)
                self._noted_followers = followers

    async def _continue_without_standby(self) -> None:
        """Let commits proceed or wait, according to ``allow_alone``, now that there is no synchronous standby.

        Extend the backoff before the next attempt to add one.
        """
        now = anyio.current_time()
        self._backoff = (
            MIN_BACKOFF_SECONDS
            if now > self._retry_at + MAX_BACKOFF_SECONDS
            else min(2 * self._backoff, MAX_BACKOFF_SECONDS)
        )
        self._retry_at = now + self._backoff
        if self._allow_alone:
            await self._sync_names.allow_commits_without_standby()
        else:
            await self._sync_names.write_and_signal_reload(self._no_standby_value)

    async def _update_replica_record(self, change: Pair) -> bool:
        """Apply ``change`` in the store. Return False if this node was superseded and must change nothing more."""
        answered, is_applied = anyio.Event(), False
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._observe_commits_until, answered)
            try:
                await update_record_with_retry(self._store, change)
                self._recorded_at, is_applied = anyio.current_time(), True
            except Refused as e:
                self._superseded = str(e)
            answered.set()  # Cancelling the task instead could close the session in the middle of a query.
        return is_applied

    async def _observe_commits_until(self, done: anyio.Event) -> None:
        """Keep taking snapshots while the store does not answer, because commits may begin or cease to wait."""
        while True:
            with anyio.move_on_after(POLL_SECONDS):
                await done.wait()
            if done.is_set():
                return
            try:
                await self._sync_names.query_replication_state()
            except QueryFailed:  # The caller's next query shows whether the server has failed.
                self._commit_wait.reset()
                self._report_commit_wait()

    def _track_commit_wait(self, snapshot: PrimarySnapshot) -> None:
        self._commit_wait.observe(snapshot, anyio.current_time())
        self._report_commit_wait()

    def _report_commit_wait(self) -> None:
        status = self._context.status
        self._context.set_state(status.state, status.message, commits_waiting_since=self._commit_wait.waiting_since)

    async def _has_settings_drift(self, snapshot: PrimarySnapshot) -> bool:
        """Return whether someone else has changed the durability settings.

        The check is repeated after a reload, because the server may simply not have read our change yet.
        """
        for _ in range(3):
            if (
                snapshot.is_crash_safe
                and not snapshot.is_overridden
                and snapshot.standby_names == self._sync_names.value
            ):
                return False
            self._context.server.reload()
            await anyio.sleep(POLL_SECONDS / 2)
            snapshot = await self._sync_names.query_replication_state()
        return True

    async def _repair_drift(self, snapshot: PrimarySnapshot) -> None:
        """Drop the synchronous standby and restore the durability settings that someone else has changed.

        The store is updated first, because commits that were acknowledged since the change may exist only on this
        replica.
        """
        cause = (
            msg(
                "postgresql.standby_names_changed",
                "synchronous_standby_names was set to {value!r}",
                value=snapshot.standby_names,
            )
            if snapshot.is_crash_safe
            else msg("postgresql.not_crash_safe", "fsync or full_page_writes was off")
        )
        had_standbys = bool(self.standbys.names)
        if not await self._clear_record(cause):
            return
        if not had_standbys:
            self._context.record_event(
                "PartnerDropped",
                msg("postgresql.no_standby_can_take_over", t"no standby can take over: {cause}"),
            )
        await restore_managed_precedence(self._context.server, self._context.settings)
        await self._continue_without_standby()

    def _report_replication_status(self, snapshot: PrimarySnapshot) -> None:
        message, state = self._superseded or self._context.write_probe.error, ReplicaState.PRIMARY
        if not message and self._stall is not None and self._stall.has_timed_out(anyio.current_time()):
            message = msg(
                "postgresql.commits_wait_for_standby",
                "commits are waiting for synchronous standby {node}, which acknowledges no WAL",
                node=", ".join(self.standbys.names),
            )
        if self._config_error:
            message = concat(message, "; ", self._config_error) if message else self._config_error
        if not message and self._context.server.is_executable_replaced():
            message = msg(
                "postgresql.binaries_outdated",
                "PostgreSQL was updated, but the old version is still running; a switchover stops it",
            )
        if not message and snapshot.is_archive_failing:
            message = msg(
                "postgresql.archiving_fails",
                "archive_command is failing, so WAL will accumulate until the disk is full; see the PostgreSQL log",
            )
        if not self.standbys.is_synchronous and not self._allow_alone:
            message, state = (
                msg(
                    "postgresql.commits_wait_for_any_standby",
                    "commits are blocked until a synchronous standby is available",
                ),
                ReplicaState.PROMOTING,
            )
        self._context.set_state(
            state,
            message,
            sync_standby=", ".join(self.standbys.names),
            position=snapshot.flush_lsn,
            commits_waiting_since=self._commit_wait.waiting_since,
        )
