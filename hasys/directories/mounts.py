"""Hears of every change in the machine's table of mounts, as soon as it happens."""

from __future__ import annotations

import os
import select
from collections.abc import Callable

from hasys.fuse.loop import EventLoop
from hasys.model.mounts import MOUNTINFO_PATH


class MountWatcher:
    """For one loop."""

    def __init__(self, loop: EventLoop, on_change: Callable[[], None]) -> None:
        self._loop = loop
        self._on_change = on_change
        self._fd = -1

    def begin(self) -> None:
        """From now on; what changed just before is looked at too. Again: nothing more."""
        if self._fd < 0:
            self._fd = os.open(MOUNTINFO_PATH, os.O_RDONLY | os.O_CLOEXEC)
            self._loop.watch(self._fd, lambda _: self._on_change(), select.EPOLLPRI)  # Linux, fs/proc_namespace.c
            self._loop.call_soon(self._on_change)
