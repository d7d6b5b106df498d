"""Measure how long a service on a replicated directory pauses when its group moves or a node shuts down.

    python -m bench.handover [--megabytes 100] [--files 3000] [--runs 3] [--only PART]

Requires root. Each node has a modeled disk that serves one request at a time. The service rewrites and syncs one block
every 10 ms, and the *pause* is the longest time between two completed writes. The *move* is the time from its last
write on one node to its first on the other. Each size is also run ten times as large.

An unrelated file lies outside the directory on the same file system, and has not been written back yet. If it is
*still being written*, its writer also keeps the disk busy for a third of the time. *Cached files* were created through
the Active, so that its kernel and both workers have them in memory. In a *burst*, the write-back of the whole unrelated
file starts together with the command, which the kernel otherwise does at a time of its own choice.
"""

import argparse
import itertools
import os
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.failover import describe_host, format_table
from hasys.lab.cluster import application_manifest, group_manifest, group_of
from hasys.lab.feed import Status
from hasys.lab.lab import missing
from hasys.lab.shell import until
from tests.support.lab.faults import machines
from tests.support.lab.instrumented import Cluster
from tests.support.lab.mount_namespace import unshare_mounts

GROUP, PATH = "shop", "/srv/handover"
LATENCY_SECONDS, BYTES_PER_SECOND = 0.0005, 50 << 20
TIMEOUT_SECONDS = 180.0
PARTS = ("unrelated", "burst", "shutdown", "cache", "failover")
_CHUNK = bytes(256 << 10)
_SERVICE = """
import os, sys, time
data, times = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), open(sys.argv[2], "a", buffering=1)
while True:
    os.pwrite(data, os.urandom(4096), 0)
    os.fdatasync(data)
    times.write(f"{time.monotonic()} {os.uname().nodename}\\n")
    time.sleep(0.01)
"""


class Result(NamedTuple):
    """The pause and the move in seconds, and the megabytes that the remaining nodes wrote to their disks meanwhile."""

    pause: float
    move: float
    written: float


class Scenario:
    """A cluster that runs the service."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._times = cluster, cluster.lab.record.data / "times"
        self._times.touch()
        self._writers: list[threading.Thread] = []
        # The directory must be on the node's disk before hasys starts, also after a reboot.
        script = f'[ -d {PATH} ] || mount --bind "$0/$(hostname)" /srv; mkdir -p {PATH}; exec "$@"'
        cluster.start(prefix=("sh", "-ec", script, str(cluster.lab.record.data)))
        cluster.wait_ready(TIMEOUT_SECONDS)
        command = [sys.executable, "-ISc", _SERVICE, f"{PATH}/block", str(self._times)]
        cluster.apply(
            group_manifest(GROUP)
            + f"---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {{name: data, group: {GROUP}}}\n"
            + f"spec: {{path: {PATH}}}\n"
            + application_manifest(command, "service", GROUP, {"after": ["data"]})
        )
        self._settle()

    def _settle(self) -> None:
        self._set_speed(0.0, float("inf"))
        self.active = self._cluster.settle(GROUP, redundant=bool(self._cluster.witness), timeout=TIMEOUT_SECONDS)
        self._cluster.wait_now(_is_in_sync, TIMEOUT_SECONDS, "the replicas to be in sync")
        (self.standby,) = set(self._cluster.nodes) - {self.active}

    def _set_speed(self, latency: float, bytes_per_second: float) -> None:
        for machine in map(self._cluster.machine, self._cluster.nodes):
            assert isinstance(machine, machines.FaultMachine)
            machine.adjustable_disks[machine.disk].set_speed(latency, bytes_per_second)

    def measure(self, action: Callable[[], object], load: Callable[[], AbstractContextManager[None]]) -> Result:
        """Run an action under a load, and then make the group redundant again."""
        with load():
            self._set_speed(LATENCY_SECONDS, BYTES_PER_SECOND)
            began, written = time.monotonic(), self._megabytes_written()
            action()
            ended = time.monotonic()
            until(lambda: len(self._writes_since(ended)) > 10, TIMEOUT_SECONDS, "the service to write", 0.1)
            pause = max(b - a for a, b in itertools.pairwise([began, *self._writes_since(began)]))
            pairs = itertools.pairwise(self._writes())
            move = sum(b - a for (a, old), (b, new) in pairs if old != new and b > began)
            written = {node: total - written[node] for node, total in self._megabytes_written().items()}
            self._set_speed(0.0, float("inf"))
        self._settle()
        return Result(pause, move, sum(written.values()))

    def _megabytes_written(self) -> dict[str, float]:
        running = (machine for machine in map(self._cluster.machine, self._cluster.nodes) if machine.on)
        devices = {machine.name: machine.disk.stat().st_dev for machine in running}
        return {
            node: int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) / 2048
            for node, device in devices.items()
        }

    def _writes(self) -> list[tuple[float, str]]:
        return [(float(at), node) for at, node in map(str.split, self._times.read_text().split("\n")[:-1])]

    def _writes_since(self, moment: float) -> list[float]:
        return [at for at, _ in self._writes() if at > moment]

    def run_in_burst(self, role: str, action: Callable[[], object]) -> None:
        path = self._cluster.machine(getattr(self, role)).disk / "backup"

        def write_back() -> None:
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

        self._writers.append(threading.Thread(target=write_back))
        self._writers[-1].start()
        action()

    def switch_over(self) -> None:
        self._cluster.hasys("switchover", GROUP, timeout=TIMEOUT_SECONDS)

    def shut_down(self, role: str) -> None:
        self._cluster.lab.shutdown(getattr(self, role), "node", TIMEOUT_SECONDS)

    def cut_power(self) -> None:
        self._cluster.lab.power_off(self.active)

    @contextmanager
    def unrelated_file(self, role: str, megabytes: int, *, keeps_writing: bool) -> Iterator[None]:
        disk, done = self._cluster.machine(getattr(self, role)).disk, threading.Event()
        with (disk / "backup").open("wb") as file:
            file.writelines(itertools.repeat(_CHUNK, (megabytes << 20) // len(_CHUNK)))

        def keep_writing() -> None:
            with (disk / "backup").open("ab", buffering=0) as file:
                while keeps_writing and not done.wait(3 * len(_CHUNK) / BYTES_PER_SECOND):
                    file.write(_CHUNK)
                    # This starts the write-back of as much as was added, as the kernel does at its dirty limit.
                    os.posix_fadvise(file.fileno(), file.tell() - len(_CHUNK), len(_CHUNK), os.POSIX_FADV_DONTNEED)

        self._writers = [threading.Thread(target=keep_writing)]
        self._writers[0].start()
        try:
            yield
        finally:
            done.set()
            for writer in self._writers:
                writer.join()
            (disk / "backup").unlink()

    @contextmanager
    def cached_files(self, count: int) -> Iterator[None]:
        script = f"cd $(mktemp -d -p {PATH}) && seq {count} | xargs touch && sync ."
        self._cluster.machine(self.active).run("sh", "-c", script, timeout=TIMEOUT_SECONDS)
        yield


def _is_in_sync(status: Status) -> bool:
    resources = group_of(status, GROUP)["resources"]
    return {copy["state"] for resource in resources for copy in resource.get("copies", ())} == {"Writing", "InStep"}


def measure_parts(scenario: Scenario, args: argparse.Namespace) -> list[list[str]]:
    """Return the rows of the table. Each ratio refers to the plain switchover or failover above it."""
    rows: list[list[str]] = []

    def add(
        title: str,
        action: Callable[[], object],
        load: Callable[[], AbstractContextManager[None]] = nullcontext,
        baseline: float = 0.0,
    ) -> float:
        pauses, moves, written = zip(*(scenario.measure(action, load) for _ in range(args.runs)), strict=True)
        pause: float = statistics.median(pauses)
        ratio, size = f"{pause / (baseline or pause):.2f}", f"{statistics.median(written):.0f} MB"
        rows.append([title, f"{pause:.2f} s", f"{max(pauses):.2f} s", ratio, f"{statistics.median(moves):.2f} s", size])
        print(*rows[-1], sep=", ", file=sys.stderr)
        return pause

    parts = args.only or (PARTS[:-1] if args.policy else PARTS)  # Without a witness, no failover is automatic.
    plain = add("switchover", scenario.switch_over)
    cases = itertools.product((False, True), ("active", "standby"), (args.megabytes, 10 * args.megabytes))
    for keeps_writing, role, size in cases if "unrelated" in parts else ():
        title = f"switchover, {size} MB unrelated on the {role.title()}" + ", still being written" * keeps_writing
        load = partial(scenario.unrelated_file, role, size, keeps_writing=keeps_writing)
        add(title, scenario.switch_over, load, plain)
    if "unrelated" in parts:  # The kernel may start to write the file back, which it considers every five seconds.
        load = partial(scenario.unrelated_file, "active", 10 * args.megabytes, keeps_writing=False)
        add(f"no move, {10 * args.megabytes} MB unrelated on the Active", partial(time.sleep, 6), load, plain)
    actions = {"switchover": scenario.switch_over, "no move": partial(time.sleep, 4)}
    bursts = ("switchover", "active"), ("switchover", "standby"), ("no move", "active")
    for event, role in bursts if "burst" in parts else ():
        load = partial(scenario.unrelated_file, role, 10 * args.megabytes, keeps_writing=False)
        title = f"{event}, burst of {10 * args.megabytes} MB on the {role.title()}"
        add(title, partial(scenario.run_in_burst, role, actions[event]), load, plain)
    for role in ("active", "standby") if "shutdown" in parts else ():
        add(f"shutdown of the {role.title()}", partial(scenario.shut_down, role), baseline=plain)
    for count in (args.files, 10 * args.files) if "cache" in parts else ():
        add(f"switchover, {count} cached files", scenario.switch_over, partial(scenario.cached_files, count), plain)
    if "failover" in parts:
        plain, size, count = add("failover", scenario.cut_power), 10 * args.megabytes, 10 * args.files
        load = partial(scenario.unrelated_file, "standby", size, keeps_writing=True)
        add(f"failover, {size} MB unrelated on the Standby, still being written", scenario.cut_power, load, plain)
        add(f"failover, {count} cached files", scenario.cut_power, partial(scenario.cached_files, count), plain)
    return rows


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=100, help="the smaller size of the unrelated file")
    parser.add_argument("--files", type=int, default=3000, help="the smaller number of cached files")
    parser.add_argument("--runs", type=int, default=3, help="measurements for each row")
    parser.add_argument("--only", action="append", choices=PARTS, help="default: all parts")
    parser.add_argument("--policy", choices=["safe"], help="use two nodes with this policy and no witness")
    args = parser.parse_args()
    if reason := missing():
        parser.error(reason)
    unshare_mounts()
    machines.INODES += 21 * args.files * args.runs
    with machines.FaultLab() as lab:
        cluster = Cluster(lab, witness=None, options=("--policy", args.policy)) if args.policy else Cluster(lab)
        rows = measure_parts(Scenario(cluster), args)
    print(describe_host())
    print(format_table(["event", "median pause", "longest", "ratio", "move", "written to disks"], rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
