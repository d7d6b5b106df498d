"""Report to the guard whether a farm instance is ready to receive clients."""

from collections.abc import Iterable
from typing import Protocol

from hasys.model.farm_names import is_instance
from hasys.placement.start_order import StepState
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.virtual_ip.farm_driver import FarmInstanceIP


class ReadinessReceiver(Protocol):
    """The part of the guard connection that receives readiness changes."""

    async def set_serving(self, group: str, epoch: int, ready: bool) -> None: ...


def _is_up_or_adopted(runner: ResourceRunner) -> bool:
    """Return whether a resource is up, or was adopted and is neither stopping nor known to have failed."""
    return runner.is_up or (runner.adopted and not runner.stopping and runner.progress is not StepState.FAILED)


def _is_farm_address(runner: ResourceRunner) -> bool:
    return isinstance(runner.driver, FarmInstanceIP)


class FarmReadiness:
    """Tracks the readiness of one group. It does nothing unless the group is a farm instance with a virtual IP."""

    def __init__(self, group: str, guard: ReadinessReceiver) -> None:
        self._group, self._guard = group, guard
        self._last_sent = (0, False)

    async def report_readiness(self, epoch: int, runners: Iterable[ResourceRunner]) -> None:
        """Report the instance as ready if all its resources are up, and as not ready otherwise.

        A newly started agent sends nothing while it is still checking the resources that it adopted. Until then, the
        previous agent's report remains in effect.
        """
        members = list(runners)
        if not any(map(_is_farm_address, members)):
            return
        ready = all(runner.is_up and not runner.stopping for runner in members)
        if ready or self._last_sent[0] or not all(_is_up_or_adopted(runner) for runner in members):
            await self._send(epoch, ready=ready)

    async def withdraw_addresses_if_failed(self, runners: Iterable[ResourceRunner], *, retrying: bool) -> None:
        """Withdraw the farm's addresses from this node while a resource has failed and waits for its next attempt.

        Programs on this node then reach the nodes that serve. Call it before any resource starts, because a starting
        program may bind to the address.
        """
        if not is_instance(self._group):
            return
        members = list(runners)
        failed = any(runner.has_given_up and not runner.is_up for runner in members)
        starting = any(
            runner.started and not (runner.is_up or runner.has_given_up)
            for runner in members
            if not _is_farm_address(runner)
        )
        for runner in members:
            if isinstance(runner.driver, FarmInstanceIP) and runner.started and not runner.stopping:
                await runner.driver.set_withdrawn(failed and not (starting or retrying))

    async def mark_not_ready(self) -> None:
        """Tell the guard to stop admitting clients. Call this before stopping any resource."""
        if self._last_sent[1]:
            await self._send(self._last_sent[0], ready=False)

    async def _send(self, epoch: int, *, ready: bool) -> None:
        if is_instance(self._group) and epoch and (epoch, ready) != self._last_sent:
            self._last_sent = epoch, ready
            await self._guard.set_serving(self._group, epoch, ready)
