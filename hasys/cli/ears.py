"""How the supervisor hears that its children are ready and alive, and keeps open what they leave to their successors: a
socket per role, that of ``sd_notify(3)``.

What it hears it passes on to whoever started it: ready when every child is, alive while the vital one is. An adopted
child goes on to speak to the same path.
"""

from __future__ import annotations

import array
import contextlib
import os
import socket
from collections.abc import Mapping
from pathlib import Path

from hasys.notify import ALIVE, READY

WATCHDOG_SECONDS = 6.0
"""Seconds without a sign of life after which a child does not count as alive; signs come three times as often."""
_MAX_STORED_FDS = 4
"""Descriptors in one message."""


class NotifyListener:
    """What one role said last."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.ready = False
        self.stored_fds: dict[str, int] = {}
        """Descriptors that the next process of this role is given, by name; lowest first, so that there none of them
        takes the number of one that is still to be placed."""
        self._last_seen = 0.0
        self._socket: socket.socket | None = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
        self._socket.setblocking(False)
        path.unlink(missing_ok=True)
        try:
            self._socket.bind(str(path))
        except OSError:  # a path that is too long for a socket: nothing is heard, the process itself must do
            self._socket.close()
            self._socket = None

    @property
    def environment(self) -> Mapping[str, str]:
        """For the child that is started next."""
        if self._socket is None:
            return os.environ
        variables = {k: v for k, v in os.environ.items() if k != "LISTEN_PID"}
        variables |= {
            "NOTIFY_SOCKET": str(self.path),
            "WATCHDOG_USEC": str(int(WATCHDOG_SECONDS * 1e6)),
            "FDSTORE": str(_MAX_STORED_FDS),
        }
        return variables | {"LISTEN_FDS": str(len(self.stored_fds)), "LISTEN_FDNAMES": ":".join(self.stored_fds)}

    def receive(self, now: float, *, is_running: bool) -> None:
        """Take in what was said."""
        if self._socket is None:
            self.ready, self._last_seen = is_running, now if is_running else self._last_seen
            return
        ancillary_size = socket.CMSG_SPACE(_MAX_STORED_FDS * array.array("i").itemsize)
        with contextlib.suppress(BlockingIOError):
            while True:
                data, ancillary, _, _ = self._socket.recvmsg(4096, ancillary_size, socket.MSG_CMSG_CLOEXEC)
                lines = data.decode("ascii", "replace").split("\n")
                if READY in lines or ALIVE in lines:
                    self.ready, self._last_seen = True, now
                self._update_fd_store(lines, [fd for _, _, content in ancillary for fd in array.array("i", content)])

    def _update_fd_store(self, lines: list[str], fds: list[int]) -> None:
        """The last one of a name counts: it may be the same again, from a child that does not know what we have."""
        name = next((line.removeprefix("FDNAME=") for line in lines if line.startswith("FDNAME=")), "stored")
        if fds or "FDSTOREREMOVE=1" in lines:
            for obsolete in (*fds[1:], self.stored_fds.pop(name, -1)):
                if obsolete >= 0:
                    os.close(obsolete)
        if fds:
            self.stored_fds = dict(sorted({**self.stored_fds, name: fds[0]}.items(), key=lambda item: item[1]))

    def is_alive(self, now: float) -> bool:
        """Was it heard lately?"""
        return self.ready and now - self._last_seen < WATCHDOG_SECONDS

    def on_exit(self) -> None:
        """The process is gone; the next one speaks for itself."""
        self.receive(self._last_seen, is_running=False)  # what it left may still be on its way
        self.ready = False

    def close(self) -> None:
        """Nobody is heard any more, and nothing is kept."""
        for fd in self.stored_fds.values():
            os.close(fd)
        self.stored_fds = {}
        if self._socket is not None:
            self._socket.close()
            self.path.unlink(missing_ok=True)
