"""Memory pressure on one machine, within a cgroup of the memory controller of cgroup v1."""

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.registry import pids_below
from hasys.lab.shell import until

CONTROLLER = Path("/sys/fs/cgroup/memory")
LIMIT_BYTES = 256 << 20
"""The limit for what the machine allocates during the fault. Its earlier pages stay charged to the host."""
_HOG = f"""
import os, sys, tempfile, time
open("/proc/self/oom_score_adj", "w").write("1000")
open(sys.argv[1], "w").write("0")
held, file = b"x" * {LIMIT_BYTES * 3 // 4}, tempfile.TemporaryFile(dir=sys.argv[2])
file.truncate({LIMIT_BYTES})
for count in range(36000):
    os.pread(file.fileno(), 4 << 20, (count << 22) % {LIMIT_BYTES})
    time.sleep(0.05)
"""
"""Holds most of the memory, and keeps the rest full of cached pages, so that each allocation has to reclaim some."""


@contextmanager
def pressure(machine: Machine) -> Iterator[Path]:
    """Keep a machine at its memory limit until the block ends or the machine reboots. Yields the cgroup."""
    (own,) = re.findall(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())
    cgroup = CONTROLLER / own / f"hasys-lab.{machine.record.id}.{machine.name}"  # The limits of the test still apply.
    cgroup.mkdir()
    try:
        (cgroup / "memory.limit_in_bytes").write_text(str(LIMIT_BYTES))
        _move(pids_below(machine.cgroup), cgroup)
        with subprocess.Popen([sys.executable, "-ISc", _HOG, cgroup / "cgroup.procs", machine.record.data]) as hog:
            try:
                yield cgroup
            finally:
                hog.kill()
    finally:
        until(lambda: _try_remove(cgroup), 10, f"the removal of {cgroup}")


def _move(pids: Iterable[int | str], cgroup: Path) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            (cgroup / "cgroup.procs").write_text(str(pid))


def _try_remove(cgroup: Path) -> bool:
    _move((cgroup / "cgroup.procs").read_text().split(), cgroup.parent)
    with suppress(OSError):  # A process has forked meanwhile.
        cgroup.rmdir()
    return not cgroup.exists()
