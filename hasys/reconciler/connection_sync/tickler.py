"""Send the tickles of a takeover in a bounded number of rounds."""

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import anyio
from anyio import to_thread

from hasys.reconciler.connection_sync.kernel import Kernel
from hasys.resources.virtual_ip.connections import Connection

log = logging.getLogger(__name__)

ROUND_DELAYS_SECONDS = (0.55, 1.5, 3.0, 5.0)
"""The pauses between the rounds of tickles, which are repeated for lost packets and for routers that update late.

Linux answers at most one tickle per connection in 0.5 s. The last round follows the last of the initial announcements.
"""


@dataclass(eq=False, slots=True)
class _Batch:
    address: str
    connections: set[Connection]
    due: float
    rounds_sent: int = 0


class Tickler:
    """Tickles connections of other nodes, but never one that is open on this node."""

    def __init__(self, kernel: Kernel, on_first_round: Callable[[str, int], None]) -> None:
        """Create the tickler. ``on_first_round`` is called with an address and the number of tickled connections."""
        self._kernel, self._on_first_round = kernel, on_first_round
        self._batches: list[_Batch] = []
        self._served_elsewhere: set[str] = set()
        self._wakeup = anyio.Event()
        self._limiter = anyio.CapacityLimiter(1)

    def add(self, address: str, connections: set[Connection]) -> None:
        """Start to tickle these connections of an address that this node has announced."""
        if connections:
            self._batches.append(_Batch(address, connections, anyio.current_time()))
            self._wakeup.set()

    def abort_leftovers(self, address: str) -> None:
        """Abort the sockets that a fence has left on this node, because another node has served the address since."""
        self._served_elsewhere.add(address)
        self._wakeup.set()

    def cancel(self, address: str) -> None:
        """Send no further rounds for the address."""
        self._batches = [batch for batch in self._batches if batch.address != address]

    async def run(self) -> None:
        """Send the rounds as they become due, until cancelled."""
        while True:
            with anyio.CancelScope(deadline=min((batch.due for batch in self._batches), default=float("inf"))):
                await self._wakeup.wait()
            self._wakeup = anyio.Event()
            if due := [batch for batch in self._batches if batch.due <= anyio.current_time()]:
                counts = await to_thread.run_sync(self._send_round, due, limiter=self._limiter)
                for batch, count in zip(due, counts, strict=True):
                    self._finish_round(batch, count)
            if addresses := self._served_elsewhere:
                self._served_elsewhere = set()
                with suppress(OSError):
                    await to_thread.run_sync(self._kernel.abort_leftovers, addresses, limiter=self._limiter)

    def _finish_round(self, batch: _Batch, count: int) -> None:
        if count and not batch.rounds_sent:
            self._on_first_round(batch.address, count)
        if batch.connections and batch.rounds_sent < len(ROUND_DELAYS_SECONDS):
            batch.due = anyio.current_time() + ROUND_DELAYS_SECONDS[batch.rounds_sent]
            batch.rounds_sent += 1
        elif batch in self._batches:
            self._batches.remove(batch)

    def _send_round(self, batches: list[_Batch]) -> list[int]:
        """Send one round, and return the number of tickled connections of each batch."""
        try:
            open_here = self._kernel.list_connections({batch.address for batch in batches})
        except OSError:  # The check is a precaution. A tickle does not end a connection that exists here.
            open_here = {}
        counts = []
        for batch in batches:
            batch.connections -= open_here.get(batch.address, set())
            try:
                counts.append(self._kernel.send_tickles(batch.address, batch.connections) if batch.connections else 0)
            except OSError as e:
                log.warning("cannot send tickle ACKs from %s: %s", batch.address, e)
                counts.append(0)
        return counts
