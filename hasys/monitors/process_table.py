"""Scan the processes of this host once for all monitors that run at the same time."""

import os
import time

import anyio

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.monitors.threads import SerialThreadRunner

CACHE_SECONDS = 0.15
"""How long the result of a scan is reused."""
TITLE_CHANGE_SECONDS = 60.0
"""How long after its start a process may still change its title, as nginx and others do."""
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_MAX_READ_BYTES = 4096
"""How much of a file in /proc, such as a command line, is read."""
_NO_FINGERPRINT = b""
"""A fingerprint that matches no process, so that the next scan reads the entry again."""


@value_class
class ProcessInfo:
    """A running process."""

    pid: int
    name: str
    """The program name as the kernel stores it, with at most 15 characters."""
    command: str
    """The whole command line. It is empty for a kernel thread."""


class ProcessTable:
    """A cached list of processes that all monitors of an agent share. Only tests override ``procfs``."""

    def __init__(self, limiter: anyio.CapacityLimiter, procfs: str = "/proc") -> None:
        self._procfs = procfs
        self._thread = SerialThreadRunner(limiter)
        self._processes: tuple[ProcessInfo, ...] = ()
        self._scanned_at = float("-inf")
        self._lock = anyio.Lock()
        self._cache: dict[int, tuple[bytes, ProcessInfo]] = {}

    @property
    def count(self) -> int:
        """The number of processes in the last scan."""
        return len(self._processes)

    async def read(self) -> tuple[ProcessInfo, ...]:
        """Return the processes as of at most :data:`CACHE_SECONDS` ago. Zombies are omitted."""
        async with self._lock:
            if anyio.current_time() >= self._scanned_at + CACHE_SECONDS:
                self._processes = await self._thread.call(self._scan_procfs, msg("check.process_list", "process list"))
                self._scanned_at = anyio.current_time()
            return self._processes

    def _scan_procfs(self) -> tuple[ProcessInfo, ...]:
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
        """Return the fingerprint and description of a process, or None if it has exited.

        The cached description of a process that started before ``settled_before`` (in clock ticks) is reused as long as
        its name, start time and memory layout are unchanged.
        """
        stat = _read_proc_file(f"{directory}/stat")
        if stat is None:
            return None
        head, _, rest = stat.rpartition(b")")
        fields = rest.split()
        if len(fields) < 48 or fields[0] in (b"Z", b"X"):
            return None
        name = head.partition(b"(")[2]
        # The name, start time, and addresses of the code and arguments. A new program or new arguments change one.
        fingerprint = b" ".join((name, fields[19], fields[23], fields[45], fields[46]))
        cached = self._cache.get(pid)
        is_unchanged = cached is not None and cached[0] == fingerprint
        if is_unchanged and (fields[0] == b"D" or int(fields[19]) < settled_before):
            return cached  # rereading may hang, or the title is settled
        if fields[0] == b"D":  # reading may hang: retry once the process runs
            return _NO_FINGERPRINT, ProcessInfo(pid, name.decode("utf-8", "replace"), "")
        arguments = _read_proc_file(f"{directory}/cmdline") or b""
        command = arguments.rstrip(b"\0").replace(b"\0", b" ").decode("utf-8", "replace")
        return fingerprint, ProcessInfo(pid, name.decode("utf-8", "replace"), command)


def _read_proc_file(path: str) -> bytes | None:
    """Return the contents of a file in /proc, or None if its process has exited."""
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
