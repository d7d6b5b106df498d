"""The loads of the endurance test.

Each load is a context manager that starts it on a settled cluster and stops it afterwards. It yields a function that
raises if the load has died, because a load that has ended proves nothing.
"""

import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.e2e.randomized.endurance import writer
from tests.support.lab.environment import GROUP, FailoverEnv
from tests.support.lab.remote_site import start_shop

MEMORY_CONTROLLER = Path("/sys/fs/cgroup/memory")
"""The memory controller of cgroup v1. The memory load is skipped on hosts without it."""
HOUR = 3600
SHOP, SHOP_ADDRESS = "shop", "10.77.0.105"
"""The name and the address of a group that has a replicated directory."""
HOG_BYTES = 256 << 20
"""The memory that the memory load allocates."""
PAGE_CACHE_BYTES = 48 << 20
"""The memory that remains for the page cache of all processes on all machines."""

BUSY_SCRIPT = "while True: pass"
FSYNC_SCRIPT = """
import os, sys
f = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
while True:
    os.pwrite(f, os.urandom(1 << 18), 0)
    os.fsync(f)
"""
SLEEPERS_SCRIPT = """
import os, signal, sys
for _ in range(int(sys.argv[1])):
    if not os.fork():
        signal.pause()
print("there", flush=True)
signal.pause()
"""
HOG_SCRIPT = """
import sys
held = b"x" * int(sys.argv[1])
print("there", flush=True)
while True:
    with open(sys.argv[2], "rb") as f:
        while f.read(1 << 20):
            pass
"""
"""A script that allocates memory, then repeatedly reads a file that is larger than the remaining memory.

This evicts all file-backed pages, including those of programs and libraries.
"""


class LoadDied(Exception):
    """The load ended prematurely."""


@dataclass
class LoadTarget:
    """The cluster and the node to which a load is applied."""

    env: FailoverEnv
    active: str
    memory_cgroup: Path | None
    """The memory cgroup of all machines, or None if the host has no memory controller."""

    @property
    def machine(self) -> Machine:
        return self.env.machine(self.active)


LivenessCheck = Callable[[], None]
Load = Callable[[LoadTarget], AbstractContextManager[LivenessCheck]]


@contextmanager
def cpu_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Run eight busy processes for each CPU."""
    count = 8 * (os.cpu_count() or 1)
    with _running(target.machine, [[sys.executable, "-c", BUSY_SCRIPT]] * count) as check_alive:
        yield check_alive


@contextmanager
def disk_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Run four writers that call fsync continually, on the disk that holds the Active's journal."""
    files = [target.machine.disk / f"scratch-{number}" for number in range(4)]
    with _running(target.machine, [[sys.executable, "-c", FSYNC_SCRIPT, str(file)] for file in files]) as check_alive:
        yield check_alive
    for file in files:
        file.unlink()


@contextmanager
def memory_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Exhaust the memory of all machines, without swap, so that file-backed pages are evicted continually.

    The pages of the large file are dropped once, so that they are charged to the reader inside the cgroup.
    """
    cgroup, large_file = target.memory_cgroup, target.machine.disk / "big"
    assert cgroup is not None
    limit, usage = cgroup / "memory.limit_in_bytes", cgroup / "memory.usage_in_bytes"
    with large_file.open("wb") as file:
        for _ in range(256):
            file.write(os.urandom(1 << 20))
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    limit.write_text(str(int(usage.read_text()) + HOG_BYTES + PAGE_CACHE_BYTES))
    enter_cgroup(cgroup)
    try:
        with _running(
            target.machine, [[sys.executable, "-c", HOG_SCRIPT, str(HOG_BYTES), str(large_file)]], wait_ready=True
        ) as check_alive:
            leave_cgroup(cgroup)
            yield check_alive
    finally:
        leave_cgroup(cgroup)
        limit.write_text("-1")
        large_file.unlink()


@contextmanager
def store_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Fill the store with 100,000 objects and update them continually, so that the store compacts its log."""
    cluster = target.env.cluster
    command = [sys.executable, str(Path(writer.__file__)), str(cluster.client_settings), "100000"]
    with _running(target.env.lab.client, [command], wait_ready=True) as check_alive:
        yield check_alive


@contextmanager
def process_scan_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Start 10,000 processes, and monitors that scan the process list every second."""
    monitors = [
        {
            "apiVersion": "hasys/v1",
            "kind": "Monitor",
            "metadata": {"name": f"look-{number}", "group": GROUP},
            "spec": {"process": {"patterns": [f"*no-such-program-{number}*"]}, "interval": "1s", "action": "Alert"},
        }
        for number in range(4)
    ]
    manifest = "\n---\n".join(json.dumps(m) for m in monitors)
    target.env.cluster.apply(manifest)
    try:
        with _running(
            target.machine, [[sys.executable, "-S", "-E", "-c", SLEEPERS_SCRIPT, "10000"]], wait_ready=True
        ) as check_alive:
            yield check_alive
    finally:
        target.env.cluster.hasys("config", "delete", "-f", "-", feed=manifest)


@contextmanager
def clock_jump_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Step the wall clock of each machine forward and backward by hours, at different moments."""
    members, rng = list(target.env.cluster.members), random.Random(1)

    def jump() -> None:
        name = rng.choice(members)
        offset = rng.randint(-5 * HOUR, 5 * HOUR)
        (target.env.machine(name).root / "run/clock").write_text(f"{offset}\n")

    try:
        yield jump
    finally:
        for name in members:
            (target.env.machine(name).root / "run/clock").write_text("0\n")


@contextmanager
def wan_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Replicate the writes of a client to a remote site, over a WAN link with delay and packet loss."""
    workload = start_shop(target.env.cluster, SHOP_ADDRESS)
    workload.start_client(SHOP_ADDRESS)
    acknowledged, progress_at = 0, time.monotonic()

    def check_alive() -> None:
        nonlocal acknowledged, progress_at
        if (count := len(workload.acknowledged())) > acknowledged:
            acknowledged, progress_at = count, time.monotonic()
        elif time.monotonic() > progress_at + 30:
            raise LoadDied(
                f"the client is not answered after {acknowledged} writes\n{target.env.cluster.diagnostics()}"
            )

    yield check_alive
    until(lambda: workload.replica_states().get("dr1") == "Following", 90, "the copy at the other site to follow")


@contextmanager
def no_load(target: LoadTarget) -> Iterator[LivenessCheck]:
    """Apply no load, as a baseline for the background activity of the host."""
    yield lambda: None


LOADS: dict[str, Load] = {
    "processors": cpu_load,
    "memory": memory_load,
    "disk": disk_load,
    "store": store_load,
    "scans": process_scan_load,
    "clock": clock_jump_load,
    "line": wan_load,
    "rest": no_load,
}


@contextmanager
def _running(machine: Machine, commands: list[list[str]], *, wait_ready: bool = False) -> Iterator[LivenessCheck]:
    """Run commands on a machine for the duration of the block.

    With ``wait_ready``, enter the block only after the first command has printed a line.
    """
    output = subprocess.PIPE if wait_ready else subprocess.DEVNULL
    before = set(machine.processes())
    processes = [machine.spawn(*command, output=output) for command in commands]

    def check_alive() -> None:
        for process, command in zip(processes, commands, strict=True):
            if process.poll() is not None:
                raise LoadDied(f"{' '.join(command)[:60]} ended with {process.returncode}")

    try:
        if wait_ready:
            assert processes[0].stdout is not None
            if not processes[0].stdout.readline():
                raise LoadDied(f"{' '.join(commands[0])[:60]} did not begin")
        yield check_alive
    finally:
        pattern = commands[0][-1] if wait_ready else commands[0][2]
        _kill_matching(machine, pattern, before)
        for process in processes:
            process.wait()


def _kill_matching(machine: Machine, pattern: str, before: set[int]) -> None:
    """Kill the processes whose command line contains ``pattern``, until only those in ``before`` are left."""

    def kill_and_check() -> bool:
        machine.kill_all(pattern)
        return not any(pid not in before for pid in machine.processes(pattern))

    until(kill_and_check, 60.0, f"{pattern[:20]} to be gone")


@contextmanager
def memory_cgroup() -> Iterator[Path | None]:
    """Yield a memory cgroup that contains this process and its future children, or None without a controller."""
    if not MEMORY_CONTROLLER.is_dir():
        yield None
        return
    cgroup = MEMORY_CONTROLLER / f"hasys-endurance-{os.getpid()}"
    cgroup.mkdir()
    enter_cgroup(cgroup)
    try:
        yield cgroup
    finally:
        leave_cgroup(cgroup)
        until(lambda: _try_remove(cgroup), 30.0, f"{cgroup} to be empty")


def enter_cgroup(cgroup: Path) -> None:
    """Move this process into the cgroup, so that its future children are charged to the cgroup."""
    (cgroup / "cgroup.procs").write_text(str(os.getpid()))


def leave_cgroup(cgroup: Path | None) -> None:
    """Move this process to the root cgroup, so that the test itself does not run short of memory."""
    if cgroup is not None:
        (MEMORY_CONTROLLER / "cgroup.procs").write_text(str(os.getpid()))


def _try_remove(cgroup: Path) -> bool:
    for pid in (cgroup / "cgroup.procs").read_text().split():
        with suppress(ProcessLookupError):
            (MEMORY_CONTROLLER / "cgroup.procs").write_text(pid)
    try:
        cgroup.rmdir()
    except OSError:
        return False
    return True
