"""The supervisor's side of the ``sd_notify(3)`` protocol, with one socket for each role.

Through this socket a child reports that it is ready and alive, and deposits file descriptors that must stay open for
its successor. The supervisor forwards the state to its own service manager: it is ready when every child is ready, and
alive while the vital child is alive. An adopted child keeps sending to the same path.
"""

import array
import contextlib
import os
import socket
from collections.abc import Mapping
from pathlib import Path

from hasys.linux.sd_notify import ALIVE, READY

WATCHDOG_SECONDS = 6.0
"""A child counts as alive for this long after its last keep-alive. It sends three keep-alives in this time."""
_MAX_SILENCE_STEP_SECONDS = 1.0
"""The most that one check adds to a child's silence. After a longer gap, the whole machine may have been paused."""
_MAX_STORED_FDS = 4
"""The maximum number of file descriptors in one message."""


class NotifyListener:
    """The notification socket of one role, and the state that the role's process last reported."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.ready = False
        self.stored_fds: dict[str, int] = {}
        """The descriptors that the next process of this role inherits, by name.

        They are sorted in ascending order, so that placing one in the child never overwrites another that is still to
        be placed.
        """
        self.silence = 0.0
        """For how many seconds a ready child could have sent a keep-alive, and has not."""
        self._last_seen = self._last_check = 0.0
        self._socket: socket.socket | None = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
        self._socket.setblocking(False)
        path.unlink(missing_ok=True)
        try:
            self._socket.bind(str(path))
        except OSError:  # The path is too long; a running process then counts as ready and alive.
            self._socket.close()
            self._socket = None

    @property
    def child_environment(self) -> Mapping[str, str]:
        """The environment for the next child, with the variables of the notification protocol."""
        if self._socket is None:
            return os.environ
        variables = {k: v for k, v in os.environ.items() if k != "LISTEN_PID"}
        variables |= {
            "NOTIFY_SOCKET": str(self.path),
            "WATCHDOG_USEC": str(int(WATCHDOG_SECONDS * 1e6)),
            "FDSTORE": str(_MAX_STORED_FDS),
        }
        return variables | {"LISTEN_FDS": str(len(self.stored_fds)), "LISTEN_FDNAMES": ":".join(self.stored_fds)}

    def process_notifications(self, now: float, *, is_running: bool) -> None:
        """Process all pending notifications. Without a socket, ``is_running`` alone determines the state."""
        if self._socket is None:
            self.ready, self._last_seen = is_running, now if is_running else self._last_seen
            return
        step, self._last_check = min(now - self._last_check, _MAX_SILENCE_STEP_SECONDS), now
        self.silence = self.silence + step if self.ready and os.path.exists(self.path) else 0.0
        ancillary_size = socket.CMSG_SPACE(_MAX_STORED_FDS * array.array("i").itemsize)
        with contextlib.suppress(BlockingIOError):
            while True:
                data, ancillary, _, _ = self._socket.recvmsg(4096, ancillary_size, socket.MSG_CMSG_CLOEXEC)
                lines = data.decode("ascii", "replace").split("\n")
                if READY in lines or ALIVE in lines:
                    self.ready, self._last_seen, self.silence = True, now, 0.0
                self._update_fd_store(lines, [fd for _, _, content in ancillary for fd in array.array("i", content)])

    def _update_fd_store(self, lines: list[str], fds: list[int]) -> None:
        """Store or remove a descriptor as a notification requests.

        A new descriptor replaces the earlier one of the same name. It may be a duplicate, because a child does not know
        which descriptors are already stored.
        """
        name = next((line.removeprefix("FDNAME=") for line in lines if line.startswith("FDNAME=")), "stored")
        if fds or "FDSTOREREMOVE=1" in lines:
            for obsolete in (*fds[1:], self.stored_fds.pop(name, -1)):
                if obsolete >= 0:
                    os.close(obsolete)
        if fds:
            self.stored_fds = dict(sorted({**self.stored_fds, name: fds[0]}.items(), key=lambda item: item[1]))

    def is_child_responsive(self, now: float) -> bool:
        """Return whether the child is ready and has sent a keep-alive recently."""
        return self.ready and now - self._last_seen < WATCHDOG_SECONDS

    def on_child_exit(self) -> None:
        """Reset the state after the process has exited, so that its successor must report readiness itself."""
        self.process_notifications(self._last_seen, is_running=False)  # Its last descriptors may still be queued.
        self.ready = False

    def close(self) -> None:
        """Close the socket and all stored descriptors."""
        for fd in self.stored_fds.values():
            os.close(fd)
        self.stored_fds = {}
        if self._socket is not None:
            self._socket.close()
            self.path.unlink(missing_ok=True)
