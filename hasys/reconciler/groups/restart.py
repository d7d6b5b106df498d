"""Restart the programs of a group on its node, while the group keeps its lease, its addresses and its data.

The restart stops runners, and the group's reconciler replaces and starts them as it does after any stop. Only
:attr:`InPlaceRestart.held` delays that, and it exists only in memory. Whatever ends a restart early, including the
death of the agent, therefore lets the programs start.
"""

import math
from collections.abc import Callable, Mapping, Sequence

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.placement import start_order
from hasys.placement.start_order import Step, StepState
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.util.waiting import Attempts

POLL_SECONDS = 0.05


class InPlaceRestart:
    """One restart. ``runners`` is the reconciler's live mapping, and ``plan`` is the result of ``plan_restart``."""

    def __init__(
        self,
        plan: Mapping[str, frozenset[str]],
        runners: Mapping[str, ResourceRunner],
        stop_timeout: float,
        is_current: Callable[[], bool],
        wake: Callable[[], None],
    ) -> None:
        self._layers = start_order.topological_layers(Step(name, after=after) for name, after in plan.items())
        self._runners, self._stop_timeout = runners, stop_timeout
        self._is_current, self._wake = is_current, wake
        self._self_restarting = {
            name: runners[name].driver
            for name in plan
            if runners[name].driver.restarts_itself and runners[name].progress is StepState.UP
        }
        self.held = set(plan)
        """The resources that must not start yet."""

    async def run(self) -> None:
        """Return when the programs run again. Raises ``HasysError``."""
        for driver in self._self_restarting.values():
            await driver.check_restart()
        for layer in reversed(self._layers):
            await self._stop([name for name in layer if name not in self._self_restarting])
        failures = []
        for layer in self._layers:
            self.held.difference_update(layer)
            self._wake()
            for name in sorted(self._self_restarting.keys() & layer):
                await self._self_restarting[name].restart()
            failures += await self._wait_for_start(layer)
        if failures:
            raise failures[0]

    async def _stop(self, names: Sequence[str]) -> None:
        """Stop resources gracefully. Like a switchover, kill one that makes no progress for the stop timeout."""
        self._check_is_current()
        stopping = {name: runner for name in names if (runner := self._runners.get(name)) and runner.is_present}
        for runner in stopping.values():
            runner.stop(force=False)
        progress, progressed_at = 0, anyio.current_time()
        async for _ in Attempts(math.inf, POLL_SECONDS):
            self._check_is_current()
            if not (stopping := {name: runner for name, runner in stopping.items() if not runner.gone}):
                return
            if (total := sum(runner.driver.condition.progress for runner in stopping.values())) != progress:
                progress, progressed_at = total, anyio.current_time()
            stalled = anyio.current_time() - progressed_at
            for name, runner in stopping.items() if stalled > self._stop_timeout else ():
                if stalled > 2 * self._stop_timeout:
                    raise _with_cause(msg("restart.stop_failed", t"{name} does not stop"), runner)
                runner.stop(force=True)

    async def _wait_for_start(self, names: Sequence[str]) -> list[Refused]:
        """Wait for the drivers, which limit their own starts. Return the failures that the group tolerates."""
        async for _ in Attempts(math.inf, POLL_SECONDS):
            self._check_is_current()
            for name, runner in self._runners.items():
                if name not in self.held and runner.progress is StepState.FAILED and not runner.is_up:
                    raise _start_failure(name, runner)
            runners = {name: self._runners[name] for name in names if name in self._runners}
            if all(runner.is_up for runner in runners.values()):
                break
        return [_start_failure(name, runner) for name, runner in runners.items() if runner.progress is StepState.FAILED]

    def _check_is_current(self) -> None:
        if not self._is_current():
            raise Refused(
                msg("restart.superseded", "the group was stopped, moved or put in maintenance mode during the restart")
            )


def _start_failure(name: str, runner: ResourceRunner) -> Refused:
    return _with_cause(msg("restart.start_failed", t"{name} did not start again"), runner)


def _with_cause(text: str, runner: ResourceRunner) -> Refused:
    cause = runner.driver.condition.message
    return Refused(concat(text, ": ", cause) if cause else text)
