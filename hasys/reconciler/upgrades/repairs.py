"""Tell the leader when this node no longer refuses a group that has moved on.

The leader then forgets that failure, so a group that is down comes back here without waiting for its backoff. The node
that holds the group needs no leader for that: see :meth:`.gate.PackageGate.wait_for_repair`.
"""

import logging
from collections.abc import Awaitable, Callable

import anyio

from hasys.model.errors import HasysError
from hasys.model.placement_records import Phase
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.upgrades.gate import REPAIR_POLL_SECONDS, PackageGate

log = logging.getLogger(__name__)


class RepairReporter:
    """Repeats a report for as long as the store has the failure, so it survives a change of the leader."""

    def __init__(
        self, node: str, cache: ObjectCache, gate: PackageGate, report: Callable[[str, int], Awaitable[None]]
    ) -> None:
        """``report`` takes a group and the epoch of its refusal."""
        self._node, self._cache, self._gate, self._report = node, cache, gate, report

    async def run(self) -> None:
        """Report until cancelled."""
        while True:
            await anyio.sleep(REPAIR_POLL_SECONDS)
            for name in list(self._cache.groups):
                await self.check(name)

    async def check(self, name: str) -> None:
        if self._cache.stale or (group := self._cache.groups.get(name)) is None:
            return
        status, failure = group.status, group.status.failures.get(self._node)
        # The failure still limits the time for the stop that it has caused.
        if not (failure and failure.refused) or status.assignment.node == self._node or status.phase == Phase.STOPPING:
            return
        if await self._gate.has_refusal_ended(name, is_down=status.phase == Phase.FAILED):
            try:
                await self._report(name, failure.epoch)
            except HasysError as error:
                log.info("%s: cannot report that this node no longer refuses the group: %s", name, error)
