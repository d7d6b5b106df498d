"""What a farm's seat tells its guard: whether clients may come."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from hasys.model.farms import is_seat
from hasys.placement.flow import Progress
from hasys.reconciler.unit import Unit
from hasys.resources.farm_ip import SeatIP


class Guard(Protocol):
    async def serving(self, group: str, epoch: int, ready: bool) -> None: ...


def _taken_over(unit: Unit) -> bool:
    return unit.up or (unit.adopted and not unit.stopping and unit.progress is not Progress.FAILED)


def _is_address(unit: Unit) -> bool:
    return isinstance(unit.driver, SeatIP)


class Clients:
    """Of one group; of any other than a seat there is nothing to tell."""

    def __init__(self, group: str, guard: Guard) -> None:
        self._group, self._guard = group, guard
        self._said = (0, False)

    async def welcome(self, epoch: int, units: Iterable[Unit]) -> None:
        """Once all of these are up; as soon as one is not, they are turned away. A new agent says nothing until it
        knows how all that it found is: until then its predecessor's word counts."""
        here = list(units)
        ready = all(unit.up and not unit.stopping for unit in here)
        if ready or self._said[0] or not all(_taken_over(unit) for unit in here):
            await self._tell(epoch, ready=ready)

    async def route_local(self, units: Iterable[Unit], *, retrying: bool) -> None:
        """Withdraw the farm's addresses from this node while a resource has failed and waits for its next attempt.

        Programs on this node then reach the nodes that serve. Call it before any resource starts, because a starting
        program may bind to the address.
        """
        if not is_seat(self._group):
            return
        here = list(units)
        failed = any(unit.given_up and not unit.up for unit in here)
        starting = any(unit.started and not (unit.up or unit.given_up) for unit in here if not _is_address(unit))
        for unit in here:
            if isinstance(unit.driver, SeatIP) and unit.started and not unit.stopping:
                await unit.driver.set_withdrawn(failed and not (starting or retrying))

    async def turn_away(self) -> None:
        """Before anything is stopped."""
        if self._said[1]:
            await self._tell(self._said[0], ready=False)

    async def _tell(self, epoch: int, *, ready: bool) -> None:
        if is_seat(self._group) and epoch and (epoch, ready) != self._said:
            self._said = epoch, ready
            await self._guard.serving(self._group, epoch, ready)
