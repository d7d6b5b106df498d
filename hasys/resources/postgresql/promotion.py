"""Promote a replica to primary. A failover, a restart in place and a cold start all use this procedure.

The server first runs as a standby without an upstream until it has replayed all of its WAL. It is then promoted to a
timeline that has never been used. It acknowledges no commit before the store has recorded it as the only authoritative
replica.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import anyio

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import Begin, Lead, ReplicaRecord
from hasys.resources.application.service_interface import StartFailed
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import boot_comparison, control_data, pre_adoption_checks, unlogged_table_preservation
from hasys.resources.postgresql.config_maintenance import (
    bypass_config_errors,
    refresh_primary_config_forever,
    restore_managed_precedence,
)
from hasys.resources.postgresql.control_data import ReplicaMarkerKind, parse_history
from hasys.resources.postgresql.failover_catch_up import catch_up_and_claim, report_possible_loss
from hasys.resources.postgresql.full_wal_disk import free_wal_space
from hasys.resources.postgresql.hasys_login_role import ensure_login, repair_access
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.primary_connection_probe import wait_until_unreachable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ROLE, scram_verifier
from hasys.resources.postgresql.slots import takeover
from hasys.resources.postgresql.slots.primary import maintain_primary_slots
from hasys.resources.postgresql.sql_session import TOO_MANY_CONNECTIONS, QueryFailed
from hasys.resources.postgresql.standby_required_limits import insufficient_limits
from hasys.resources.postgresql.synchronous_replication import SyncReplication
from hasys.resources.postgresql.synchronous_standby_names import SyncStandbyNames
from hasys.resources.postgresql.torn_wal_detection import is_torn
from hasys.resources.postgresql.unlogged_table_transfer import install_unlogged_tables, remove_chunks
from hasys.util.files import read_regular

READER_GRACE_SECONDS = 0.2
"""The time for which read-only queries may delay the replay."""
PROMOTE_TIMEOUT_SECONDS = 60
"""The time that PostgreSQL may take to end its recovery."""
STOP_TIMEOUT_SECONDS = 60.0
"""The timeout for stopping a server that runs as a primary without authorization."""
_FAST_REPLAY_SETTINGS = {"restore_command": "", "recovery_min_apply_delay": "0"}
"""The settings that make a standby finish its replay without delay."""
TIMELINE_QUERY = "select ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int"
_REPLAY_STATUS_QUERY = """
select (select count(*) from pg_stat_wal_receiver where pid is not null) as receivers,
  coalesce((pg_last_wal_receive_lsn() - '0/0')::bigint, 0) as received,
  coalesce((pg_last_wal_replay_lsn() - '0/0')::bigint, 0) as replayed,
  pg_is_wal_replay_paused() as paused,
  (select wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval') from pg_stat_activity
   where backend_type = 'startup') as idle
"""
_TERMINATE_READERS = (
    "select pg_terminate_backend(pid) from pg_stat_activity where xact_start < now() and pid <> pg_backend_pid()"
)


class PrimaryRole:
    """The primary role of a replica, for one run of the group on this node."""

    def __init__(
        self, context: ReplicaContext, store: ReplicaRecordStore, wait_for_permit: Callable[[], Awaitable[None]]
    ) -> None:
        self._context, self._store, self._wait_for_permit = context, store, wait_for_permit
        self._sync_names = SyncStandbyNames(context.server, context.settings)

    async def run(self, peers: Callable[[], Sequence[Peer]], allow_alone: bool) -> None:
        """Promote the replica and run it until cancelled. Raise the error that ends the role."""
        context, record = self._context, self._store.record
        hosts = [peer.host for peer in peers()]
        boot_comparison.publish_history(context, None)
        adopted = await self._try_adopt_running_primary(hosts)
        if not adopted:
            context.write_probe.reset()  # The results concern an earlier server.
            await self._wait_for_permit()
            await takeover.install_staged_slots(context)
            await self._start_as_standby(hosts)
            await context.rely_on_slots(enabled=False)
            if is_unproven := context.node in record.standbys:
                await catch_up_and_claim(context, self._store, peers(), _FAST_REPLAY_SETTINGS)
            if boot_comparison.needs_comparison(context, record):
                await self._wait_for_replay(hosts)
                await boot_comparison.catch_up_or_cede(context, self._store, peers(), _FAST_REPLAY_SETTINGS)
            await self._replay_all_wal(hosts)
            if is_unproven and not record.acknowledgements:
                await report_possible_loss(context, record.primary)
            if await install_unlogged_tables(context):
                await self._start_as_standby(hosts)
                await self._replay_all_wal(hosts)
            await context.config_sharing.install_before_promotion(record.primary)
            await self._promote()
        boot_comparison.mark_verified(context)
        errors: list[Exception] = []  # The first is raised directly, not in an exception group.
        async with anyio.create_task_group() as tasks:

            async def fail_when_unreachable() -> None:
                cause = await wait_until_unreachable(context.cluster)
                while context.write_probe.error:  # A hung disk is more specific and may recover.
                    cause = await wait_until_unreachable(context.cluster)
                errors.append(QueryFailed(cause))
                tasks.cancel_scope.cancel()

            async def fail_when_exited() -> None:
                await context.server.wait_until_gone()
                errors.append(QueryFailed(msg("application.exited", "exited")))
                tasks.cancel_scope.cancel()

            tasks.start_soon(fail_when_exited)
            tasks.start_soon(context.write_probe.watch, self._on_write_probe_change)
            tasks.start_soon(fail_when_unreachable)
            tasks.start_soon(refresh_primary_config_forever, context)
            tasks.start_soon(maintain_primary_slots, context, peers)
            try:
                await self._serve_as_primary(peers, allow_alone, adopted=adopted)
            except Exception as e:
                errors.append(e)
            tasks.cancel_scope.cancel()
        if errors:
            raise errors[0]

    async def _serve_as_primary(self, peers: Callable[[], Sequence[Peer]], allow_alone: bool, *, adopted: bool) -> None:
        """Open the primary for commits and manage its synchronous standby.

        ``adopted`` means that the server was already the primary under an earlier agent.
        """
        replication = SyncReplication(self._context, self._store, self._sync_names, peers, allow_alone)
        if adopted:
            await replication.reconnect()
        else:
            if allow_alone:
                await self._sync_names.allow_commits_without_standby()
                self._context.set_state(ReplicaState.PRIMARY)
            await repair_access(self._context, peers())
            await self._context.cluster.threads.run(control_data.restore_partial_segments, self._context.cluster)
            await self._checkpoint()
        await replication.run()

    def _on_write_probe_change(self) -> None:
        self._context.set_state(self._context.status.state, self._context.write_probe.error)

    async def _try_adopt_running_primary(self, hosts: Sequence[str]) -> bool:
        """Return whether an earlier agent left the server running as the primary of this epoch.

        Stop any other primary.
        """
        server, record = self._context.server, self._store.record
        if not server.is_running():
            return False
        await server.wait_until_ready()
        try:
            await ensure_login(self._context, hosts)
            if await server.session.query_value("select pg_is_in_recovery()"):
                return False
            timeline = await server.session.query_value(TIMELINE_QUERY)
        except QueryFailed as e:
            if e.sqlstate != TOO_MANY_CONNECTIONS:
                raise
            timeline = await self._context.cluster.threads.run(self._read_promoted_timeline)
        if (record.primary, record.epoch, record.line) == (self._context.node, self._store.epoch, timeline):
            self._context.set_state(ReplicaState.PRIMARY, timeline=timeline)
            self._context.on_change()  # A driver that replaced another one needs the status even if it is unchanged.
            return True
        await server.stop(STOP_TIMEOUT_SECONDS)
        return False

    def _read_promoted_timeline(self) -> int | None:
        """Return the timeline of a running server that cannot be queried, or None if it is not a primary."""
        cluster = self._context.cluster
        control, marker = control_data.read_control(cluster), control_data.read_marker(cluster)
        if control is None or not control.was_primary:
            return None
        # The control file has the new timeline only after the first checkpoint.
        return max(control.timeline, marker.line if marker.note is ReplicaMarkerKind.PRIMARY else 0)

    async def _start_as_standby(self, hosts: Sequence[str]) -> None:
        """Run the server as a standby that has no upstream and acknowledges no commits."""
        context, record = self._context, self._store.record
        context.set_state(ReplicaState.STARTING)
        limits_checked = context.server.check_limits
        if not context.server.is_running():
            is_managed = bool(record.known_system) or await context.cluster.threads.run(
                context.settings.persistent_file.exists
            )
            await context.cluster.threads.run(
                lambda: pre_adoption_checks.check_can_promote(context.cluster, is_managed=is_managed)
            )
            await context.server.ensure_stopped()
            await context.cluster.threads.run(context.cluster.refresh)
            await context.check_data_is_complete(record)
            await context.cluster.threads.run(self._check_data_is_promotable, record)
            context.wal_obstacle = await free_wal_space(context) if record.primary else ""
            await context.cluster.threads.run(context.settings.write_persistent)
            await context.cluster.threads.run(context.settings.disable_autostart)
            await context.cluster.threads.run(unlogged_table_preservation.hide_init_forks, context.cluster)
            if not record.primary:
                await self._create_login_role()
            elif record.primary == context.node:
                await self._record_lowered_limits_in_wal()
            await context.cluster.threads.run(control_data.write_standby_signal, context.cluster)
        await context.cluster.threads.run(context.settings.write_access_rules, hosts)
        if context.server.is_running():
            await context.cluster.threads.run(context.settings.ensure_included_last)
            context.settings.write_standby_settings(**_FAST_REPLAY_SETTINGS)
            context.server.reload()
        else:
            context.settings.write_standby_settings(
                **_FAST_REPLAY_SETTINGS,
                recovery_target_timeline=await context.cluster.threads.run(self._recovery_target_timeline, record),
            )
            await context.server.start()
        try:
            await self._wait_until_ready(hosts)
        except StartFailed:
            if limits_checked:
                raise
            await context.server.start()
            await self._wait_until_ready(hosts)

    async def _wait_until_ready(self, hosts: Sequence[str]) -> None:
        context = self._context
        await context.server.wait_until_ready(
            lambda activity: context.set_state(
                ReplicaState.STARTING, msg("postgresql.in_recovery", t"in recovery: {activity}")
            )
        )
        await ensure_login(context, hosts)
        await restore_managed_precedence(context.server, context.settings)
        await bypass_config_errors(context.server, context.settings)

    def _check_data_is_promotable(self, record: ReplicaRecord) -> None:
        """Raise ``PermanentError`` if this data must not be promoted."""
        cluster = self._context.cluster
        control, marker = control_data.read_control(cluster), control_data.read_marker(cluster)
        if control is None:
            raise PermanentError(
                msg(
                    "postgresql.no_data",
                    "{path} contains no PostgreSQL data; check that its disk is mounted",
                    path=cluster.data,
                )
            )
        if control_data.is_data_incomplete(cluster, record, self._context.node):
            raise PermanentError(
                msg(
                    "postgresql.data_incomplete",
                    "{path} is inconsistent because {tool} was interrupted; it needs a new base backup",
                    path=cluster.data,
                    tool="pg_rewind" if marker.note is ReplicaMarkerKind.REWINDING else "pg_basebackup",
                )
            )
        if record.known_system not in ("", control.system_id):
            raise PermanentError(
                msg(
                    "postgresql.system_identifier_mismatch",
                    "{path} belongs to another database cluster: its system identifier is {actual}, but the "
                    "group's is {expected}",
                    path=cluster.data,
                    actual=control.system_id,
                    expected=record.system,
                )
            )
        if record.line not in (0, 1, control.timeline) and record.line not in control_data.history_files(cluster):
            raise PermanentError(
                msg(
                    "postgresql.timeline_not_in_history",
                    "timeline {timeline} is not in the history of {path}; this machine may have been restored "
                    "to an earlier state",
                    timeline=record.line,
                    path=cluster.data,
                )
            )

    def _recovery_target_timeline(self, record: ReplicaRecord) -> str:
        """Return the value for ``recovery_target_timeline``, preferring "latest" where that is equivalent.

        The setting survives a crash, and an administrator who then starts the server manually should get its newest
        timeline.
        """
        control_data.remove_placeholder_history_files(self._context.cluster)
        target, newest = self._base_timeline(record), max(control_data.history_files(self._context.cluster), default=1)
        return "latest" if target == str(newest) else target

    def _base_timeline(self, record: ReplicaRecord) -> str:
        """Return the timeline to continue from, which is normally the one in the replica record.

        The timeline in the control file may be older, so it is not used as such. A later timeline of this replica that
        the store never learned of is used, because a last node may have acknowledged commits on it.
        """
        control = control_data.read_control(self._context.cluster)
        newest = max(control.timeline, control.min_recovery_timeline) if control else 0
        file = control_data.history_files(self._context.cluster).get(newest)
        is_unrecorded = file is not None and record.line in parse_history(read_regular(file).decode(errors="replace"))
        return str((newest if is_unrecorded else record.line) or "latest")

    async def _record_lowered_limits_in_wal(self) -> None:
        """Record lowered limits, such as ``max_connections``, in the WAL of a former primary.

        A standby cannot run with lower limits than its primary had. This replica was the primary, so a brief
        single-user run updates them.
        """
        control = await self._context.cluster.threads.run(control_data.read_control, self._context.cluster)
        if (
            control is not None
            and control.is_clean_shutdown
            and bool(await self._context.cluster.threads.run(insufficient_limits, self._context.cluster))
        ):
            await self._context.cluster.threads.run(control_data.remove_signal_files, self._context.cluster)
            await self._context.server.run_single_user("select 1;")

    async def _create_login_role(self) -> None:
        """Create the role that hasys and the replicas log in as.

        At the first start only single-user mode can do that.
        """
        context = self._context
        await context.cluster.threads.run(control_data.remove_signal_files, context.cluster)
        error = await context.server.run_single_user(
            f"create role {ROLE};",
            f"alter role {ROLE} login superuser replication password '{scram_verifier(context.password)}';",
        )
        if error:
            raise PermanentError(
                msg(
                    "postgresql.single_user_failed",
                    "cannot open {path} in single-user mode: {error}",
                    path=context.cluster.data,
                    error=error,
                )
            )

    async def _replay_all_wal(self, hosts: Sequence[str]) -> None:
        """Wait for the end of the replay. Raise ``PermanentError`` if that lies before the recorded position."""
        context, record = self._context, self._store.record
        replayed = await self._wait_for_replay(hosts)
        if replayed < record.floor:
            raise PermanentError(
                msg(
                    "postgresql.wal_ends_early",
                    "the WAL in {path} ends at {replayed}, but {acknowledged} was acknowledged; this machine "
                    "may have been restored to an earlier state",
                    path=context.cluster.data,
                    replayed=control_data.format_lsn(replayed),
                    acknowledged=control_data.format_lsn(record.floor),
                )
            )

    async def _wait_for_replay(self, hosts: Sequence[str]) -> int:
        """Wait until every complete WAL record that was received is replayed, and return the position.

        Terminate readers that delay the replay.
        """
        context, record = self._context, self._store.record
        terminated_at = anyio.current_time()
        while True:
            row = (await context.server.session.query(_REPLAY_STATUS_QUERY))[0]
            backlog = max(0, row["received"] - row["replayed"])
            is_idle = not row["receivers"] and row["idle"]
            if is_idle and not backlog:
                break
            await ensure_login(context, hosts)  # The replayed WAL may have revoked our privileges.
            if is_idle and await is_torn(context.server.session, row["replayed"], row["received"], record.line):
                break
            if row["paused"]:  # By a user, or for low limits: then it exits and restarts with higher ones.
                await context.server.session.query("select pg_wal_replay_resume()")
            context.set_state(
                ReplicaState.STARTING, position=row["received"] or row["replayed"], replay_backlog=backlog
            )
            if anyio.current_time() > terminated_at + READER_GRACE_SECONDS:
                terminated_at = anyio.current_time()
                await context.server.session.query(_TERMINATE_READERS)
            await anyio.sleep(0.005)
        return int(row["replayed"])

    async def _promote(self) -> None:
        """Promote the server to a new timeline, then have the store record it as the only authoritative replica."""
        context = self._context
        context.set_state(ReplicaState.PROMOTING)
        control = await context.cluster.threads.run(control_data.read_control, context.cluster)
        assert control is not None, "a running server has a control file"
        histories = await context.cluster.threads.run(control_data.history_files, context.cluster)
        known = context.backups.highest_used_timeline(max(histories, default=control.timeline))
        new_timeline = (await update_record_with_retry(self._store, Begin(known))).number
        await context.cluster.threads.run(
            control_data.reserve_timelines, context.cluster, control.timeline, new_timeline
        )
        await context.cluster.threads.run(
            control_data.set_marker, context.cluster, ReplicaMarkerKind.PRIMARY, new_timeline
        )
        await context.cluster.threads.run(control_data.lock_start, context.cluster)  # Promotion removes standby.signal.
        await takeover.stop_native_sync(context)
        await self._wait_for_permit()
        await context.server.session.query("select pg_promote(false)")  # Its own wait polls only ten times a second.
        with anyio.move_on_after(PROMOTE_TIMEOUT_SECONDS):
            # Poll, because no event signals the end of the recovery.
            while await context.server.session.query_value("select pg_is_in_recovery()"):  # noqa: ASYNC110
                await anyio.sleep(0.005)
        await unlogged_table_preservation.restore_unlogged_after_promotion(context.server)
        await context.cluster.threads.run(remove_chunks, context.cluster)
        timeline = await context.server.session.query_value(TIMELINE_QUERY)
        if timeline != new_timeline:
            raise TemporaryError(
                msg(
                    "postgresql.unexpected_timeline",
                    "PostgreSQL selected timeline {timeline} instead of {expected}",
                    timeline=timeline,
                    expected=new_timeline,
                )
            )
        await takeover.take_over_slots(context, new_timeline, self._store.record.line)
        min_position = await self._sync_names.emit_wal_record()
        await update_record_with_retry(self._store, Lead(new_timeline, control.system_id, min_position))
        context.set_state(ReplicaState.PROMOTING, timeline=new_timeline, position=min_position)

    async def _checkpoint(self) -> None:
        """Run a checkpoint.

        Other replicas can be compared with this one only after a checkpoint, and adding a synchronous standby needs an
        idle checkpointer.
        """
        with suppress(QueryFailed):  # It was cancelled or the server exited. The next step finds out.
            await self._context.server.session.query("checkpoint", timeout=3600)
