"""What a process tells whoever started it: ready, still alive, stopping; and what that keeps open for the next process
in its place. The protocol of systemd: ``sd_notify(3)``, ``sd_listen_fds(3)``.

A datagram to the socket that ``NOTIFY_SOCKET`` names, or nothing at all where nobody listens. It never blocks and never
fails: a message that cannot be delivered now is not worth more than the work that waits behind it.
"""

from __future__ import annotations

import array
import os
import socket
from collections.abc import Awaitable, Callable, MutableMapping

READY, ALIVE, STOPPING = "READY=1", "WATCHDOG=1", "STOPPING=1"

LISTEN_FDS_START = 3
"""Number of the first descriptor that a process is given at its start, beyond its standard ones."""
_PINGS_PER_TIMEOUT = 3
"""Signs of life in the time after which the listener counts us as dead: two may be late."""
_IDLE_PING_SECONDS = 10.0
"""Seconds between signs of life that nobody waits for: with the next one the word that it is ready gets there."""
_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "FDSTORE")


class Notifier:
    """The listener of this process, if there is one."""

    def __init__(self, address: str = "", period: float = 0.0, *, has_fd_store: bool = False) -> None:
        """``period``: seconds between signs of life; 0: nobody waits for them. ``has_fd_store``: it takes descriptors."""
        self.period, self.has_fd_store = period, has_fd_store
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self._socket: socket.socket | None = None
        self._ready_pending = False
        if address:  # not connected: the listener may be replaced by another one at the same path
            self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)

    @classmethod
    def from_environment(cls, environment: MutableMapping[str, str] = os.environ) -> Notifier:
        """What the variables say. They are removed: what this process starts must not speak for it."""
        address, period, pid, fd_store = (environment.pop(name, "") for name in _VARIABLES)
        for_us = not pid or pid == str(os.getpid())
        ping_interval = int(period) / 1e6 / _PINGS_PER_TIMEOUT if for_us and period.isdecimal() else 0.0
        return cls(
            address, ping_interval or (_IDLE_PING_SECONDS if address else 0.0), has_fd_store=fd_store not in ("", "0")
        )

    def send(self, message: str, **fds: int | None) -> None:
        """Send it, if somebody listens and has room. That it is ready is said again with the next sign of life when it
        did not get there: who waits for that word would end this process. ``fds``: a descriptor by its name, held open
        from now on and given to the next process in this one's place; None: it need not be any more."""
        if self._ready_pending and message == ALIVE:
            self.send(READY)
        if self._socket is None:
            return
        lines, descriptors = [message], []
        for name, descriptor in fds.items() if self.has_fd_store else ():
            lines += ["FDSTOREREMOVE=1" if descriptor is None else "FDSTORE=1", f"FDNAME={name}"]
            descriptors += [] if descriptor is None else [descriptor]
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))] if descriptors else []
        try:
            self._socket.sendmsg(["\n".join(lines).encode()], rights, socket.MSG_DONTWAIT, self._address)
        except OSError:
            self._ready_pending |= message == READY
        else:
            self._ready_pending &= message != READY

    async def run_pings(self, sleep: Callable[[float], Awaitable[None]]) -> None:
        """It is ready, and its loop turns: returns at once where nobody waits for signs of life."""
        self.send(READY)
        while self.period:
            self.send(ALIVE)
            await sleep(self.period)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def inherited_fds(environment: MutableMapping[str, str] = os.environ) -> dict[str, int]:
    """Descriptors that were kept for this process when an earlier one in its place ended, by name. To be asked once."""
    count, names, pid = (environment.pop(name, "") for name in ("LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID"))
    if not count.isdecimal() or (pid and pid != str(os.getpid())):
        return {}
    fds = dict(zip(names.split(":"), range(LISTEN_FDS_START, LISTEN_FDS_START + int(count)), strict=False))
    for descriptor in fds.values():
        os.set_inheritable(descriptor, False)
    return fds
