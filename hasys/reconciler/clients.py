"""What a farm's seat tells its guard: whether clients may come."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from hasys.model.farms import is_instance
from hasys.placement.flow import Progress
from hasys.reconciler.unit import ResourceRunner
from hasys.resources.farm_ip import FarmInstanceIP


class ReadinessReceiver(Protocol):
    async def set_serving(self, group: str, epoch: int, ready: bool) -> None: ...


def _is_up_or_adopted(runner: ResourceRunner) -> bool:
    return runner.is_up or (runner.adopted and not runner.stopping and runner.progress is not Progress.FAILED)


def _is_farm_address(runner: ResourceRunner) -> bool:
    return isinstance(runner.driver, FarmInstanceIP)


class FarmReadiness:
    """Of one group; of any other than a seat there is nothing to tell."""

    def __init__(self, group: str, guard: ReadinessReceiver) -> None:
        self._group, self._guard = group, guard
        self._last_sent = (0, False)

    async def update(self, epoch: int, runners: Iterable[ResourceRunner]) -> None:
        """Once all of these are up; as soon as one is not, they are turned away. A new agent says nothing until it
        knows how all that it found is: until then its predecessor's word counts."""
        members = list(runners)
        ready = all(runner.is_up and not runner.stopping for runner in members)
        if ready or self._last_sent[0] or not all(_is_up_or_adopted(runner) for runner in members):
            await self._send(epoch, ready=ready)

    async def update_local_routing(self, runners: Iterable[ResourceRunner], *, retrying: bool) -> None:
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
        """Before anything is stopped."""
        if self._last_sent[1]:
            await self._send(self._last_sent[0], ready=False)

    async def _send(self, epoch: int, *, ready: bool) -> None:
        if is_instance(self._group) and epoch and (epoch, ready) != self._last_sent:
            self._last_sent = epoch, ready
            await self._guard.set_serving(self._group, epoch, ready)
