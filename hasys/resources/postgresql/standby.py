"""Run a replica as a standby of the current primary, and rewind or clone it when it cannot stream."""

import math
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NoReturn

import anyio

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError
from hasys.resources.application.service_interface import StartFailed
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import (
    boot_comparison,
    config_maintenance,
    control_data,
    data_directories,
    divergence,
    divergence_quarantine,
    former_primary_wal_archiver,
    remote_primary_queries,
    rewind_and_clone,
    unlogged_table_preservation,
    unlogged_table_transfer,
    wal_history,
)
from hasys.resources.postgresql.backup.standby import primary_report
from hasys.resources.postgresql.config_maintenance import (
    is_overridden,
    refresh_standby_config,
    restore_managed_precedence,
)
from hasys.resources.postgresql.configuration.repair import explain_invalid_settings
from hasys.resources.postgresql.control_data import ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.divergence import PreservationScope
from hasys.resources.postgresql.full_wal_disk import free_wal_space
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState
from hasys.resources.postgresql.local_instance_discovery import SettingsError
from hasys.resources.postgresql.locales import find_missing_locale
from hasys.resources.postgresql.remote_primary_queries import UpstreamState, UpstreamUnavailable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replication_decisions import (
    RejoinMethod,
    can_modify_data,
    choose_rejoin_method,
    is_ancestor,
    is_wal_removed,
    was_promoted_outside_hasys,
)
from hasys.resources.postgresql.server import find_postmasters
from hasys.resources.postgresql.side_tasks import run_with_side_tasks
from hasys.resources.postgresql.slots.files import remove_all_slots
from hasys.resources.postgresql.slots.former_primary import report_wal_end
from hasys.resources.postgresql.slots.standby import StandbySlots
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.resources.postgresql.standby_required_limits import insufficient_limits
from hasys.util.files import is_directory, path_exists

POLL_SECONDS = 0.2
"""The interval between checks of the standby."""
RECHECK_SECONDS = 1.0
"""The delay before the primary is asked why a standby does not stream, and before a failed step is retried."""
MAX_FAILURES = 3
"""The number of consecutive failed starts after which the replica counts as broken."""
STOP_TIMEOUT_SECONDS = 60.0
"""The timeout for stopping the server."""
PACKAGE_UPDATE_SECONDS = 30.0
"""The time that an update of the PostgreSQL package may take."""
PUBLISH_SECONDS = 10.0
"""The time without a stream after which a running server's files are read. A failover is usually over by then."""
MISSING_WAL_SECONDS = 3.0
"""The time that recovery waits for one WAL segment before the primary is asked whether it still has it."""
MIN_CONNECTION_WAIT_SECONDS, CLONE_BYTES_PER_SECOND = 10.0, 100e6
"""The shortest wait of a rewind for a free connection, and the assumed speed of a clone."""
_WAITING_FOR_SEGMENT = re.compile(r"waiting for [0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})")
_DIGITS = re.compile(r"[0-9A-F/]+")
_STANDBY_STATUS_QUERY = """
select pg_is_in_recovery() as recovers,
  coalesce((pg_last_wal_receive_lsn() - '0/0')::bigint, 0) as received,
  coalesce((pg_last_wal_replay_lsn() - '0/0')::bigint, 0) as replayed,
  coalesce(extract(epoch from now() - pg_last_xact_replay_timestamp()), 0)::float8 as age,
  greatest((select timeline_id from pg_control_checkpoint()),
           (select min_recovery_end_timeline from pg_control_recovery())) as settled,
  case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end as paused,
  r.pid as receiver, coalesce(r.received_tli, 0) as line, coalesce((r.latest_end_lsn - '0/0')::bigint, 0) as there
from (select 1) as one left join pg_stat_wal_receiver r on r.status = 'streaming'
"""


async def check_compatible(context: ReplicaContext, peer: Peer, primary: UpstreamState) -> None:
    """Raise ``PermanentError`` if this node cannot run a replica of the primary, whatever its data."""
    if primary.version != context.cluster.version:
        raise PermanentError(
            msg(
                "postgresql.major_version_mismatch",
                "PostgreSQL {version} cannot replicate from PostgreSQL {primary_version} on {node}; use "
                "the same major version on all nodes",
                version=context.cluster.version,
                primary_version=primary.version,
                node=peer.name,
            )
        )
    if missing := await context.cluster.threads.run(find_missing_locale, primary.locales):
        raise PermanentError(
            msg(
                "postgresql.locale_missing",
                "the databases on {node} use locale {locale}, which this node lacks, so clients could not "
                "connect here; install it ('dpkg-reconfigure locales' on Debian, a glibc-langpack package on Red Hat, "
                "glibc-locale on SUSE)",
                node=peer.name,
                locale=missing,
            )
        )


def _describe_unconfirmed_timeline(peer: Peer, primary: UpstreamState) -> str:
    return msg(
        "postgresql.waiting_for_timeline",
        "waiting for the store to confirm timeline {timeline} of {node}",
        timeline=primary.timeline,
        node=peer.name,
    )


class StandbyRole:
    """The standby role of one replica, which runs until cancelled."""

    def __init__(
        self, context: ReplicaContext, store: ReplicaRecordStore, get_primary: Callable[[], Peer | None]
    ) -> None:
        self._context, self._store, self._get_primary = context, store, get_primary
        self._slots = StandbySlots(context, get_primary)
        self._slot_settings: dict[str, str] = {}
        """The settings for the slots that were last written."""
        self._failed_starts = 0
        self._receiver_pid = 0
        self._accepted_pid = 0
        """The WAL receiver for which the primary has confirmed that it has the WAL that this standby needs."""
        self._streamed_at = anyio.current_time()
        self._followed_peer: Peer | None = None
        self._streamed_timeline = 0
        """The newest timeline that was streamed. PostgreSQL records the timeline in its control file only later."""
        self._wal_removed = False
        """Whether the primary has removed the WAL that this standby needs."""
        self._recovery_activity = "", 0.0
        """The activity that the startup process reports, and the time at which it began."""
        self._paused = False
        self._failed_queries = 0
        """The number of consecutive failed queries to a running server."""
        self._config_error, self._config_checked_at = "", 0.0
        """The error in the user's configuration, and the time of the last check for one."""
        self._library_warning = ""
        """A warning about extensions and collation versions in which this server differs from the primary."""
        self._compared_stream: tuple[Peer | None, int] = None, 0
        """The primary and the WAL receiver for which the libraries were last compared."""
        self._outdated_since: float | None = None
        """The time since which the running executable has differed from the installed one."""
        self._may_have_marker = True
        """Whether a marker file may exist next to the data directory."""
        self._clone_at: float | None = None
        """The time at which a rewind stops waiting for a free connection."""
        self._publish_at = anyio.current_time() + PUBLISH_SECONDS
        """The time at which a running server reports its WAL. It is infinite while the last report holds."""
        self._verified_from = math.inf
        """The primary's position when the stream began. A standby that reaches it has made up for any revert."""
        self._rebuilt = False
        """Whether the replica was rewound or cloned and has not streamed yet.

        A start that fails for another reason must not trigger a second rebuild.
        """

    async def run(self) -> None:
        """Follow the primary until cancelled. Raise ``PermanentError`` if the replica is broken."""
        await run_with_side_tasks(self._follow, [self._slots.run])

    async def _follow(self) -> NoReturn:
        while True:
            peer = self._get_primary()
            try:
                await self._publish_history_if_due()
                # Also diagnose a server that died at once.
                if self._context.server.is_running() or self._context.server.is_starting:
                    await self._check_standby_health(peer)
                elif peer is not None:
                    await self._rejoin(peer)
                else:
                    self._context.set_state(
                        ReplicaState.STOPPED, msg("postgresql.no_primary", "no other replica is the primary")
                    )
            except UpstreamUnavailable as e:
                self._context.set_state(ReplicaState.STARTING, str(e))
                # The port may have changed on all nodes.
                await self._context.cluster.threads.run(self._context.cluster.refresh)
                await self._stop_if_port_changed()
            except (OSError, TemporaryError) as e:  # The disk is full or hangs.
                self._context.set_state(ReplicaState.STARTING, concat(self._context.cluster.data, ": ", e))
                await anyio.sleep(RECHECK_SECONDS)
            except QueryFailed as e:
                self._context.server.session.close()  # It is exiting or busy. The next check decides.
                self._failed_queries += 1
                if self._failed_queries >= MAX_FAILURES:
                    self._context.set_state(ReplicaState.STARTING, str(e))
                await self._stop_if_port_changed()
            except StartFailed as e:
                # A start that hangs, unlike one that exits, allows another rebuild.
                self._failed_starts, self._rebuilt = self._failed_starts + 1, self._rebuilt and e.code is not None
                await self._context.server.kill()
                await self._context.config_sharing.record_failed_start()
                if self._failed_starts >= MAX_FAILURES:
                    error = await explain_invalid_settings(self._context)
                    raise SettingsError(error) if error else PermanentError(str(e)) from None
                self._context.set_state(ReplicaState.STARTING, str(e))
            await anyio.sleep(POLL_SECONDS)

    async def _publish_history_if_due(self) -> None:
        """Report the WAL of a server that does not stream, in case a replica before its promotion cannot query it."""
        context, history = self._context, wal_history.WalHistory()
        if self._publish_at == math.inf or not self._store.record.system:
            return
        if context.server.is_running() and anyio.current_time() < self._publish_at:
            return
        with suppress(HasysError, OSError):  # The next step reports what is wrong with the data or its disk.
            history = await context.cluster.threads.run(wal_history.read_from_files, context.cluster)
        boot_comparison.publish_history(context, history)
        self._publish_at = math.inf

    async def _stop_if_port_changed(self) -> None:
        """Stop a server whose port has changed since its start, because it can neither be reached nor reach others."""
        if await self._context.server.has_stale_endpoint():
            await self._context.server.stop(STOP_TIMEOUT_SECONDS)

    async def _rejoin(self, peer: Peer) -> None:
        """Turn a stopped server into a standby of ``peer``, rewinding or cloning it if necessary."""
        context = self._context
        await context.cluster.threads.run(self._refuse_to_stop_foreign_server, peer)
        await context.server.ensure_stopped()
        await context.cluster.threads.run(unlogged_table_preservation.restore_init_forks, context.cluster)
        await context.cluster.threads.run(rewind_and_clone.restore_local_files, context.cluster)
        control = await context.cluster.threads.run(control_data.read_control, context.cluster)
        marker = await context.cluster.threads.run(control_data.read_marker, context.cluster)
        await context.check_data_is_complete(self._store.record)
        try:
            primary = await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password)
        except UpstreamUnavailable:
            if (
                control is None
                or marker.note is not ReplicaMarkerKind.NONE
                or control.was_primary
                or control.system_id != self._store.record.system
                or await context.cluster.threads.run(self._is_data_unmanaged, marker)
            ):
                raise
            await self._start_standby_server(peer)  # A plain standby may be needed before the primary is back.
            return
        await check_compatible(context, peer, primary)
        if control is not None:
            await context.cluster.threads.run(self._refuse_to_drop_acknowledged_commits, control, marker, peer, primary)
        if can_modify_data(context.node, self._store.record, primary):
            boot_comparison.mark_verified(context)  # The record will name this replica only after it has caught up.
        if control is not None and not await context.cluster.threads.run(
            self._shares_history_with_primary, control, marker, peer, primary
        ):
            control = None
        if control is not None:
            await self._free_wal_space(control, marker, primary)
        await context.config_sharing.receive_from(peer)
        method = RejoinMethod.CLONE if self._wal_removed else choose_rejoin_method(control, marker, primary)
        if self._rebuilt:
            await self._resume_streaming(peer, primary, marker)
        elif method is RejoinMethod.FOLLOW:
            await self._quarantine_diverged_data(peer, primary, marker, rewrites=False)
            await self._resume_streaming(peer, primary, marker)
        elif method is RejoinMethod.WAIT:
            context.set_state(
                ReplicaState.REWINDING,
                msg("postgresql.waiting_for_checkpoint", "waiting for the first checkpoint on {node}", node=peer.name),
            )
        elif self._store.record.line != primary.timeline:  # An outdated record proves nothing about this data.
            context.set_state(ReplicaState.STARTING, _describe_unconfirmed_timeline(peer, primary))
        elif method is RejoinMethod.REWIND and primary.is_full and await self._should_wait_for_connection(peer):
            context.set_state(
                ReplicaState.STARTING,
                msg(
                    "postgresql.waiting_for_connection",
                    "waiting for a free connection on {node}, which pg_rewind needs",
                    node=peer.name,
                ),
            )
            await anyio.sleep(RECHECK_SECONDS)
        elif await self._request_permission_to_modify(peer, primary):
            await self._rewind_or_clone(peer, primary, method, marker, self._clone_reason(control, marker.note))

    def _refuse_to_drop_acknowledged_commits(
        self, control: control_data.ControlData, marker: ReplicaMarker, peer: Peer, primary: UpstreamState
    ) -> None:
        """Raise ``PermanentError`` if the only other replica has lost commits that it had sent to this standby.

        A primary sends only WAL that is on its disk, so that disk must have returned to an earlier state while this
        node was unreachable. Both replicas may now have acknowledged commits, and only a person can choose.
        """
        cluster, record = self._context.cluster, self._store.record
        if (
            len(self._context.settings.peer_hosts()) != 1
            or marker.note is not ReplicaMarkerKind.NONE
            or control.was_primary
            or control.system_id != primary.system_id
            or self._is_data_unmanaged(marker)
            or not is_directory(cluster.data / "pg_wal")
        ):
            return
        local = divergence.local_history(cluster, control, marker, primary) or []
        spans = divergence.diverged_spans(local, divergence.history_spans(primary.forks, primary.timeline))
        if not spans or spans[0].timeline <= record.given_up:
            return
        commits = divergence.count_commits(cluster, control, spans, primary.segment_size)
        # The WAL that would show the commits may be gone, because this standby has written checkpoints since.
        if not (commits or (commits is None and max(control.checkpoint, control.min_recovery_lsn) > spans[0].start)):
            return
        if record.line != primary.timeline:  # A newer record may say that an operator has given them up.
            raise UpstreamUnavailable(_describe_unconfirmed_timeline(peer, primary))
        raise PermanentError(
            msg(
                "postgresql.primary_lost_commits",
                "this replica has acknowledged commits after WAL position {position} that {node} no longer has, so "
                "{node} was probably reverted to a snapshot; after a rebuild, 'hasys data restore {group} "
                "--quarantine ID' serves this replica's data instead",
                position=control_data.format_lsn(spans[0].start),
                node=peer.name,
                group=self._context.quarantine_writer.group,
            )
        )

    async def _should_wait_for_connection(self, peer: Peer) -> bool:
        """Return True for about as long as a clone would take, which needs no ordinary connection."""
        if self._clone_at is None:
            size = await remote_primary_queries.query_size(self._context.cluster, peer, self._context.password)
            self._clone_at = anyio.current_time() + max(MIN_CONNECTION_WAIT_SECONDS, size / CLONE_BYTES_PER_SECOND)
        return anyio.current_time() < self._clone_at

    async def _free_wal_space(
        self, control: control_data.ControlData, marker: ReplicaMarker, primary: UpstreamState
    ) -> None:
        """Free a full WAL disk, unless a rewind or the quarantine may need WAL from before the last checkpoint."""
        context, before = self._context, math.inf
        if (
            await context.cluster.threads.run(self._is_data_unmanaged, marker)
            or was_promoted_outside_hasys(control, marker)
            or not is_ancestor(control.timeline, control.checkpoint + 1, primary)
        ):
            return
        if context.get_spec().HasField("backup"):  # Two servers must not push the same file at the same time.
            before = max(primary.oldest_lsn, primary_report(context, self._store).archived_position)
        await free_wal_space(context, before)

    async def _resume_streaming(self, peer: Peer, primary: UpstreamState, marker: ReplicaMarker) -> None:
        """Start streaming with the data as it is."""
        cluster = self._context.cluster
        await cluster.threads.run(data_directories.create_tablespace_dirs, cluster, primary.tablespaces)
        if marker.note is ReplicaMarkerKind.PRIMARY:
            await cluster.threads.run(remove_all_slots, cluster)
        await self._slots.stage_all(peer, primary)
        await self._start_standby_server(peer)

    async def _quarantine_diverged_data(
        self, peer: Peer, primary: UpstreamState, marker: ReplicaMarker, *, rewrites: bool
    ) -> divergence_quarantine.DivergenceVerdict:
        """Quarantine the data that would be lost. Raise ``PermanentError`` if there is no space for it."""
        context = self._context
        if marker.note is ReplicaMarkerKind.PRIMARY:
            await former_primary_wal_archiver.archive_pending_wal(context, primary)
        context.set_state(
            ReplicaState.STARTING,
            msg("postgresql.preserving_data", "quarantining any data that {node} lacks", node=peer.name),
        )
        preserve = partial(
            divergence_quarantine.preserve, context.quarantine_writer, self._store.record, primary, peer.name
        )
        verdict = await context.cluster.threads.run(
            lambda: preserve(is_new=self._is_data_unmanaged(marker), rewrites=rewrites)
        )
        if marker.note is ReplicaMarkerKind.PRIMARY:
            await report_wal_end(context, peer, primary, marker.line, verdict)
            await unlogged_table_transfer.quarantine_unless_received(context, peer)
        return verdict

    def _shares_history_with_primary(
        self, control: control_data.ControlData, marker: ReplicaMarker, peer: Peer, primary: UpstreamState
    ) -> bool:
        """Return whether this data shares a history with the primary.

        Raise ``PermanentError`` if it is unrelated and someone may still need it.
        """
        cluster = self._context.cluster
        if self._is_from_other_cluster(control, marker, peer, primary.system_id):
            return False
        return is_directory(cluster.data / "pg_wal") and not divergence_quarantine.has_timeline_conflict(
            cluster, control, marker, primary
        )

    def _refuse_to_stop_foreign_server(self, peer: Peer) -> None:
        """Raise ``PermanentError`` before hasys stops a running server whose data it would then refuse to replace."""
        cluster = self._context.cluster
        marker = control_data.read_marker(cluster)
        if (
            self._is_data_unmanaged(marker)
            and find_postmasters(cluster.data)
            and (control := control_data.read_control(cluster))
        ):
            self._is_from_other_cluster(control, marker, peer, self._store.record.known_system or control.system_id)

    def _is_from_other_cluster(
        self, control: control_data.ControlData, marker: ReplicaMarker, peer: Peer, system_id: str
    ) -> bool:
        """Return whether this data is not a replica of the cluster ``system_id``.

        Raise ``PermanentError`` if it has tables.
        """
        cluster = self._context.cluster
        if control.system_id == system_id and not (control.was_primary and self._is_data_unmanaged(marker)):
            return False
        if user_object := rewind_and_clone.describe_user_created_object(cluster):
            raise PermanentError(
                msg(
                    "postgresql.unrelated_data",
                    "{path} is not a replica of the cluster on {node} and contains {user_object}",
                    path=cluster.data,
                    node=peer.name,
                    user_object=user_object,
                )
            )
        return True

    def _is_data_unmanaged(self, marker: ReplicaMarker) -> bool:
        """Return whether hasys has never managed this data, or has since returned it to the distribution."""
        return marker.note is ReplicaMarkerKind.NONE and not path_exists(self._context.settings.persistent_file)

    def _clone_reason(self, control: control_data.ControlData | None, kind: ReplicaMarkerKind) -> str:
        if self._wal_removed:
            return rewind_and_clone.WAL_REMOVED_MESSAGE
        if kind in (ReplicaMarkerKind.COPYING, ReplicaMarkerKind.REWINDING):
            return msg("postgresql.clone_reason_interrupted", "an earlier base backup or pg_rewind was interrupted")
        if control is None:
            return msg("postgresql.clone_reason_no_data", "this node has no data of the cluster")
        return msg("postgresql.clone_reason_opened", "the data was opened outside hasys")

    async def _request_permission_to_modify(self, peer: Peer, primary: UpstreamState) -> bool:
        """Return whether the replica's files may be changed. If not, ask the primary to drop this standby.

        Files may be changed only when no commit waits for this replica and it is not allowed to take over.
        """
        context = self._context
        if can_modify_data(context.node, self._store.record, primary):
            return True
        context.set_state(
            ReplicaState.STARTING,
            msg(
                "postgresql.waiting_for_release",
                "waiting for {node} to release this replica as its synchronous standby",
                node=peer.name,
            ),
        )
        await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password, release=True)
        return False

    async def _rewind_or_clone(
        self, peer: Peer, primary: UpstreamState, method: RejoinMethod, marker: ReplicaMarker, clone_reason: str
    ) -> None:
        """Preserve diverged data, rewind or clone the replica, and start it. A failed rewind falls back to a clone."""
        context = self._context
        verdict = await self._quarantine_diverged_data(peer, primary, marker, rewrites=True)
        error = await rewind_and_clone.rewind(context, peer, primary) if method is RejoinMethod.REWIND else clone_reason
        new_marker = await context.cluster.threads.run(control_data.read_marker, context.cluster)
        if error and method is RejoinMethod.REWIND and new_marker.note is ReplicaMarkerKind.PRIMARY:
            latest = await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password)
            if latest.timeline != primary.timeline:
                return  # The primary went down, which is no reason to discard this data.
            if latest.is_full and await self._should_wait_for_connection(peer):
                return
        if error:
            error = await rewind_and_clone.clone(context, peer, primary, error)
        if error:
            context.set_state(
                ReplicaState.COPYING,
                msg("postgresql.base_backup_retry", t"{error}; restarting the base backup"),
            )
            await anyio.sleep(RECHECK_SECONDS)
            return
        await context.cluster.threads.run(control_data.record_rebuild_success, context.cluster, primary.timeline)
        if verdict.keep is PreservationScope.WAL and verdict.commits:
            context.record_event(
                "CommitsDropped",
                msg(
                    "postgresql.commits_dropped",
                    "discarded {count} unacknowledged commit{en_s}; the replica now follows {node}",
                    count=verdict.commits,
                    en_s="s" * (verdict.commits != 1),
                    node=peer.name,
                ),
            )
        self._wal_removed, self._rebuilt, self._clone_at = False, True, None
        await context.config_sharing.receive_from(peer, after_clone=True)
        await self._slots.stage_all(peer, primary)
        await self._start_standby_server(peer)

    async def _start_standby_server(self, peer: Peer) -> None:
        context = self._context
        context.set_state(ReplicaState.STARTING)
        context.report_incomplete_data(False)
        self._may_have_marker, self._recovery_activity = True, ("", 0.0)
        await context.cluster.threads.run(self._write_standby_config_files)
        await self._slots.install_staged()
        self._set_upstream(peer, recovery_target_timeline="latest")
        await context.server.start()
        self._streamed_at = anyio.current_time()

    def _write_standby_config_files(self) -> None:
        context = self._context
        context.settings.write_persistent()
        context.settings.write_access_rules(())
        context.settings.disable_autostart()
        control_data.remove_placeholder_history_files(context.cluster)
        control_data.write_standby_signal(context.cluster)

    def _set_upstream(self, peer: Peer | None, **settings: str) -> None:
        """Make the server stream from ``peer``, or from no node if it is None."""
        context = self._context
        host = "" if peer is None or peer.is_sealed else peer.host
        conninfo = host and context.settings.primary_conninfo(host, context.node, context.password)
        self._slot_settings = self._slots.settings() if peer else {}
        context.settings.write_standby_settings(primary_conninfo=conninfo, **self._slot_settings, **settings)
        context.server.reload()
        self._followed_peer = peer

    async def _check_standby_health(self, peer: Peer | None) -> None:
        """Check a running server once, update the status, and stop the server if it needs a restart or a rebuild."""
        context = self._context
        if peer != self._followed_peer:
            if await context.cluster.threads.run(unlogged_table_preservation.has_hidden_forks, context.cluster):
                # It was started for promotion and must not replay WAL like that.
                await context.server.stop(STOP_TIMEOUT_SECONDS)
                return
            self._set_upstream(peer)
            self._config_checked_at = -config_maintenance.CHECK_SECONDS  # An error may block the reload.
        elif peer is not None and self._slots.settings() != self._slot_settings:
            self._set_upstream(peer)
        if not await context.server.wait_until_ready(self._on_recovery_activity, RECHECK_SECONDS):
            await self._stop_if_recovery_is_stuck(peer)
            self._streamed_at = anyio.current_time()  # Nothing can stream yet.
            return
        floor = self._store.record.floor
        row = (await context.server.session.query(_STANDBY_STATUS_QUERY))[0]
        self._failed_queries = 0
        if not row["recovers"]:
            context.set_state(
                ReplicaState.STARTING,
                msg("postgresql.stopping_former_primary", "stopping the server because it was running as a primary"),
            )
            await context.server.stop(STOP_TIMEOUT_SECONDS)
            return
        if (
            row["paused"]
            and not self._paused
            and await context.cluster.threads.run(insufficient_limits, context.cluster)
        ):
            context.server.check_limits = True  # The primary raised its limits. Restart with the same.
            await context.server.stop(STOP_TIMEOUT_SECONDS)
            return
        self._paused = row["paused"]
        now, receiver = anyio.current_time(), row["receiver"] or 0
        if now >= self._config_checked_at + config_maintenance.CHECK_SECONDS:
            await context.server.reconnect_unprivileged_sessions()
            if await is_overridden(context.server, context.settings, "primary_conninfo"):
                await restore_managed_precedence(context.server, context.settings)
            self._config_error, self._config_checked_at = (
                await config_maintenance.bypass_config_errors(context.server, context.settings),
                now,
            )
            await refresh_standby_config(context)
        is_sync_standby = self._store.record.partner == context.node
        position = row["received"] or row["replayed"]
        if receiver not in (0, self._accepted_pid) and receiver == self._receiver_pid:
            if peer is None or await self._can_stream(peer, row["line"], row["replayed"], position):
                self._accepted_pid = receiver
            else:
                receiver = 0
        self._receiver_pid = row["receiver"] or 0
        is_streaming = receiver != 0 and receiver == self._accepted_pid
        if is_streaming:
            self._streamed_at, self._failed_starts, self._rebuilt = now, 0, False
            self._streamed_timeline = max(self._streamed_timeline, row["line"])
            boot_comparison.publish_history(context, None)
            self._publish_at = now + PUBLISH_SECONDS
            if position >= self._verified_from:
                boot_comparison.mark_verified(context)
                self._verified_from = math.inf
            await self._clear_marker()
            await self._compare_extensions_and_collations(peer)
        metrics = {
            "position": position,
            "timeline": row["line"] or row["settled"],
            "replay_backlog": max(0, row["received"] - row["replayed"]),
            "lag": max(0, row["there"] - position),
            "age": row["age"] if row["there"] > row["replayed"] else 0.0,
        }
        if is_sync_standby or is_streaming:
            message = (
                msg("postgresql.replay_paused", "WAL replay is paused; resume it with select pg_wal_replay_resume()")
                if self._paused
                else ""
            )
            message = (
                join_texts(
                    "; ", filter(None, (message or self._config_error or self._library_warning, self._slots.warning))
                )
                if is_streaming
                else msg("postgresql.primary_not_responding", "the primary is not responding")
            )
            context.set_state(ReplicaState.IN_SYNC if is_sync_standby else ReplicaState.FOLLOWING, message, **metrics)
        if peer is not None and is_sync_standby and is_streaming and max(position, row["replayed"]) < floor:
            # It had confirmed that position, so it was reverted. It must not take over until it has caught up.
            await remote_primary_queries.query_state(
                context.cluster, peer, context.node, context.password, release=True
            )
        elif peer is not None and self._is_running_replaced_binary(now):
            primary = await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password)
            if await self._request_permission_to_modify(peer, primary):
                await context.server.stop(STOP_TIMEOUT_SECONDS)
        elif not receiver and now > self._streamed_at + RECHECK_SECONDS and peer is not None:
            # A receiver that has just appeared is not diagnosed here; the next check accepts or rejects it.
            self._streamed_at = now
            await self._diagnose_not_streaming(
                peer, max(row["settled"], self._streamed_timeline), row["replayed"], position
            )

    async def _can_stream(self, peer: Peer, timeline: int, replayed: int, position: int) -> bool:
        """Return whether a connected WAL receiver will make progress.

        The status "streaming" does not prove that. PostgreSQL shows it before the primary has accepted the request, and
        a standby that has diverged streams the end of its old timeline again and again in the same process.
        """
        context = self._context
        try:
            primary = await remote_primary_queries.query_state(
                context.cluster, peer, context.node, context.password, position=position
            )
        except UpstreamUnavailable:
            return timeline >= self._store.record.line  # The primary may have no free connection.
        self._verified_from = primary.flush_lsn
        return is_ancestor(timeline, replayed, primary) and not is_wal_removed(position, primary)

    async def _compare_extensions_and_collations(self, peer: Peer | None) -> None:
        """Compare extensions and collations with the primary once per stream.

        An update of either side ends the stream.
        """
        if peer is None or self._compared_stream == (peer, self._receiver_pid):
            return
        self._compared_stream, context = (peer, self._receiver_pid), self._context
        with suppress(UpstreamUnavailable):
            local = await context.server.session.query_value(remote_primary_queries.LIBRARIES_QUERY)
            self._library_warning = await remote_primary_queries.compare_extensions_and_collations(
                context.cluster, peer, context.password, local
            )

    async def _stop_if_recovery_is_stuck(self, peer: Peer | None) -> None:
        """Stop a server that is not readable yet if it has diverged, or waits for WAL that the primary has removed."""
        context = self._context
        control = await context.cluster.threads.run(control_data.read_control, context.cluster)
        if peer is None or control is None:
            return
        primary = await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password)
        self._slots.observe_primary(primary)
        if needed := self._awaited_wal_segment_start(primary.segment_size):
            primary = await remote_primary_queries.query_state(
                context.cluster, peer, context.node, context.password, position=needed
            )
        self._wal_removed = is_wal_removed(needed, primary)
        is_stuck = self._wal_removed or not is_ancestor(
            control.min_recovery_timeline or control.timeline, control.min_recovery_lsn, primary
        )
        if is_stuck and await self._request_permission_to_modify(peer, primary):
            self._rebuilt = False
            await context.server.stop(STOP_TIMEOUT_SECONDS)

    def _on_recovery_activity(self, activity: str) -> None:
        if activity != self._recovery_activity[0]:
            self._recovery_activity = activity, anyio.current_time()
        self._context.set_state(ReplicaState.STARTING, msg("postgresql.in_recovery", t"in recovery: {activity}"))

    def _awaited_wal_segment_start(self, segment_size: int) -> int:
        """Return the start of the WAL segment for which the recovery has been waiting for a while, or 0."""
        activity, since = self._recovery_activity
        match = _WAITING_FOR_SEGMENT.search(activity)
        if match is None or anyio.current_time() < since + MISSING_WAL_SECONDS:
            return 0
        return (int(match[1], 16) << 32) + int(match[2], 16) * segment_size

    async def _diagnose_not_streaming(self, peer: Peer, timeline: int, replayed: int, position: int) -> None:
        """Find out why the standby does not stream, and stop it if it has diverged or its WAL is gone."""
        context = self._context
        try:
            primary = await remote_primary_queries.query_state(
                context.cluster, peer, context.node, context.password, position=position
            )
        except UpstreamUnavailable:
            if self._store.record.partner == context.node:
                return  # The synchronous standby may be needed for a failover.
            raise
        self._slots.observe_primary(primary)
        self._wal_removed = is_wal_removed(position, primary)
        # After a restore onto new servers, the positions of the empty database may happen to fit the restored history.
        control = await context.cluster.threads.run(control_data.read_control, context.cluster)
        is_other_cluster = control is not None and control.system_id != primary.system_id
        if is_other_cluster or self._wal_removed or not is_ancestor(timeline, replayed, primary):
            if await self._request_permission_to_modify(peer, primary):
                self._rebuilt = False
                await context.server.stop(STOP_TIMEOUT_SECONDS)
            return
        await restore_managed_precedence(
            context.server, context.settings
        )  # Another tool may have rewritten the user's file.
        if self._store.record.partner != context.node:
            error = await context.server.last_error()
            message = msg("postgresql.not_streaming_yet", "not yet streaming from {node}", node=peer.name) + (
                ": " + error if error else ""
            )
            # Ignore changing PIDs and positions.
            if _DIGITS.sub("", message) != _DIGITS.sub("", context.status.message):
                context.set_state(ReplicaState.STARTING, message)

    def _is_running_replaced_binary(self, now: float) -> bool:
        """Return whether the executable was replaced so long ago that the package update must be complete."""
        if not self._context.server.is_executable_replaced():
            self._outdated_since = None
            return False
        self._outdated_since = now if self._outdated_since is None else self._outdated_since
        return now > self._outdated_since + PACKAGE_UPDATE_SECONDS

    async def _clear_marker(self) -> None:
        """Remove the marker file, which is obsolete once the standby streams."""
        cluster = self._context.cluster
        if self._may_have_marker and (await cluster.threads.run(control_data.read_marker, cluster)) != ReplicaMarker():
            await cluster.threads.run(control_data.set_marker, cluster, ReplicaMarkerKind.NONE)
        self._may_have_marker = False
