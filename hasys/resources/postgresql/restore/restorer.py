"""Restore a backup into the group: recover it beside the database, and install it when the group next starts here.

The store's acceptance of the ``Replace`` change is the point of no return. Before it, every replica still has the
previous data, and the group can run on any of them. After it, only this node may serve, and it completes the
installation before it does anything else with the data directory.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

import anyio
from anyio.abc import TaskGroup

from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import DatabaseStamp
from hasys.model.database_replica_record import Replace, ReplicaRecord
from hasys.model.errors import HasysError, Refused
from hasys.model.postgresql_restore import COPY_TIMELINE_JUMP, RecoveryResult, RecoveryTarget, became_incomplete_error
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql.control_data import read_control, record_put_back
from hasys.resources.postgresql.interfaces import ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore import installation
from hasys.resources.postgresql.restore.quarantine_recovery import QuarantineRecovery, check_entry, read_last_change
from hasys.resources.postgresql.restore.recovery import CurrentHistory, Recovery, recovery_paths
from hasys.resources.postgresql.restore.recovery_server import ReplayState
from hasys.resources.postgresql.restore.staging_area import RestoreJournal, RestorePhase, StagingArea
from hasys.resources.postgresql.restore.stamp import read_stamp, read_wal_timeline, write_stamp
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STOP_TIMEOUT_SECONDS = 60.0
"""The timeout for stopping a standby whose data is replaced."""
PROGRESS_SECONDS = 5.0
"""The minimum interval between two reports of the replay's progress."""
CHECK_SECONDS = 5.0
"""The interval between checks whether a committed restore has become void."""
_PART = "restore"


@dataclass(slots=True)
class _Job:
    """A step of a restore that continues when the request that started it times out."""

    key: object
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)
    ended: anyio.Event = field(default_factory=anyio.Event)
    outcome: RecoveryResult | HasysError | None = None


@dataclass(slots=True)
class _Prepared:
    """A finished recovery. It is discarded when the agent restarts."""

    target: RecoveryTarget
    recovery: Recovery
    result: RecoveryResult
    epoch: int


class Restorer:
    """The restores of one replica. Its methods raise ``HasysError``."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._area = StagingArea(context.cluster, "restore")
        self._threads = DiskThreadPool()  # A long call must not delay the role of the replica.
        self._lock = anyio.Lock()
        """Held by whatever changes the staging area before the restore is irreversible."""
        self._job: _Job | None = None
        self._prepared: _Prepared | None = None
        self._committed_epoch: int | None = None
        self._reported = ("", 0.0)
        """The state in the last report, and the time of that report."""

    # ------------------------------------------------------------ requests
    async def run_job(
        self, tasks: TaskGroup, key: object, step: Callable[[], Awaitable[RecoveryResult]]
    ) -> RecoveryResult:
        """Run ``step`` in ``tasks`` and return its result. A call with the ``key`` of a running step waits for it."""
        if self._job is not None and self._job.key != key and not self._job.ended.is_set():
            raise Refused(
                msg(
                    "postgresql_restore.busy",
                    "another restore is running; wait for it, or cancel it with 'hasys postgresql restore {group} "
                    "--cancel'",
                    group=self._context.quarantine_writer.group,
                )
            )
        if self._job is None or self._job.key != key:
            self._job = _Job(key)
            tasks.start_soon(self._run_step, self._job, step)
        job = self._job
        await job.ended.wait()
        self._job = None if self._job is job else self._job
        if isinstance(job.outcome, RecoveryResult):
            return job.outcome
        raise job.outcome or Refused(msg("postgresql_restore.cancelled", "the restore was cancelled"))

    async def _run_step(self, job: _Job, step: Callable[[], Awaitable[RecoveryResult]]) -> None:
        try:
            with job.scope:
                job.outcome = await step()
        except HasysError as e:
            job.outcome = e
        except OSError as e:
            job.outcome = Refused(concat(self._area.root, ": ", e))
        except Exception as e:  # Do not affect the groups on this node.
            log.exception("unexpected error in a restore")
            error = msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            job.outcome = Refused(error)
        finally:
            job.ended.set()

    async def prepare(self, target: RecoveryTarget, record: ReplicaRecord) -> RecoveryResult:
        """Recover to ``target`` in the staging area, while the database keeps running.

        A repeated call for the end of the WAL replays what the database has written since.
        """
        if target.time and not target.entry and datetime.fromisoformat(target.time) > datetime.now(UTC):
            raise Refused(msg("postgresql_restore.future", "{target} is in the future", target=target.time))
        async with self._lock:
            journal = await self._read_reversible_journal()
            if journal is not None and (journal.target, journal.epoch) == (target, record.epoch):
                return journal.result
            prepared = self._prepared
            if prepared is None or (prepared.target, prepared.epoch) != (target, record.epoch):
                await self._discard()
                kind = QuarantineRecovery if target.entry else Recovery
                recovery = kind(self._context, self._area, self._threads, self._report_progress)
            elif target.is_latest:
                recovery = prepared.recovery
            else:
                return prepared.result
            result = await self._recover(recovery, target, record)
            self._prepared = _Prepared(target, recovery, result, record.epoch)
            self._report(pb.PostgreSQLRestore(state="Prepared", backup=result.backup))
            return result

    async def commit(self, target: RecoveryTarget, record: ReplicaRecord) -> RecoveryResult:
        """Have the next start of the group on this node install the prepared data. The group must be stopped."""
        async with self._lock:
            journal, prepared = await self._read_reversible_journal(), self._prepared
            if journal is not None and (journal.target, journal.epoch) == (target, record.epoch):
                return journal.result
            if prepared is None or prepared.target != target:
                raise Refused(
                    msg("postgresql_restore.not_prepared", "the recovered data was discarded; repeat the restore")
                )
            if prepared.result.is_copy and not self._context.get_spec().backup.read_only:
                raise Refused(
                    msg(
                        "postgresql_restore.needs_read_only",
                        "the restored database would write to the stanza of another group; set spec.backup.readOnly, "
                        "or repeat the restore with the hasys command of a node",
                    )
                )
            # The database has accepted further commits since the preparation.
            result = await self._recover(prepared.recovery, target, record) if target.is_latest else prepared.result
            if prepared.result.is_complete and not result.is_complete:  # The command may not be alive to withdraw it.
                await self._discard()
                raise became_incomplete_error(self._context.node)
            result = replace(result, archive_error=await prepared.recovery.archive_local_files())
            await self._threads.run(prepared.recovery.restore_auto_conf)
            if target.entry:
                staged = replace(self._context.cluster, data=self._area.data)
                await self._threads.run(record_put_back, staged, max(record.number, result.highest_timeline))
            journal = RestoreJournal(RestorePhase.COMMITTED, target, result, record.epoch)
            await self._threads.run(self._area.write_journal, journal)
            self._prepared, self._committed_epoch = None, record.epoch
            self._report(pb.PostgreSQLRestore(state=RestorePhase.COMMITTED, backup=result.backup))
            return result

    async def inspect_entry(self, entry_id: str, record: ReplicaRecord) -> float:
        """Return the time of the last commit in a quarantine entry that can replace the database."""
        writer, current = self._context.quarantine_writer, CurrentHistory(record.system, record.line)
        try:
            entry = await self._threads.run(check_entry, writer, entry_id, current)
            return await self._threads.run(read_last_change, writer.cluster, entry)
        except OSError as e:
            raise Refused(str(e)) from None

    async def read_committed_target(self, record: ReplicaRecord) -> RecoveryTarget | None:
        """Return the target of the restore that the next start on this node will install, if there is one."""
        journal = await self._threads.run(self._area.read_journal)
        return journal.target if journal and (journal.is_irreversible or journal.epoch == record.epoch) else None

    async def stamp(self, stamp: DatabaseStamp) -> None:
        """Add a stamp to the committed data. Raises ``OSError``."""
        await self._threads.run(write_stamp, self._area.data, stamp, self._context.cluster.user)

    async def read_stamp(self) -> tuple[DatabaseStamp, int]:
        """Return the stamp of the replica, and the timeline that it has reached. Raises ``OSError``."""
        cluster = self._context.cluster
        return await cluster.threads.run(lambda: (read_stamp(cluster.data), read_wal_timeline(cluster)))

    async def cancel(self) -> None:
        """Stop a running recovery and delete the staged data."""
        if self._job is not None:
            self._job.scope.cancel()
        async with self._lock:
            await self._read_reversible_journal()
            await self._discard()
            self._job = None

    async def unmanage(self) -> None:
        """Complete an installation that has begun, and discard any other restore."""
        await self.finish_installation()
        await self.cancel()

    async def _recover(self, recovery: Recovery, target: RecoveryTarget, record: ReplicaRecord) -> RecoveryResult:
        try:
            acknowledged = await self._find_acknowledged_position(record)
            current = CurrentHistory(record.system, record.line, replaces_database=True, acknowledged=acknowledged)
            spec = self._context.get_spec().backup
            is_read_only = not target.entry and (
                spec.read_only or await self._threads.run(self._context.stanza_ownership.is_withheld, spec)
            )
            if is_read_only:  # This node's WAL does not continue the archive.
                current = CurrentHistory()
            result = await recovery.run(target, current)
            await self._threads.run(self._context.stanza_ownership.forget_machines, self._area.data)
            if is_read_only or (not target.entry and await self._is_from_other_group(result, record)):
                result = replace(result, is_copy=True, highest_timeline=result.highest_timeline + COPY_TIMELINE_JUMP)
            await self._threads.run(installation.check_can_install, self._context.quarantine_writer, self._area)
        except Exception:
            await self._discard()
            raise
        return result

    async def _is_from_other_group(self, result: RecoveryResult, record: ReplicaRecord) -> bool:
        if record.is_undecided:  # The record comes from a backup of the cluster, which may be on new servers too.
            control = await self._threads.run(read_control, self._context.cluster)
            return control is None or control.system_id != result.system_id
        return result.system_id != record.system and not self._context.backups.known_systems()

    async def _find_acknowledged_position(self, record: ReplicaRecord) -> int | None:
        """Return a position that this node's WAL reaches unless it is damaged, or None if the node may lack commits."""
        if self._context.node not in (record.primary, record.partner):
            return None
        # A replay takes a damaged record for the end of the WAL. After a clean stop, the checkpoint is the real end.
        control = await self._threads.run(read_control, self._context.cluster)
        return max(record.floor, control.checkpoint if control and control.system_id == record.system else 0)

    async def _read_reversible_journal(self) -> RestoreJournal | None:
        journal = await self._threads.run(self._area.read_journal)
        if journal is not None and journal.is_irreversible:
            raise Refused(
                msg(
                    "postgresql_restore.installing",
                    "backup {label} is already being installed; 'hasys status' shows the progress",
                    label=journal.result.backup,
                )
            )
        return journal

    async def _discard(self) -> None:
        self._prepared, self._committed_epoch = None, None
        await recovery_paths(self._context, self._area).cgroup.destroy()
        await self._threads.run(self._area.remove)
        self._report(None)

    # ------------------------------------------------------------ calls of the roles
    async def install_if_committed(
        self, store: ReplicaRecordStore, wait_for_permit: Callable[[], Awaitable[None]]
    ) -> None:
        """Install a committed restore. Call this before the replica is promoted."""
        context = self._context
        journal = await context.cluster.threads.run(self._area.read_journal)
        if journal is not None and not journal.is_irreversible and journal.epoch == store.record.epoch:
            async with self._lock:
                if journal == await context.cluster.threads.run(self._area.read_journal):  # It was not cancelled.
                    await wait_for_permit()
                    await update_record_with_retry(
                        store, Replace(journal.result.system_id, journal.result.highest_timeline)
                    )
                    await context.cluster.threads.run(self._make_irreversible, journal)
        if journal is not None:
            await self.finish_installation()

    def _make_irreversible(self, journal: RestoreJournal) -> None:
        known = tuple(entry.id for entry in self._context.quarantine_writer.quarantine.entries() if entry.complete)
        self._area.write_journal(replace(journal, phase=RestorePhase.QUARANTINING, known_entries=known))

    async def finish_installation(self) -> None:
        """Complete an installation that has begun. Call this before any other use of the data directory."""
        context = self._context
        journal = await context.cluster.threads.run(self._area.read_journal)
        if journal is None or not journal.is_irreversible:
            return
        result = journal.result
        context.set_state(
            ReplicaState.STARTING,
            msg("postgresql_restore.state_installing", "installing the restored backup {label}", label=result.backup),
        )
        await context.server.stop(STOP_TIMEOUT_SECONDS)
        await context.server.ensure_stopped()
        context.staged_slots.files = {}  # Their consumers have changes that the restore undoes.
        try:
            await context.cluster.threads.run(installation.install, context.quarantine_writer, self._area)
        except OSError as e:
            raise TemporaryError(concat(context.cluster.data, ": ", e)) from None
        self._committed_epoch = None
        self._report(None)
        cause = msg(
            "postgresql_restore.event_restored",
            "backup {label}, recovered to {target} (timeline {timeline}, LSN {lsn})",
            label=result.backup,
            target=journal.target.describe(),
            timeline=result.timeline,
            lsn=result.lsn,
        )
        if entry := journal.target.entry:
            cause = msg(
                "quarantine_restore.event", "quarantine entry {id}, of {time}", id=entry, time=journal.target.time
            )
        context.record_event("DatabaseRestored", cause)

    async def discard_unused_data(self, store: ReplicaRecordStore) -> None:
        """Until cancelled, delete staged data that an earlier agent left, or whose restore has become void."""
        await self._discard_if_unused(store.record)
        while True:
            await anyio.sleep(CHECK_SECONDS)
            if self._committed_epoch not in (None, store.record.epoch):
                await self._discard_if_unused(store.record)

    async def _discard_if_unused(self, record: ReplicaRecord) -> None:
        async with self._lock:
            journal = await self._threads.run(self._area.read_journal)
            if journal is None:
                if self._prepared is None:
                    await self._discard()
            elif journal.is_irreversible or record.epoch <= journal.epoch:  # The record may be older than the journal.
                self._committed_epoch = journal.epoch
                self._report(pb.PostgreSQLRestore(state=RestorePhase.COMMITTED, backup=journal.result.backup))
            else:
                await self._discard()
                cause = msg(
                    "postgresql_restore.event_abandoned",
                    "the group was started on {node} with the previous data",
                    node=record.primary,
                )
                self._context.record_event("RestoreAbandoned", cause)

    # ------------------------------------------------------------ reporting
    def _report_progress(self, backup: str, replay: ReplayState | None) -> None:
        status = pb.PostgreSQLRestore(state="Restoring" if replay is None else "Replaying", backup=backup)
        if replay is not None and replay.last_commit is not None:
            status.replayed.FromSeconds(int(replay.last_commit.timestamp()))
        state, reported_at = self._reported
        if status.state != state or anyio.current_time() >= reported_at + PROGRESS_SECONDS:
            self._report(status)

    def _report(self, status: pb.PostgreSQLRestore | None) -> None:
        self._reported = status.state if status else "", anyio.current_time()
        self._context.details.set(_PART, pb.PostgreSQLReplica(restore=status))
