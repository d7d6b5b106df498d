"""Manage the primary's synchronous standby, which is the one other replica that has every acknowledged commit.

When a standby is added, the store is updated last. When one is dropped, the store is updated first. At every moment the
store therefore names only a standby that commits wait for, and that standby may safely take over.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.database_replica_record import Pair
from hasys.model.errors import Refused
from hasys.resources.postgresql.commit_wait_tracker import CommitWaitTracker
from hasys.resources.postgresql.config_maintenance import bypass_config_errors, restore_managed_precedence
from hasys.resources.postgresql.hasys_login_role import ACCESS_DENIED_SQLSTATES, repair_access
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.remote_primary_queries import RELEASE_REQUEST_PREFIX
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replication_decisions import (
    MAX_LAG_SECONDS,
    AckStall,
    CommitSample,
    WalSample,
    sync_candidates,
    track_ack_stall,
    unacknowledged_commits,
)
from hasys.resources.postgresql.settings import BLOCK_COMMITS
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot, SyncStandbyNames
from hasys.resources.postgresql.user_replication_slot_tracker import SlotTracker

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

RECONNECT_TIMEOUT_SECONDS = 30.0
"""The time within which a busy server must answer again."""
ACCESS_CHECK_SECONDS = 10.0
"""The interval between checks that the other replicas can log in."""
SLOT_CHECK_SECONDS = 1.0
"""The interval between checks of the replication slots."""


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
        self.standby = ""
        self._wal_samples: deque[WalSample] = deque()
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
        self._slots, self._next_slot_check = SlotTracker(context.server.session, context.record_event), 0.0
        self._commit_wait = CommitWaitTracker()
        sync_names.on_snapshot = self._track_commit_wait

    async def run(self) -> None:
        """Manage the standby until cancelled. Raise ``QueryFailed`` if the server stops answering."""
        while True:
            try:
                await self._reconcile_forever()
            except QueryFailed:
                await self._reconnect()

    async def _reconnect(self) -> None:
        """Reconnect to the primary and resume managing its synchronous standby.

        Someone may have terminated all sessions and used up their connection slots, which is no reason to stop the
        server.
        """
        deadline = anyio.current_time() + RECONNECT_TIMEOUT_SECONDS
        while True:
            try:
                return await self.resume_after_agent_restart()
            except QueryFailed as e:
                if not self._context.server.is_running() or (
                    anyio.current_time() > deadline and not e.may_serve_others
                ):
                    raise
                self._commit_wait.reset()
                self._context.set_state(self._context.status.state, str(e), commits_waiting_since=None)
                if e.sqlstate.startswith(ACCESS_DENIED_SQLSTATES):
                    with suppress(QueryFailed):
                        await repair_access(self._context, self._peers())
            await anyio.sleep(POLL_SECONDS)

    async def _reconcile_forever(self) -> None:
        while True:
            if anyio.current_time() >= self._next_access_check:
                self._next_access_check = anyio.current_time() + ACCESS_CHECK_SECONDS
                await repair_access(self._context, self._peers())
                self._config_error = await bypass_config_errors(self._context.server, self._context.settings)
            snapshot = await self._sync_names.query_replication_state()
            if await self._has_settings_drift(snapshot):
                if self.standby or anyio.current_time() >= self._retry_at:  # Otherwise a repair has just failed.
                    await self._repair_drift(snapshot)
            elif not self._superseded:
                await self._reconcile_sync_standby(snapshot, anyio.current_time())
            if anyio.current_time() >= self._next_slot_check and not self._superseded:
                self._next_slot_check = anyio.current_time() + SLOT_CHECK_SECONDS
                with suppress(QueryFailed):  # The next snapshot shows whether the server has failed.
                    await self._slots.reconcile(self._context.status.timeline)
            self._report_replication_status(snapshot)
            await anyio.sleep(POLL_SECONDS)

    async def resume_after_agent_restart(self) -> None:
        """Continue from the state that an earlier agent left, whose last request to the store may still be in
        flight.
        """
        snapshot = await self._sync_names.query_replication_state()
        self.standby, self._waiting_at_join = self._store.record.partner, snapshot.waiting
        self._sync_names.value = snapshot.standby_names
        if not snapshot.is_overridden and snapshot.standby_names != (
            f'"{self.standby}"' if self.standby else self._no_standby_value
        ):
            await self._drop_standby(
                msg(
                    "postgresql.standby_change_interrupted",
                    "an earlier agent had begun to change the synchronous standby",
                ),
                (),
            )

    async def _reconcile_sync_standby(self, snapshot: PrimarySnapshot, now: float) -> None:
        """Add, drop or replace the synchronous standby as the current state requires."""
        self._wal_samples.append(WalSample(now, snapshot.flush_lsn))
        while len(self._wal_samples) > 2 and self._wal_samples[1].at <= now - MAX_LAG_SECONDS:
            self._wal_samples.popleft()
        peers = self._peers()
        nodes, remote = [peer.name for peer in peers], {peer.name for peer in peers if peer.is_remote}
        eligible = sync_candidates(snapshot.standbys, tuple(self._wal_samples), now, nodes, remote)
        destination = next((peer.name for peer in peers if peer.is_destination), "")
        eligible.sort(key=lambda name: name != destination)
        if self.standby:
            self._report_unacknowledged_commits(snapshot)
            self._stall = track_ack_stall(
                self._stall, bool(snapshot.waiting), snapshot.get_standby_flush_lsn(self.standby), now
            )
            candidates = [name for name in eligible if name != self.standby]
            if f"{RELEASE_REQUEST_PREFIX}{self.standby}" in snapshot.session_names:
                await self._drop_standby(
                    msg("postgresql.standby_needs_rebuild", "its replica must be rebuilt"), candidates
                )
            elif self.standby not in nodes:
                await self._drop_standby(
                    msg("postgresql.standby_left_group", "the node has left the group"), candidates
                )
            elif destination in candidates and now >= self._retry_at:
                await self._drop_standby(
                    msg("postgresql.standby_switchover_target", "a switchover to {node} is planned", node=destination),
                    candidates,
                )
            elif self.standby in remote and self.standby != destination and candidates and candidates[0] not in remote:
                await self._drop_standby(
                    msg(
                        "postgresql.local_standby_returned",
                        "{node} is available again at the site of the primary",
                        node=candidates[0],
                    ),
                    candidates,
                )
            elif self._stall is not None and self._stall.has_timed_out(now) and (candidates or self._allow_alone):
                await self._drop_standby(
                    msg("postgresql.standby_stalled", "commits are waiting, and the standby acknowledges no WAL"),
                    candidates,
                )
            elif now > self._recorded_at + POSITION_UPDATE_SECONDS:
                await self._record_standby_flush_position()
        elif eligible and now >= self._retry_at:
            await self._add_standby(eligible[0])

    async def _record_standby_flush_position(self) -> None:
        position = 0
        with anyio.move_on_after(CATCH_UP_TIMEOUT_SECONDS):
            position = await self._sync_names.wait_for_flush(self.standby)
        if position:
            await self._update_replica_record(Pair(self.standby, position))

    def _report_unacknowledged_commits(self, snapshot: PrimarySnapshot) -> None:
        self._commit_samples.append(CommitSample(snapshot.waiting, snapshot.get_standby_flush_lsn(self.standby)))
        if count := len(unacknowledged_commits(self._commit_samples) - self._waiting_at_join):
            cause = msg(
                "postgresql.commits_unacknowledged",
                "{count} commit{en_s} completed before {node} acknowledged the WAL: a query was cancelled, "
                "or its session ended",
                count=count,
                en_s="s" * (count != 1),
                node=self.standby,
            )
            self._context.record_event("CommitUnconfirmed", cause)
        self._waiting_at_join &= snapshot.waiting

    async def _add_standby(self, node: str) -> None:
        """Make ``node`` the synchronous standby of a primary that has none.

        Commits are blocked first. Once the store records two replicas, no commit may be acknowledged by one alone.
        """
        if not (await self._sync_names.block_commits(BLOCK_TIMEOUT_SECONDS) and await self._switch_sync_standby(node)):
            await self._continue_without_standby()

    async def _switch_sync_standby(self, node: str) -> bool:
        """Make commits wait for ``node`` and record it in the store. Return False if it does not catch up in time.

        Commits must already be waiting, either for no standby or for a previous one that the store no longer names.
        """
        position = await self._sync_names.require_standby(node, CATCH_UP_TIMEOUT_SECONDS)
        if position is None:
            return False
        # From here on only the store's answer can end the need for this standby, because the request may take effect
        # late.
        if await self._update_replica_record(Pair(node, position)):
            self.standby, self._stall = node, None
            self._commit_samples.clear()
            self._waiting_at_join = (await self._sync_names.query_replication_state()).waiting
            self._context.record_event(
                "PartnerJoined",
                msg(
                    "postgresql.synchronous_standby_added",
                    "{node} is the synchronous standby; it has every acknowledged commit and can take over",
                    node=node,
                ),
            )
        return True

    async def _drop_standby(self, cause: str, candidates: Sequence[str]) -> None:
        """Drop the synchronous standby, and switch to the first of ``candidates`` if there is one.

        The store is updated first. As long as it names the standby, that standby may be given the group, and so must
        have every acknowledged commit.
        """
        if not await self._update_replica_record(Pair("", await self._sync_names.emit_wal_record())):
            return
        dropped, self.standby, self._stall = self.standby, "", None
        if dropped:
            self._context.record_event(
                "PartnerDropped",
                msg(
                    "postgresql.synchronous_standby_dropped",
                    "{node} is no longer the synchronous standby and cannot take over: {cause}",
                    node=dropped,
                    cause=cause,
                ),
            )
        if not (candidates and await self._switch_sync_standby(candidates[0])):
            await self._continue_without_standby()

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
        if not await self._update_replica_record(Pair("", await self._sync_names.emit_wal_record())):
            return
        dropped, self.standby, self._stall = self.standby, "", None
        cause = (
            msg(
                "postgresql.standby_names_changed",
                "synchronous_standby_names was set to {value!r}",
                value=snapshot.standby_names,
            )
            if snapshot.is_crash_safe
            else msg("postgresql.not_crash_safe", "fsync or full_page_writes was off")
        )
        self._context.record_event(
            "PartnerDropped",
            (
                msg(
                    "postgresql.synchronous_standby_dropped",
                    "{node} is no longer the synchronous standby and cannot take over: {cause}",
                    node=dropped,
                    cause=cause,
                )
                if dropped
                else msg("postgresql.no_standby_can_take_over", "no standby can take over: {cause}", cause=cause)
            ),
        )
        await restore_managed_precedence(self._context.server, self._context.settings)
        await self._continue_without_standby()

    def _report_replication_status(self, snapshot: PrimarySnapshot) -> None:
        message, state = self._superseded or self._context.write_probe.error, ReplicaState.PRIMARY
        if not message and self._stall is not None and self._stall.has_timed_out(anyio.current_time()):
            message = msg(
                "postgresql.commits_wait_for_standby",
                "commits are waiting for synchronous standby {node}, which acknowledges no WAL",
                node=self.standby,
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
        if self._slots.warning:
            message = concat(message, "; ", self._slots.warning) if message else self._slots.warning
        if not self.standby and not self._allow_alone:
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
            sync_standby=self.standby,
            position=snapshot.flush_lsn,
            commits_waiting_since=self._commit_wait.waiting_since,
        )
