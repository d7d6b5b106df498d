"""Decide when this node backs up a group and maintains its repository, and raise the alerts.

The snapshots in the repository are the only state that the schedule needs. It therefore continues after a restart and
on another node, and if two nodes act at once, the result is merely one snapshot too many.
"""

import logging
import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

import anyio

from hasys.api.schema.group_backups import current_status, grace_seconds, owner_of
from hasys.api.schema.prose_fields import get_prose
from hasys.features.backups.agent.backups.interfaces import BackupHost, BackupRequest, Duty
from hasys.features.backups.restic.errors import RepositoryError, RepositoryFull, RepositoryLocked
from hasys.features.backups.restic.retention import CLOCK_TOLERANCE_SECONDS, find_expired
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.snapshots import SCHEDULED, UNDO, Snapshot, find_mass_change, format_time
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
SETTLE_SECONDS = 30.0
"""How long a node has had its duty before it acts. An election or a failover must not cause the load of a backup."""
FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS = 60.0, 1800.0
MAINTENANCE_SECONDS, FIRST_MAINTENANCE_SECONDS = 86_400, 1800
LOCKED_RETRY_SECONDS, FAILED_RETRY_SECONDS = 420.0, 6 * 3600.0
FIRST_BACKUP_SECONDS = 86_400
"""How long the first backup, which uploads everything, may take before it counts as hung."""
CHECK_PARTS = 30
"""Each daily check reads one part of the data."""
LISTED_BACKUPS, LISTED_MASS_CHANGES = 24, 4
MAX_EXPIRED = 10_000
"""The number of IDs that certainly fit on a command line."""


class GroupSchedule:
    """The backups of one group in one repository, as far as this node takes them."""

    def __init__(self, host: BackupHost, wall_clock: Callable[[], float] = time.time) -> None:
        self._host, self._wall_clock = host, wall_clock
        self._status = pb.GroupBackupStatus()
        """What this node knows: the stored status, with its own later results."""
        self._stored: pb.GroupBackupStatus | None = None
        self._is_unreported = False
        self._work_lock, self._report_lock = anyio.Lock(), anyio.Lock()
        self._scheduled_work = anyio.CancelScope()
        self._own: list[Snapshot] | None = None
        """The group's own snapshots at the last listing, unless another node has reported since."""
        self._known_ids: set[str] = set()
        self._duty, self._keep = Duty.NONE, host.group.spec.backup.keep.seconds
        self._failures, self._has_alerted, self._alerted_mass_change = 0, False, ""
        self._limit_factor = 1
        """Grows with each abandoned backup, so that one that is merely slow is completed in the end."""
        # These are on the monotonic clock.
        self._duty_since = self._watched_since = self._last_backup_at = anyio.current_time()
        self._retry_at = self._maintain_at = -math.inf
        self._locked_since = self._working_since = self._stored_running_since = math.inf

    async def run(self) -> None:
        """Follow the schedule until cancelled. The alerts do not depend on work that may hang."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._work)
            while True:
                self._follow_cluster()
                self._check_lateness()
                await self._report()
                await anyio.sleep(POLL_SECONDS)

    async def back_up(self, request: BackupRequest) -> Snapshot:
        """Take a backup after the work in progress. Raises ``HasysError``."""
        if request.reason == UNDO:  # A restore must not wait for hours of other work.
            self._scheduled_work.cancel()
        snapshot = await self._back_up(request)
        assert snapshot is not None
        return snapshot

    async def maintain(self) -> None:
        """Check the repository, and then delete the expired snapshots. Raises ``HasysError``."""
        async with self._work_lock:
            self._follow_cluster()
            self._keep = self._host.group.spec.backup.keep.seconds
            try:
                await self._host.repository.check(
                    int(self._wall_clock() // MAINTENANCE_SECONDS) % CHECK_PARTS + 1, CHECK_PARTS
                )
                await self._expire(repack=True)
            except Exception as e:
                raise self._record_maintenance_failure(_as_hasys_error(e)) from None
            if self._status.warning:
                self._host.record_event("BackupMaintenancePassed", "")
            self._locked_since = math.inf
            self._status.checked.FromSeconds(int(self._wall_clock()))
            self._update(warning="")

    # ------------------------------------------------------------ deciding
    async def _work(self) -> None:
        may_lack_backups = not self._host.has_store()  # This node may have taken some alone before a reboot.
        while True:
            await anyio.sleep(POLL_SECONDS)
            self._scheduled_work, self._working_since = anyio.CancelScope(), anyio.current_time()
            with self._scheduled_work, suppress(HasysError):  # The status and the events have the error.
                if may_lack_backups and self._duty is not Duty.NONE and self._may_work():
                    may_lack_backups = False
                    await self._refresh()
                if self._may_work() and self._is_backup_wanted():
                    await self._back_up(BackupRequest())
                if self._may_work() and self._is_maintenance_due():
                    await self.maintain()

    def _follow_cluster(self) -> None:
        stored, now = current_status(self._host.group), anyio.current_time()
        if self._stored is None or (stored != self._stored and stored.node != self._host.node):
            is_running = self._stored is not None and self._status.running
            if is_running and self._is_hung(self._working_since) and stored.backups[-1:] != self._status.backups[-1:]:
                self._scheduled_work.cancel()  # Another node has taken the backup. The next attempt here may succeed.
                self._limit_factor *= 2
            self._status.CopyFrom(stored)
            self._status.running, self._own = is_running, None
            self._is_unreported |= is_running and not stored.running  # The other node's report has erased the flag.
            self._note_backups([info.id for info in stored.backups])
        self._stored = stored
        self._stored_running_since = min(self._stored_running_since, now) if stored.running else math.inf
        if (duty := self._host.find_duty()) is not self._duty:
            self._duty, self._duty_since = duty, now
        if duty is Duty.NONE or not self._every:
            self._watched_since = now
        has_wrong_flag = stored.running and not self._status.running and stored.node == self._host.node
        has_wrong_time = abs(stored.next_due.seconds - self._next_due()) > CLOCK_TOLERANCE_SECONDS
        if has_wrong_flag or (duty is Duty.FIRST and has_wrong_time and not stored.running):
            self._is_unreported = True

    def _note_backups(self, ids: Sequence[str]) -> None:
        if not self._known_ids.issuperset(ids[1:] or ids):  # The first changes whenever one expires.
            self._last_backup_at = anyio.current_time()
        self._known_ids = set(ids)

    @property
    def _every(self) -> int:
        return self._host.group.spec.backup.every.seconds

    def _seconds_late(self) -> float:
        """Return the time since a backup became due. The monotonic clock covers a wall clock that was set back."""
        now, waited = self._wall_clock(), anyio.current_time() - self._last_backup_at
        times = [info.time.seconds for info in self._status.backups if info.reason != UNDO and not info.inherited]
        if self._own is not None:
            times = [int(item.time) for item in self._own if item.reason != UNDO]
        last = max((item for item in times if item <= now + CLOCK_TOLERANCE_SECONDS), default=None)
        restore = self._host.group.status.restore
        if restore.phase == "Restored" and last is not None and last < restore.updated.seconds <= now:
            last = min(last, restore.updated.seconds - self._every)  # The newest backup may have the damaged data.
        return waited if last is None else max(now - last, waited) - self._every

    def _next_due(self) -> int:
        return round(self._wall_clock() - self._seconds_late()) if self._every else 0

    def _may_work(self) -> bool:
        has_settled = anyio.current_time() - self._duty_since >= min(SETTLE_SECONDS, self._every / 2 or math.inf)
        return (
            has_settled
            and not self._work_lock.locked()
            and self._duty is self._host.find_duty()
            and not self._host.find_obstacle()
        )

    def _is_hung(self, since: float) -> bool:
        """Return whether a backup has run for so long that a second one is worth the load on the Active."""
        limit = 2 * grace_seconds(self._host.group.spec.backup) if self._status.backups else FIRST_BACKUP_SECONDS
        return anyio.current_time() - since > limit * self._limit_factor

    def _is_backup_wanted(self) -> bool:
        if not self._every or self._seconds_late() < 0 or anyio.current_time() < self._retry_at:
            return False
        if self._duty is Duty.FALLBACK and self._stored is not None:
            if self._stored.running:
                return self._is_hung(max(self._stored_running_since, self._last_backup_at))
            late = min(self._seconds_late(), anyio.current_time() - max(self._watched_since, self._last_backup_at))
            return bool(self._stored.failure) or late > grace_seconds(self._host.group.spec.backup) / 2
        return self._duty is Duty.FIRST

    def _is_maintenance_due(self) -> bool:
        status, now = self._status, self._wall_clock()
        is_responsible = self._duty is not Duty.NONE and status.backups and status.backups[-1].node == self._host.node
        if not self._every or not (self._duty is Duty.FIRST or is_responsible) or not status.backups:
            return False
        if self._host.group.spec.backup.keep.seconds < self._keep:
            return True
        if self._failures or anyio.current_time() < self._maintain_at:
            return False
        if status.HasField("checked"):
            return bool(status.warning) or abs(now - status.checked.seconds) >= MAINTENANCE_SECONDS
        return abs(now - status.backups[0].time.seconds) >= FIRST_MAINTENANCE_SECONDS

    def _check_lateness(self) -> None:
        late, now = self._seconds_late(), anyio.current_time()
        if late < 0:
            self._watched_since = now  # A jump of the clock makes a backup due, but not late.
        late = min(late, now - self._watched_since)
        margin = SETTLE_SECONDS if self._duty is Duty.FALLBACK else 0.0  # One alert is enough.
        if late > grace_seconds(self._host.group.spec.backup) + margin and not self._status.overdue:
            backups = self._status.backups
            cause = (
                msg("group_backup.latest", "the latest one is from {time}", time=format_time(backups[-1].time.seconds))
                if backups
                else msg("group_backup.none", "the repository has no backup of this group")
            )
            self._host.record_event(
                "GroupBackupOverdue", join_texts("; ", filter(None, (cause, self._host.find_obstacle())))
            )
            self._status.overdue = self._is_unreported = True

    # ------------------------------------------------------------ working
    async def _back_up(self, request: BackupRequest) -> Snapshot | None:
        """Return None if a scheduled backup turns out not to be due."""
        async with self._work_lock:
            self._follow_cluster()
            try:
                snapshots = await self._list()
                if request.reason == SCHEDULED and self._seconds_late() < 0:
                    return None
                self._status.running = self._is_unreported = True
                snapshot, warnings = await self._host.take_snapshot(
                    request, self._select_own(snapshots), self._alert_mass_change
                )
                self._record_success(snapshot, snapshots, warnings)
            except Exception as e:
                self._record_failure(error := _as_hasys_error(e))
                if isinstance(error, RepositoryFull):
                    with suppress(HasysError):
                        await self._expire(repack=False)
                raise error from None
            finally:
                self._status.running = False
                self._is_unreported = True
                with anyio.move_on_after(POLL_SECONDS):  # A command shows the status next.
                    await self._report()
            return snapshot

    async def _list(self) -> list[Snapshot]:
        expected = self._list_expected()
        snapshots = await self._host.repository.snapshots(self._host.group.metadata.name)
        if missing := expected - {item.id for item in snapshots}:
            self._host.record_event("BackupsMissing", ", ".join(sorted(name[:8] for name in missing)))
        self._show(snapshots)
        return snapshots

    async def _refresh(self) -> None:
        async with self._work_lock:
            try:
                await self._list()
            except Exception as e:  # The next backup reports it.
                raise _as_hasys_error(e) from None

    def _list_expected(self) -> set[str]:
        """Return known snapshots that cannot have expired. An append-only repository has its own rules for that."""
        spec, now = self._host.group.spec.backup, self._wall_clock()
        recent = [
            i.id for i in self._status.backups if not i.inherited and 0 <= now - i.time.seconds < spec.keep.seconds
        ]
        return set(recent[-1:] if spec.append_only else recent)

    def _select_own(self, snapshots: Sequence[Snapshot]) -> list[Snapshot]:
        owner = owner_of(self._host.group)
        return [item for item in snapshots if item.owner == owner]

    async def _expire(self, *, repack: bool) -> None:
        snapshots = await self._list()
        group = self._host.group
        spec = group.spec.backup
        if not spec.append_only and not self._host.find_obstacle():
            expired = find_expired(
                snapshots, owner_of(group), self._wall_clock(), every=spec.every.seconds, keep=spec.keep.seconds,
                pinned=self._host.list_pinned(),
            )  # fmt: skip
            ids = {item.id for item in expired[:MAX_EXPIRED]}
            await self._host.repository.forget(sorted(ids), repack=repack)
            if not ids and not repack:
                await self._host.repository.prune()
            self._show([item for item in snapshots if item.id not in ids])

    # ------------------------------------------------------------ reporting
    def _alert_mass_change(self, previous: Snapshot, paths: str) -> None:
        if self._alerted_mass_change != previous.id:  # Each retry of a failed upload finds the same change.
            self._alerted_mass_change = previous.id
            cause = msg(
                "group_backup.mass_change",
                "{paths}; the last backup before the change is {id} from {time}",
                paths=paths,
                id=previous.short_id,
                time=format_time(previous.time),
            )
            self._host.record_event("MassChangeDetected", cause)

    def _record_success(self, snapshot: Snapshot, earlier: Sequence[Snapshot], warnings: Sequence[str]) -> None:
        status = self._status
        if status.failure or status.overdue or not snapshot.previous:
            self._host.record_event("GroupBackupCompleted", snapshot.short_id)
        if self._duty is Duty.FALLBACK and status.failure and not self._failures:
            cause = get_prose(status, "failure")
            warnings = [
                msg(
                    "group_backup.standby_failed", t"the Active took the backup because the Standby could not: {cause}"
                ),
                *warnings,
            ]
        self._failures, self._has_alerted, self._retry_at, status.overdue = 0, False, -math.inf, False
        self._show(sorted([*earlier, snapshot], key=lambda item: item.time))
        self._last_backup_at = anyio.current_time()
        self._update(failure="", notes=join_texts("; ", warnings))

    def _record_failure(self, error: HasysError) -> None:
        log.warning("%s: the backup has failed: %s", self._host.group.metadata.name, error)
        delay = min(FIRST_RETRY_SECONDS * 2 ** min(self._failures, 10), MAX_RETRY_SECONDS, self._every)
        self._failures, self._retry_at = self._failures + 1, anyio.current_time() + delay
        if self._failures == 1 and not isinstance(error, RepositoryError):
            return  # Every switchover interrupts a clone.
        is_known = self._duty is Duty.FALLBACK and self._status.failure == str(error)
        if not self._has_alerted and not is_known:
            self._host.record_event("GroupBackupFailed", str(error))
        self._has_alerted = True
        self._update(failure=str(error))

    def _record_maintenance_failure(self, error: HasysError) -> HasysError:
        now, is_locked = anyio.current_time(), isinstance(error, RepositoryLocked)
        self._maintain_at = now + (LOCKED_RETRY_SECONDS if is_locked else FAILED_RETRY_SECONDS)
        self._locked_since = min(self._locked_since, now) if is_locked else math.inf
        if not is_locked or now - self._locked_since > MAINTENANCE_SECONDS:  # Another group may be taking a backup.
            if not self._status.warning:
                self._host.record_event("BackupMaintenanceFailed", str(error))
            self._update(warning=str(error))
        return error

    def _show(self, snapshots: Sequence[Snapshot]) -> None:
        self._own = self._select_own(snapshots)
        shown = {item.id for item in (*snapshots[:1], *snapshots[-LISTED_BACKUPS:])}
        # With the start of a long change, the status gives the same verdict as the repository.
        restored = self._host.group.status.restore.undo_time.seconds
        changes = [item for item in snapshots if item.mass_changes][-LISTED_MASS_CHANGES:]
        for item in (*find_mass_change(self._own, restored).found_in[:1], *changes):
            shown |= {item.id, item.last_intact}
        del self._status.backups[:]
        owner = owner_of(self._host.group)
        self._status.backups.extend(_describe(item, owner) for item in snapshots if item.id in shown)
        self._status.backup_count, self._is_unreported = len(snapshots), True
        self._known_ids = shown

    def _update(self, **texts: str) -> None:
        set_reported_prose(self._status, **texts)
        self._is_unreported = True

    async def _report(self) -> None:
        async with self._report_lock:
            if not self._is_unreported:
                return
            status = pb.GroupBackupStatus()
            status.CopyFrom(self._status)
            status.repository = self._host.repository.location
            status.ClearField("next_due")
            if due := self._next_due():
                status.next_due.FromSeconds(due)
            self._is_unreported, has_failed = False, True
            try:
                with suppress(HasysError):  # There is no leader.
                    await self._host.report(status)
                    has_failed = False
            finally:
                self._is_unreported |= has_failed


def _as_hasys_error(error: Exception) -> HasysError:
    """Whatever a repository returns, it must not crash the agent."""
    if isinstance(error, HasysError):
        return error
    if isinstance(error, OSError):
        return Refused(str(error))
    log.error("unexpected error in a backup", exc_info=error)
    return Refused(
        msg("agent.internal_error", "internal error: {type}: {output}", type=type(error).__name__, output=error)
    )


def _describe(snapshot: Snapshot, owner: str) -> pb.GroupBackupInfo:
    info = pb.GroupBackupInfo(
        id=snapshot.id,
        node=snapshot.node[:63],
        files=snapshot.files,
        size_bytes=snapshot.size_bytes,
        changed_share=snapshot.changed_share,
        mass_change=bool(snapshot.mass_changes),
        reason=snapshot.reason[:63],
        last_intact=snapshot.last_intact[:64] if snapshot.mass_changes else "",
        inherited=snapshot.owner != owner,
    )
    info.time.FromMicroseconds(round(snapshot.time * 1e6))
    return info
