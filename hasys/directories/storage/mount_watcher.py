"""Detect every change to the machine's mount table as soon as it happens."""

import os
import select
from collections.abc import Callable

from hasys.directories.fuse.event_loop import EventLoop
from hasys.model.mount_table import MOUNTINFO_PATH


class MountWatcher:
    """Invokes a callback in the event loop whenever the mount table changes."""

    def __init__(self, loop: EventLoop, on_change: Callable[[], None]) -> None:
        self._loop = loop
        self._on_change = on_change
        self._fd = -1

    def start(self) -> None:
        """Start to watch, and invoke the callback once for any earlier change. Further calls do nothing."""
        if self._fd < 0:
            self._fd = os.open(MOUNTINFO_PATH, os.O_RDONLY | os.O_CLOEXEC)
            self._loop.watch(self._fd, lambda _: self._on_change(), select.EPOLLPRI)  # see fs/proc_namespace.c in Linux
            self._loop.call_soon(self._on_change)
