"""Keep the connection lists of the addresses that this node holds up to date."""

import asyncio
import itertools
import logging
import socket
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

import anyio
from anyio import to_thread

from hasys.reconciler.connection_sync.kernel import Kernel
from hasys.reconciler.connection_sync.wire import MAX_CONNECTIONS
from hasys.resources.virtual_ip.connections import Connection, SynListener, family_of

log = logging.getLogger(__name__)

MIN_SCAN_INTERVAL_SECONDS = 0.1
CPU_SHARE = 0.02
"""The share of one core that the scans may use. The pause after a scan grows with the CPU time of the scan."""
IDLE_SCAN_INTERVAL_SECONDS = 10.0
"""The interval between scans while no SYN arrives. These scans find the connections that have been closed."""
CLOSED_SECONDS = 2.0
"""The time for which a closed connection stays in the list.

If the programs are killed while the address is blocked or its link is down, their sockets vanish although the clients
hear nothing. The agent releases the address within this time, and a released list loses no entries.
"""
RELEASED_SECONDS = 30.0
"""The time for which the list of a released address is still offered to nodes that were unreachable."""


@dataclass(eq=False, slots=True)
class ConnectionList:
    """The connections of an address during one period in which this node holds it."""

    connections: frozenset[Connection] = frozenset()
    released_at: float | None = None
    is_final: bool = False
    """Whether the address has been scanned after its release."""
    _closed_at: dict[Connection, float] = field(default_factory=dict)

    def update(self, found: set[Connection], now: float) -> bool:
        """Apply the result of a scan, and return whether the list has changed."""
        self._closed_at = {
            connection: closed_at
            for connection in self.connections - found
            if now < (closed_at := self._closed_at.get(connection, now)) + CLOSED_SECONDS
            or self.released_at is not None
        }
        updated = frozenset(itertools.islice(itertools.chain(found, self._closed_at), MAX_CONNECTIONS))
        if updated == self.connections:
            return False
        self.connections = updated
        return True


class ConnectionScanner:
    """Scans the kernel's tables after a SYN has arrived for a held address. Without an address it does nothing."""

    def __init__(self, kernel: Kernel, on_change: Callable[[], None]) -> None:
        self.lists: dict[str, ConnectionList] = {}
        self._kernel, self._on_change = kernel, on_change
        self._listeners: dict[socket.AddressFamily, SynListener] = {}
        self._watched: frozenset[str] = frozenset()
        self._wakeup = anyio.Event()
        self._limiter = anyio.CapacityLimiter(1)
        self._last_error = ""

    def track(self, addresses: Collection[str]) -> None:
        """Set the addresses that this node holds. The list of any other address gets one last scan."""
        for address in addresses:
            if address not in self.lists or self.lists[address].released_at is not None:
                self.lists[address] = ConnectionList()
                self._wakeup.set()
        for address, entry in self.lists.items():
            if address not in addresses and entry.released_at is None:
                entry.released_at = anyio.current_time()
                self._wakeup.set()

    async def run(self) -> None:
        """Scan until cancelled."""
        try:
            was_woken = False
            while True:
                # One more scan follows the last SYN. With SYN cookies, a socket exists only after the handshake.
                timeout = 1.0 if was_woken else IDLE_SCAN_INTERVAL_SECONDS
                was_woken = await self._wait_for_wakeup(timeout if self.lists else None)
                seconds = await self._scan_once()
                await anyio.sleep(max(MIN_SCAN_INTERVAL_SECONDS, seconds / CPU_SHARE))
        finally:
            for listener in self._listeners.values():
                listener.close()

    async def _wait_for_wakeup(self, timeout: float | None) -> bool:
        """Wait for a SYN or a change of the addresses. Return False after the timeout."""
        loop = asyncio.get_running_loop()
        for listener in self._listeners.values():
            loop.add_reader(listener, self._wakeup.set)
        try:
            with anyio.move_on_after(timeout):
                await self._wakeup.wait()
        finally:
            for listener in self._listeners.values():
                loop.remove_reader(listener)
        woken, self._wakeup = self._wakeup.is_set(), anyio.Event()
        return woken

    async def _scan_once(self) -> float:
        """Update the lists, and return the CPU time that this took."""
        now, changed = anyio.current_time(), False
        for address, entry in list(self.lists.items()):
            if entry.is_final and entry.released_at is not None and now > entry.released_at + RELEASED_SECONDS:
                del self.lists[address]
                changed = True
        due = {address: entry for address, entry in self.lists.items() if not entry.is_final}
        released = [entry for entry in due.values() if entry.released_at is not None]
        self._watch(frozenset(address for address, entry in due.items() if entry.released_at is None))
        seconds = 0.0
        if due:
            updated, seconds = await to_thread.run_sync(self._update_lists, due, now, limiter=self._limiter)
            changed |= updated
        for entry in released:
            entry.is_final = True
        if changed:
            self._on_change()
        return seconds

    def _update_lists(self, lists: Mapping[str, ConnectionList], now: float) -> tuple[bool, float]:
        started, changed = time.thread_time(), False
        try:
            for address, found in self._kernel.list_connections(lists).items():
                changed |= lists[address].update(found, now)
        except OSError as e:
            self._warn_once(f"cannot list the TCP connections of the virtual IPs: {e}")
        return changed, time.thread_time() - started

    def _watch(self, addresses: frozenset[str]) -> None:
        """Listen for SYNs to these addresses, and discard the SYNs that the next scan covers."""
        try:
            if addresses != self._watched:
                for family in {family_of(address) for address in addresses} - self._listeners.keys():
                    self._listeners[family] = self._kernel.create_syn_listener(family)
                for listener in self._listeners.values():
                    listener.watch(addresses)
                self._watched = addresses
        except OSError as e:
            self._warn_once(f"cannot listen for new TCP connections, so only periodic scans find them: {e}")
        for listener in self._listeners.values():
            listener.clear()

    def _warn_once(self, message: str) -> None:
        if message != self._last_error:
            self._last_error = message
            log.warning("%s", message)
