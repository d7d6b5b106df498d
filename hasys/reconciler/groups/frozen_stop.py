"""Stop the programs of a frozen group in order, without a right and without a network.

Another node may be running the group. Only resources with processes are therefore stopped here, and their scripts have
no network either. The fence that follows removes the rest.

See docs/development/architecture/fencing.md.
"""

import logging
from collections.abc import Collection

import anyio
from anyio import to_thread

from hasys.api.schema.kinds import Resource
from hasys.guard.fence_plan_entries import CgroupEntry
from hasys.guard.protocol import Plan
from hasys.linux.cgroup_firewall import Firewall
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.placement import start_order
from hasys.reconciler.groups.fence_plan_builder import to_start_order_step
from hasys.reconciler.groups.firewall_bypasses import find_bypass
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reporter import GroupReporter
from hasys.reconciler.groups.resource_runner import STOP_CHECK_SECONDS, ResourceRunner, StopProgress
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import CgroupTarget, DriverContext, PermanentError, ResourceCondition, ResourceInstance

log = logging.getLogger(__name__)

SCRIPTS_DIR = "stop.scripts"
"""The cgroup of the scripts, beside those of the group's resources. No resource name contains a dot."""


class FrozenStop:
    """One stop of one frozen group. Call :meth:`advance` while the group is frozen, and :meth:`close` afterwards."""

    def __init__(self, plan: Plan, context: NodeContext, unused_mounts: Collection[str]) -> None:
        self._unused_mounts = unused_mounts
        self.is_refused = False
        """Whether the guard is too old for this. It kills the programs when it stops."""
        self._plan, self._group, self._context = plan, plan.group, context
        self._scripts = Cgroup(context.cleaner.cgroup_path(plan.group, SCRIPTS_DIR))
        self._firewall: Firewall | None = None
        """The agent's own filter, which protects while it kills the programs after a crash of the guard."""
        self._runners: dict[str, ResourceRunner] = {}
        self._is_adopted = False
        self._progress, self._reporter = StopProgress(), GroupReporter(plan.group, context)
        self._errors: dict[str, str] = {}

    @property
    def conditions(self) -> dict[str, ResourceCondition]:
        return {name: runner.driver.condition for name, runner in self._runners.items()}

    async def advance(self) -> float | None:
        """Take the next step, and return the seconds until the next call is due."""
        try:
            if not self.is_refused and (cause := await self._thaw() or self._stop_next_resources()):
                await self._context.guard.end_frozen(self._group, cause)
        except Refused as e:
            log.warning("%s: cannot stop the frozen programs in order: %s", self._group, e)
            self.is_refused = True
        return None if self.is_refused else STOP_CHECK_SECONDS

    async def _thaw(self) -> str:
        """Have the programs thawed, and adopt them. Return why they must be killed instead, or ""."""
        context = self._context
        if self._firewall is None and (obstacle := await self._block_network()):
            return msg("frozen_stop.killed", "its programs were killed without a stop: {cause}", cause=obstacle)
        if not self._progress.measure_idle_time(self.conditions.values()) or not self._is_adopted:
            await context.guard.thaw_to_stop(self._group, str(self._scripts.path))
        if not self._is_adopted:
            runners = {name: self._create_runner(each) for name, each in context.cache.resources(self._group).items()}
            context.replicas.reconcile_active(self._group)
            self._runners = runners
            for runner in runners.values():
                runner.adopted = not _has_processes(runner) or await runner.driver.adopt()
            self._is_adopted = True
            cause = msg("frozen_stop.stopping", "stopping in order after a freeze")
            self._reporter.report_stopping_resources(self._plan.epoch, runners, cause)  # A leader may be back.
        return ""

    async def _block_network(self) -> str:
        paths = [entry.path for entry in self._plan.entries if isinstance(entry, CgroupEntry)]
        try:
            self._scripts.create()
            if bypass := await to_thread.run_sync(find_bypass, paths, self._unused_mounts):
                return bypass
            self._firewall = Firewall([*paths, str(self._scripts.path)])
        except (OSError, PermanentError) as e:
            return msg("frozen_stop.no_firewall", "their network traffic cannot be blocked: {output}", output=e)
        return ""

    def _stop_next_resources(self) -> str:
        """Return the outcome once nothing is left to stop, or else ""."""
        timeout = self._context.get_stop_timeout(self._group)
        is_overdue = self._progress.measure_idle_time(self.conditions.values()) >= timeout
        steps = [to_start_order_step(runner, leaving=True) for runner in self._runners.values()]
        for name in start_order.stoppable_steps(steps):
            runner = self._runners[name]
            if not _has_processes(runner):
                runner.gone = True
                self._context.wake(self._group)
            elif is_overdue and runner.stopping:
                self._errors[name] = msg("frozen_stop.timed_out", "killed after {seconds:g} s", seconds=timeout)
                runner.stop(force=True)
            else:
                runner.stop(force=False)
        if any(runner.is_present for runner in self._runners.values()):
            return ""
        errors = (concat(name, ": ", error) for name, error in self._errors.items())
        return join_texts("; ", [msg("frozen_stop.done", "its programs were stopped in order"), *errors])

    def close(self) -> bool:
        """Kill what is left, and return whether everything is gone."""
        remaining = [runner for runner in self._runners.values() if runner.is_present and _has_processes(runner)]
        for runner in remaining:
            runner.stop(force=True)
        if not remaining and self._firewall is not None:
            self._scripts.kill()
            self._firewall.close()
        return not remaining

    def _create_runner(self, resource: Resource) -> ResourceRunner:
        context, name = self._context, resource.metadata.name

        def record_event(reason: str, cause: str, took: float | None = None) -> None:
            if reason in ("StopFailed", "UndoFailed"):  # Only the guard's report outlasts the shutdown.
                self._errors[name] = cause

        driver_context = DriverContext(
            instance=ResourceInstance(context.node, self._group, name, self._plan.epoch),
            wait_for_permit=anyio.sleep_forever,
            on_change=lambda: context.wake(self._group),
            record_event=record_event,
            script_cgroup=self._scripts.path / name,
        )
        return ResourceRunner(resource, context.create_driver(resource, driver_context), context.tasks)


def _has_processes(runner: ResourceRunner) -> bool:
    return any(isinstance(target, CgroupTarget) for target in runner.driver.fence_targets())
