"""Track running fence jobs. Each job runs until nothing of its groups is left and that fact is persisted."""

from collections import deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from typing import Any

from hasys.guard import undelivered_reports
from hasys.guard.crash_log import CrashLog
from hasys.guard.emergency_reset import EmergencyReset
from hasys.guard.fence import FenceJob
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.protocol import Plan
from hasys.guard.quorum_override import OverrideManager
from hasys.guard.state import GuardState
from hasys.guard.state_file import StoredPlan

RESET_RETRY_SECONDS = 1.0
"""The delay after which an emergency reset is attempted again if the machine is still running."""
MAX_RECENT_FENCES = 16


class FenceTracker:
    """Runs fence jobs in the guard's thread.

    ``block`` blocks the addresses of groups in the kernel, and ``on_done`` is called with each completed job.
    """

    def __init__(
        self,
        deps: GuardDependencies,
        state: GuardState,
        jobs: list[FenceJob],
        crash_log: CrashLog,
        overrides: OverrideManager,
        block: Callable[[Iterable[str]], None],
        on_done: Callable[[FenceJob], None],
    ) -> None:
        self.jobs = jobs
        self.recent: deque[dict[str, Any]] = deque(maxlen=MAX_RECENT_FENCES)
        """The most recently completed fences, for the status."""
        self.emergency_reset = EmergencyReset(deps)
        self._deps, self._state, self._crash_log, self._overrides = deps, state, crash_log, overrides
        self._block, self._on_done = block, on_done

    def is_fencing(self, group: str) -> bool:
        """Return whether the group is being fenced."""
        return any(group == stored.plan.group for job in self.jobs for stored in job.groups)

    def blockers(self, group: str) -> list[str]:
        return [
            blocker
            for job in self.jobs
            if any(stored.plan.group == group for stored in job.groups)
            for blocker in job.blockers
        ]

    def begin(self, groups: Collection[tuple[str, int]], reason: str) -> None:
        """Start to fence these groups at these epochs."""
        persistent, targets = self._state.persistent, []
        for group, epoch in groups:
            if self.is_fencing(group):
                continue
            stored = persistent.plans.get(group)
            given_up = (
                replace(stored.plan, epoch=epoch, entries=stored.entries) if stored else Plan(group, epoch, 0, ())
            )
            targets.append(StoredPlan(given_up, permitted=bool(stored and stored.permitted)))
        if not targets:
            return
        # The agent that started a frozen group is dead already, and its successor does not touch the group.
        is_active = any(t.permitted and t.entries and t.plan.group not in persistent.frozen for t in targets)
        agent = persistent.agent if is_active else None
        frozen = [path for target in targets if target.plan.group in persistent.frozen for path in target.cgroups]
        job = FenceJob(tuple(targets), agent, reason, self._deps.clock(), self._block, self._deps.machine, frozen)
        self.jobs.append(job)
        self._crash_log.write_state_if_changed(persistent)
        self._advance_fence_job(job)
        for target in targets:
            self._deps.push(
                {"event": "revoked", "group": target.plan.group, "epoch": target.plan.epoch, "reason": reason}
            )
        if held := [target.plan.group for target in targets if target.permitted]:
            self._deps.log(f"giving up {', '.join(held)}: {reason}")

    def _advance_fence_job(self, job: FenceJob) -> None:
        if self.emergency_reset.reset_if_overdue(job):
            self._schedule_fence_retry(job, RESET_RETRY_SECONDS)
        elif not job.step(self._deps.clock):
            self._crash_log.write_state_if_changed(self._state.persistent)
            self._schedule_fence_retry(job, job.retry_delay)
        elif not self._persist_release_and_report(job):
            self._schedule_fence_retry(job, job.retry_delay)
        else:
            steps = {name: round(t * 1000, 3) for name, t in job.steps.items()}
            self.recent.append({"groups": [s.plan.group for s in job.groups], "reason": job.reason, "ms": steps})
            self._on_done(job)

    def _schedule_fence_retry(self, job: FenceJob, delay: float) -> None:
        self._deps.loop.call_at(self._deps.clock() + delay, lambda: self._advance_fence_job(job))

    def _persist_release_and_report(self, job: FenceJob) -> bool:
        """Persist the release of the groups and the report about it in a single write.

        Return whether that succeeded.
        """
        persistent = self._state.persistent
        for stored in job.groups:
            persistent = self._overrides.state_with_group_released(
                persistent, stored.plan.group, stored.plan.epoch, job.reason
            )
        reports = self._crash_log.build_fence_reports(job)
        for report in reports:
            persistent = persistent.with_reports(undelivered_reports.append(persistent.reports, report))
        self.jobs.remove(job)
        if not self._state.save(persistent):
            self.jobs.append(job)
            return False
        if reports:
            self._deps.push({"event": "note"})
        return True
