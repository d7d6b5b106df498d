"""The systemd protocols ``sd_notify(3)`` and ``sd_listen_fds(3)``.

A process uses them to tell its supervisor that it is ready, alive or stopping, and to have the supervisor keep
descriptors open for its successor. A notification is a datagram to the socket in ``NOTIFY_SOCKET``; without that
variable, nothing is sent. Sending never blocks and never fails, because a message that cannot be delivered now matters
less than the work that it would delay.
"""

import array
import os
import socket
from collections.abc import Awaitable, Callable, MutableMapping

READY, ALIVE, STOPPING = "READY=1", "WATCHDOG=1", "STOPPING=1"

LISTEN_FDS_START = 3
"""The first descriptor that a process inherits in addition to the standard ones."""
_PINGS_PER_TIMEOUT = 3
"""The number of keep-alive pings within the supervisor's timeout, so that two of them may be late."""
_IDLE_PING_SECONDS = 10.0
"""The interval between pings if the supervisor expects none. Each ping retries an undelivered readiness message."""
_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "FDSTORE")


class Notifier:
    """Sends notifications to this process's supervisor, if it has one."""

    def __init__(self, address: str = "", period: float = 0.0, *, has_fd_store: bool = False) -> None:
        """``period`` is the seconds between pings, or 0 for none.

        ``has_fd_store`` says that descriptors are accepted.
        """
        self.period, self.has_fd_store = period, has_fd_store
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self._socket: socket.socket | None = None
        self._ready_pending = False
        if address:  # unconnected, as the listener at this path may be replaced
            self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)

    @classmethod
    def from_environment(cls, environment: MutableMapping[str, str] = os.environ) -> Notifier:
        """Create a notifier from the environment, and remove the variables so that child processes cannot use them."""
        address, period, pid, fd_store = (environment.pop(name, "") for name in _VARIABLES)
        for_us = not pid or pid == str(os.getpid())
        ping_interval = int(period) / 1e6 / _PINGS_PER_TIMEOUT if for_us and period.isdecimal() else 0.0
        return cls(
            address, ping_interval or (_IDLE_PING_SECONDS if address else 0.0), has_fd_store=fd_store not in ("", "0")
        )

    def send(self, message: str, **fds: int | None) -> None:
        """Send a message if a supervisor is listening and has buffer space.

        An undelivered readiness message is repeated with the next ping, because a supervisor that waits for it would
        kill this process. ``fds`` maps names to descriptors that the supervisor keeps open and passes to this process's
        successor. None removes the descriptor of that name.
        """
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

    async def run_watchdog_pings(self, sleep: Callable[[float], Awaitable[None]]) -> None:
        """Report readiness and then ping periodically. Return immediately if no pings are expected."""
        self.send(READY)
        while self.period:
            self.send(ALIVE)
            await sleep(self.period)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def inherited_fds(environment: MutableMapping[str, str] = os.environ) -> dict[str, int]:
    """Return the descriptors that the supervisor kept from this process's predecessor, by name. Call this once."""
    count, names, pid = (environment.pop(name, "") for name in ("LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID"))
    if not count.isdecimal() or (pid and pid != str(os.getpid())):
        return {}
    fds = dict(zip(names.split(":"), range(LISTEN_FDS_START, LISTEN_FDS_START + int(count)), strict=False))
    for descriptor in fds.values():
        os.set_inheritable(descriptor, False)
    return fds
