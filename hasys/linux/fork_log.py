"""Find the parent of a process that has already exited. Source: perf_event_open(2).

The kernel writes a record of each fork into a ring buffer for each CPU, and overwrites the oldest. Nothing is read
until a parent is needed. Unlike the process events connector, this also works in a PID namespace.
"""

import mmap
import os
import struct
from collections.abc import Iterator
from contextlib import suppress

from hasys.linux.syscalls import call_libc

_SYSCALL_NUMBERS = {"x86_64": 298, "aarch64": 241, "riscv64": 241, "ppc64le": 319}
_TYPE_SOFTWARE, _COUNT_DUMMY, _REPORT_TASKS, _FD_CLOEXEC, _RECORD_FORK = 1, 9, 1 << 13, 8, 7
_ATTRIBUTES = struct.Struct("=IIQ24xQ16x")
"""The type, size, config and flags in the first version of ``struct perf_event_attr``."""
_RECORD = struct.Struct("=I4xIII4xQ")
"""The type, process, parent, thread and time. Forks and exits have this size, so no record wraps around."""
_PID_OFFSET = 8
_BUFFER_BYTES = max(32 * 1024, mmap.PAGESIZE)
"""The space for about 500 processes on each CPU."""


class ForkLog:
    """The recent forks on this machine. It is empty if the kernel does not permit perf events."""

    def __init__(self) -> None:
        self._buffers: list[mmap.mmap] = []
        number = _SYSCALL_NUMBERS.get(os.uname().machine)
        attributes = _ATTRIBUTES.pack(_TYPE_SOFTWARE, _ATTRIBUTES.size, _COUNT_DUMMY, _REPORT_TASKS)
        for cpu in range(os.sysconf("SC_NPROCESSORS_CONF")) if number else ():
            with suppress(OSError):
                descriptor = call_libc("syscall", number, attributes, -1, cpu, -1, _FD_CLOEXEC)
                try:  # The kernel overwrites old records only in a read-only mapping.
                    self._buffers.append(mmap.mmap(descriptor, mmap.PAGESIZE + _BUFFER_BYTES, prot=mmap.PROT_READ))
                finally:
                    os.close(descriptor)

    def close(self) -> None:
        while self._buffers:
            self._buffers.pop().close()

    def parent_of(self, pid: int) -> int:
        """Return the process that last created a process with this ID, or 0 if that is unknown."""
        return max(self._find_forks(pid), default=(0, 0))[1]

    def _find_forks(self, pid: int) -> Iterator[tuple[int, int]]:
        needle = struct.pack("=I", pid)
        for buffer in self._buffers:
            position = mmap.PAGESIZE
            while (position := buffer.find(needle, position + 1)) >= 0:
                if position % _RECORD.size == _PID_OFFSET:
                    kind, _, parent, thread, time = _RECORD.unpack_from(buffer, position - _PID_OFFSET)
                    if kind == _RECORD_FORK and thread == pid:
                        yield time, parent
