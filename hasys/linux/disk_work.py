"""Tell from ``/proc`` whether processes are reading, writing or syncing data.

A hung server still uses the CPU, writes log lines and runs commands that poll. None of that counts here.
"""

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from hasys.linux.procfs import read_value

MIN_BYTES_PER_SECOND = 64 << 10
"""The slowest work that counts. It is a tenth of what a hard disk achieves with random pages."""
_SYNC_CALLS = {"x86_64": ("74", "75", "277", "306"), "aarch64": ("82", "83", "84", "267")}
"""The numbers of fsync, fdatasync, sync_file_range and syncfs. In FUSE, a thread waits for them in the state S."""
_TCP_ESTABLISHED, _UNIX_CONNECTED = "01", "03"


class ThreadSample(NamedTuple):
    """The counters of one thread. Unlike those of a process, they leave out the children that have exited."""

    transferred: int
    wakeups: int
    awaits_disk: bool


class WorkMeter:
    """Compares successive samples of a set of threads."""

    def __init__(self) -> None:
        self.transferred = 0
        """The bytes that were read or written since the first sample."""
        self._threads: Mapping[str, ThreadSample] = {}
        self._syncing: set[str] = set()
        self._sampled_at = 0.0

    def update(self, threads: Mapping[str, ThreadSample], now: float) -> bool:
        """Return whether the threads have worked since the previous sample."""
        pairs = [(name, self._threads[name], new) for name, new in threads.items() if name in self._threads]
        transferred = sum(max(0, new.transferred - old.transferred) for _, old, new in pairs)
        # A sync transfers no bytes. A hung disk wakes nobody, and an occasional sync is not seen three times in a row.
        syncing = {name for name, old, new in pairs if old.awaits_disk and new.awaits_disk}
        has_synced = any(name in syncing and name in self._syncing and old != new for name, old, new in pairs)
        has_worked = has_synced or transferred > MIN_BYTES_PER_SECOND * (now - self._sampled_at)
        self.transferred += transferred
        self._threads, self._syncing, self._sampled_at = threads, syncing, now
        return has_worked


def sample_threads(pids: Iterable[int]) -> dict[str, ThreadSample]:
    """Return a sample of each thread of these processes. The call can block while one executes a new program."""
    samples, sync_calls = {}, _SYNC_CALLS.get(os.uname().machine, ())
    for thread in _list_entries(pids, "task"):
        lines = f"{read_value(f'{thread}/io')}\n{read_value(f'{thread}/status')}".splitlines()
        fields = dict(line.partition(":")[::2] for line in lines)
        with suppress(KeyError):  # The thread has exited.
            # Only the first pair includes FUSE, and only the second includes asynchronous I/O and mapped files.
            calls = int(fields["rchar"]) + int(fields["wchar"])
            blocks = int(fields["read_bytes"]) + int(fields["write_bytes"])
            awaits_disk = "D (" in fields["State"] or read_value(f"{thread}/syscall").partition(" ")[0] in sync_calls
            samples[thread] = ThreadSample(max(calls, blocks), int(fields["voluntary_ctxt_switches"]), awaits_disk)
    return samples


def has_connections(pids: Iterable[int]) -> bool:
    """Return whether these processes have a TCP connection, or have accepted one on a Unix socket."""
    inodes = [row[9] for row in (*_read_sockets("tcp"), *_read_sockets("tcp6")) if row[3] == _TCP_ESTABLISHED]
    inodes += (row[6] for row in _read_sockets("unix") if row[7:] and row[5] == _UNIX_CONNECTED)
    open_files = set()
    for descriptor in _list_entries(pids, "fd"):
        with suppress(OSError):
            open_files.add(os.readlink(descriptor))
    return any(f"socket:[{inode}]" in open_files for inode in inodes)


def _read_sockets(table: str) -> list[list[str]]:
    return [line.split() for line in read_value(f"/proc/net/{table}").splitlines()[1:]]


def _list_entries(pids: Iterable[int], directory: str) -> list[str]:
    paths: list[str] = []
    for pid in pids:
        with suppress(OSError):
            paths += (f"/proc/{pid}/{directory}/{name}" for name in os.listdir(f"/proc/{pid}/{directory}"))
    return paths
