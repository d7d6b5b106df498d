"""The processes of this machine, read once for all monitors that look at the same time."""

from __future__ import annotations

import os
import time
from dataclasses import dataclass

import anyio

from hasys.monitors.threads import ThreadRunner

CACHE_SECONDS = 0.15
"""Seconds for which a scan serves whoever asks."""
TITLE_CHANGE_SECONDS = 60.0
"""Seconds after its start in which a process may still give itself another title (nginx and others do)."""
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_MAX_READ_BYTES = 4096
"""Bytes of a command line that are looked at."""
_NO_FINGERPRINT = b""
"""The identity of no process: what is known under it is not settled."""


@dataclass(frozen=True, slots=True)
class ProcessInfo:
    """A process that runs."""

    pid: int
    name: str
    """Of the program, as the kernel knows it: at most 15 characters."""
    command: str
    """The whole command line; of a kernel thread empty."""


class ProcessTable:
    """Shared by all monitors of an agent. ``procfs`` is /proc but in tests."""

    def __init__(self, limiter: anyio.CapacityLimiter, procfs: str = "/proc") -> None:
        self._procfs = procfs
        self._thread = ThreadRunner(limiter)
        self._processes: tuple[ProcessInfo, ...] = ()
        self._scanned_at = float("-inf")
        self._lock = anyio.Lock()
        self._cache: dict[int, tuple[bytes, ProcessInfo]] = {}

    @property
    def count(self) -> int:
        """Processes at the last scan."""
        return len(self._processes)

    async def read(self) -> tuple[ProcessInfo, ...]:
        """The processes, as of now or a moment ago. Zombies do not count: they are dead."""
        async with self._lock:
            if anyio.current_time() >= self._scanned_at + CACHE_SECONDS:
                self._processes = await self._thread.call(self._scan, "the list of processes")
                self._scanned_at = anyio.current_time()
            return self._processes

    def _scan(self) -> tuple[ProcessInfo, ...]:
        cache: dict[int, tuple[bytes, ProcessInfo]] = {}
        settled_before = int((time.clock_gettime(time.CLOCK_BOOTTIME) - TITLE_CHANGE_SECONDS) * TICKS_PER_SECOND)
        for entry in os.listdir(self._procfs):
            if not entry.isdecimal():
                continue
            pid = int(entry)
            item = self._read_process(pid, f"{self._procfs}/{entry}", settled_before)
            if item is not None:
                cache[pid] = item
        self._cache = cache
        return tuple(process for _, process in cache.values())

    def _read_process(self, pid: int, directory: str, settled_before: int) -> tuple[bytes, ProcessInfo] | None:
        """One process; what was known of it is used again while name, start and memory layout are the same."""
        stat = _read_proc_file(f"{directory}/stat")
        if stat is None:
            return None
        head, _, rest = stat.rpartition(b")")
        fields = rest.split()
        if len(fields) < 48 or fields[0] in (b"Z", b"X"):
            return None
        name = head.partition(b"(")[2]
        # name, start time, and where its code and arguments lie: another program, or other arguments, change one
        fingerprint = b" ".join((name, fields[19], fields[23], fields[45], fields[46]))
        cached = self._cache.get(pid)
        is_unchanged = cached is not None and cached[0] == fingerprint
        if is_unchanged and (fields[0] == b"D" or int(fields[19]) < settled_before):
            return cached  # to read its arguments again may hang, and they are settled
        if fields[0] == b"D":  # to read them may hang: once it runs
            return _NO_FINGERPRINT, ProcessInfo(pid, name.decode("utf-8", "replace"), "")
        arguments = _read_proc_file(f"{directory}/cmdline") or b""
        command = arguments.rstrip(b"\0").replace(b"\0", b" ").decode("utf-8", "replace")
        return fingerprint, ProcessInfo(pid, name.decode("utf-8", "replace"), command)


def _read_proc_file(path: str) -> bytes | None:
    """A file of /proc; None when its process has gone."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        return os.read(fd, _MAX_READ_BYTES)
    except OSError:
        return None
    finally:
        os.close(fd)
