"""The crash log, which records what the guard held and what it was fencing, for use after a reset.

A reset erases /run, and a frozen guard cannot write anything. The log is therefore synced to disk as soon as a group is
held, and is updated with every change. The guard of the next boot reads it and reports the reset. Undelivered reports
are stored there too. A separate thread writes the file, so a hung disk never delays a fence.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from hasys.config.state import records
from hasys.guard import undelivered_reports
from hasys.guard.event_loop import EventLoop
from hasys.guard.fence import FenceJob
from hasys.guard.injected_dependencies import CrashLogFile
from hasys.guard.json_fields import is_bounded_integer, message_codes_field, parse_object, restore_message_codes
from hasys.guard.state_file import PersistentState
from hasys.guard.undelivered_reports import FenceReport, OverrideReport
from hasys.guard.watchdog import WatchdogManager, read_sysfs_value
from hasys.model.coded_messages import concat, join_texts, msg

RETRY_SECONDS = 1.0
"""The delay before a failed write of the crash log is retried."""
_MAX_FILE_BYTES = 4 << 20
_WDIOF_CARDRESET = 0x0020  # from linux/watchdog.h


def read(path: Path) -> Mapping[str, Any]:
    """Return the crash log of an earlier guard, or nothing if it is unreadable. The log is only informational."""
    try:
        return records.read(path, partial(parse_object, limit=_MAX_FILE_BYTES)) or {}
    except OSError, records.Damaged:
        return {}


def was_reset_by_watchdog(device: Path) -> bool:
    """Return whether the driver reports that the watchdog caused this boot. Many drivers, such as softdog, cannot."""
    return bool(read_sysfs_value(device, "bootstatus") & _WDIOF_CARDRESET)


class CrashLog:
    """Maintains the crash log in the guard's thread. ``fence_jobs`` is the live list of running fences."""

    def __init__(
        self,
        file: CrashLogFile | None,
        loop: EventLoop,
        watchdog: WatchdogManager,
        fence_jobs: Sequence[FenceJob],
        counts: Counter[str],
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._file, self._loop, self._watchdog, self._wall_clock = file, loop, watchdog, wall_clock
        self._fence_jobs, self._counts = fence_jobs, counts
        self._persistent = PersistentState()
        self._written: Mapping[str, Any] = {}

    def recover_undelivered_reports(self, persistent: PersistentState) -> PersistentState:
        """Return the state with the undelivered reports of the previous guard added.

        If that guard ran in an earlier boot and held a group, it was interrupted, so a report of the reset is added
        too.
        """
        if self._file is None:
            return persistent
        previous = self._file.previous
        fence_reports, override_reports = (
            undelivered_reports.from_json(previous.get("reports"), FenceReport),
            undelivered_reports.from_json(previous.get("oaths"), OverrideReport),
        )
        reports = undelivered_reports.merge([*persistent.reports, *fence_reports, *override_reports])
        if previous.get("boot") != self._file.boot:
            for report in self._reports_of_machine_reset(previous, reset_by_watchdog=self._file.reset_by_watchdog):
                reports = undelivered_reports.append(reports, report)
        return persistent.with_reports(reports)

    def write_state_if_changed(self, persistent: PersistentState) -> None:
        """Write the current state to the crash log if it has changed."""
        self._persistent = persistent
        if self._file is None:
            return
        content = {
            "boot": self._file.boot,
            "held": {group: s.plan.epoch for group, s in sorted(persistent.plans.items()) if s.permitted and s.entries},
            "watchdog": self._watchdog.name,
            "fencing": [_job_to_json(job) for job in self._fence_jobs],
            "reports": undelivered_reports.to_json(persistent.reports, FenceReport),
            "oaths": undelivered_reports.to_json(persistent.reports, OverrideReport),
        }
        if content != self._written:
            self._written = content
            self._file.writer.submit({"time": self._wall_clock(), **content}, self._on_written)

    def build_fence_reports(self, job: FenceJob) -> list[FenceReport]:
        """Return the reports for a completed fence, which say what it stopped and how long each step took."""
        if not any(g.permitted and g.entries for g in job.groups):
            return []
        steps = ", ".join(f"{name} {seconds * 1000:.1f} ms" for name, seconds in job.steps.items())
        hung = (
            msg("guard_report.hung_processes", "; hung in the kernel: {names}", names=", ".join(job.hanging))
            if job.hanging
            else ""
        )
        stopped = [self._make_report("FileSystemStopped", _group_epochs(job), text) for text in job.shutdown_messages]
        return [self._make_report("GuardFenced", _group_epochs(job), concat(job.reason, f" ({steps})", hung)), *stopped]

    def build_split_brain_report(self, group: str, epoch: int, loser: str) -> FenceReport:
        """Return the report that both nodes ran the group, and that ``loser`` stops it."""
        cause = msg("guard_report.split_brain", "{node} stops it", node=loser)
        return FenceReport(0, self._wall_clock(), "SplitBrain", group, epoch, cause)

    def _reports_of_machine_reset(
        self, previous: Mapping[str, Any], *, reset_by_watchdog: bool
    ) -> Iterable[FenceReport]:
        """Yield a report of the reset if the previous boot ended while the guard held or fenced a group."""
        held, fencing, watchdog = previous.get("held"), previous.get("fencing"), previous.get("watchdog", "none")
        armed = (
            "" if watchdog == "none" else msg("guard_report.watchdog_armed", t"; its watchdog ({watchdog}) was armed")
        )
        if isinstance(fencing, list) and fencing and isinstance(fencing[0], dict):
            jobs = [job for job in fencing if isinstance(job, dict)]
            groups = {g: e for job in jobs for g, e in _parse_epochs(job.get("groups")).items()}
            reasons = join_texts("; ", (restore_message_codes(str(job.get("reason", "")), job) for job in jobs))
            blockers = join_texts(
                "; ", (restore_message_codes(str(b), job) for job in jobs for b in _as_list(job.get("blockers")))
            )
            stuck = msg("guard_report.unfinished", "; unfinished: {cause}", cause=blockers) if blockers else ""
            cause = (
                msg(
                    "guard_report.down_while_fencing",
                    "the node went down while fencing {groups}: {reason}",
                    groups=_format_groups(groups),
                    reason=reasons,
                )
                + stuck
                + armed
            )
            yield self._make_report("NodeFencedItself", groups, cause)
            return
        groups = _parse_epochs(held)
        if groups and reset_by_watchdog:
            cause = msg(
                "guard_report.watchdog_reset",
                "the watchdog ({watchdog}) reset the node while it held {groups}",
                watchdog=watchdog,
                groups=_format_groups(groups),
            )
            yield self._make_report("NodeFencedItself", groups, cause)
        elif groups:
            cause = (
                msg(
                    "guard_report.reset_or_power_loss",
                    "the node lost power, or was reset by its watchdog or manually, while it held {groups}",
                    groups=_format_groups(groups),
                )
                if armed
                else msg(
                    "guard_report.power_loss",
                    "the node lost power or was reset while it held {groups}",
                    groups=_format_groups(groups),
                )
            )
            yield self._make_report("NodeWentDown", groups, cause + armed)

    def _make_report(self, reason: str, groups: Mapping[str, int], cause: str) -> FenceReport:
        epoch = max(groups.values(), default=0)
        return FenceReport(
            0,
            self._wall_clock(),
            reason,
            undelivered_reports.normalize_text(_format_groups(groups)),
            epoch,
            undelivered_reports.normalize_text(cause),
        )

    def _on_written(self, error: OSError | None) -> None:
        if error is not None:
            self._counts["note not written"] += 1
            self._written = {}
            self._loop.call_at(self._loop.now() + RETRY_SECONDS, lambda: self.write_state_if_changed(self._persistent))


def _job_to_json(job: FenceJob) -> dict[str, Any]:
    blockers = list(job.blockers) if job.attempts > 3 else []
    values = {"groups": _group_epochs(job), "reason": job.reason, "blockers": blockers}
    return {**values, **message_codes_field(job.reason, *blockers)}


def _group_epochs(job: FenceJob) -> dict[str, int]:
    return {g.plan.group: g.plan.epoch for g in job.groups}


def _format_groups(groups: Mapping[str, int]) -> str:
    labels = (msg("guard_report.group_epoch", t"{group} (epoch {epoch})") for group, epoch in sorted(groups.items()))
    return join_texts(", ", labels)


def _parse_epochs(value: object) -> dict[str, int]:
    return {str(g): e for g, e in value.items() if is_bounded_integer(e)} if isinstance(value, dict) else {}


def _as_list(value: object) -> list[object]:
    return value if isinstance(value, list) else []
