"""Compare a replicated directory with a plain directory and GlusterFS, on the same disk in the same run.

    python -m bench.replication [--goals] [--only tar] [--mode WriteBack] [--gluster] [--rounds 3] [--json FILE]

Requires root. For each write mode, two workers on this machine replicate a directory over mutual TLS on loopback.
GlusterFS likewise runs two bricks of a replicated volume on this machine, with the same scheduling priority. One
volume has write-behind off, and acknowledges writes as late as the default mode. The other has it on, which corresponds
to WriteBack. ``--goals`` selects a short run of the most important workloads.

The products take turns in each round. The ratios are medians over all rounds, and the rate is the best of any round.
The CPU time is what the replication processes used in all rounds. Other load on the machine affects it least.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

import psutil

from bench.directories import MIB, create_rate, scattered_write_rate, sequential_write_rate, synced_write_rate
from bench.failover import describe_host, format_table
from bench.pgbench import transaction_rate
from bench.source_tree import extract_rate, remove_rate
from tests.support.directories.environment import create_environment

HOST_ADDRESS = "10.99.0.1"
"""The address of this machine in a private network namespace. GlusterFS rejects loopback addresses."""
IN_NAMESPACE_ENV = "HASYS_BENCH_INSIDE"
NICE_PREFIX = ("nice", "-n", "-10")
"""Gives GlusterFS the priority that the hasys workers give themselves, because other programs may be running."""


WORKLOADS: dict[str, tuple[str, Callable[[str], float]]] = {
    "write 128 KiB": ("MB/s", lambda d: sequential_write_rate(d, 128 << 10, 64 * MIB) / 1e6),
    "write 1 MiB": ("MB/s", lambda d: sequential_write_rate(d, MIB, 64 * MIB) / 1e6),
    "write 1 MiB, fsync": ("MB/s", lambda d: sequential_write_rate(d, MIB, 256 * MIB, synced=True) / 1e6),
    "write 4 KiB": ("/s", lambda d: scattered_write_rate(d, 8000)),
    "write 4 KiB, one fsync": ("/s", lambda d: scattered_write_rate(d, 8000, synced=True)),
    "write 4 KiB, fdatasync": ("/s", lambda d: synced_write_rate(d, 1, 300)),
    "write 4 KiB, fdatasync, 4 writers": ("/s", lambda d: synced_write_rate(d, 4, 150)),
    "create": ("/s", lambda d: create_rate(d, 300)),
    "tar x": ("files/s", extract_rate),
    "rm -r": ("files/s", remove_rate),
    "pgbench, 8 clients": ("/s", lambda d: transaction_rate(d, 8, 4)),
}
GOAL_WORKLOADS = ("write 4 KiB", "write 1 MiB", "write 1 MiB, fsync", "tar x", "rm -r", "pgbench, 8 clients")
MODES = {"WriteThrough": "hasys", "WriteBack": "hasys-write-back"}
"""The name of the replicated directory in each write mode."""
PEERS = {"GlusterFS": False, "GlusterFS-write-behind": True}
"""The GlusterFS volumes, and whether each uses write-behind."""


@contextmanager
def hasys_directory(root: Path, write_back: bool = False) -> Iterator[str]:
    """Yield the path of a directory that two workers replicate."""
    with create_environment(root, loss_timeout=10.0, direct=True, write_back=("data",) if write_back else ()) as pair:
        pair.start()
        pair.wait_in_sync(*pair.nodes)
        yield str(pair.nodes[0].path)


@contextmanager
def gluster_daemon(root: Path) -> Iterator[None]:
    """Run the management daemon of GlusterFS, with its state below ``root``."""
    state_dirs = {"lib": "/var/lib/glusterd", "log": "/var/log/glusterfs", "run": "/run/gluster"}
    for name, path in state_dirs.items():
        (root / name).mkdir(parents=True)
        Path(path).mkdir(exist_ok=True)
        subprocess.run(["mount", "--bind", root / name, path], check=True)
    daemon = subprocess.Popen([*NICE_PREFIX, "glusterd", "-N", f"--pid-file={root}/pid"])
    try:
        for _ in range(100):
            if subprocess.run(["gluster", "--mode=script", "pool", "list"], capture_output=True).returncode == 0:
                break
            time.sleep(0.1)
        yield
    finally:
        daemon.terminate()
        daemon.wait()
        for path in state_dirs.values():
            subprocess.run(["umount", path], check=True)


@contextmanager
def gluster_volume(root: Path, write_behind: bool) -> Iterator[str]:
    """Yield the mount point of a replicated GlusterFS volume with two bricks."""

    def volume(command: str, *args: str) -> None:
        argv = ["gluster", "--mode=script", "volume", command, root.name, *args]
        subprocess.run(argv, check=True, stdout=subprocess.DEVNULL)

    with ExitStack() as stack:
        (root / "mnt").mkdir(parents=True)
        volume("create", "replica", "2", *(f"{HOST_ADDRESS}:{root}/brick{number}" for number in (1, 2)), "force")
        volume("set", "performance.write-behind", "on" if write_behind else "off")
        volume("start")
        stack.callback(volume, "stop", "force")
        client = ["glusterfs", f"--volfile-server={HOST_ADDRESS}", f"--volfile-id={root.name}", str(root / "mnt")]
        subprocess.run([*NICE_PREFIX, *client], check=True)
        while not os.path.ismount(root / "mnt"):
            time.sleep(0.1)
        stack.callback(subprocess.check_call, ["umount", str(root / "mnt")])
        yield str(root / "mnt")


def cpu_seconds(root: Path) -> float:
    """Return the total CPU seconds of all processes whose command line has a path below ``root``."""
    total = 0.0
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if any(f"{root}/" in arg for arg in process.cmdline()):
                times = process.cpu_times()
                total += times.user + times.system
    return total


def run_settled(run: Callable[[str], float], path: str) -> float:
    """Run a workload, and then wait until every replica has applied it, so that it does not slow down the next one."""
    rate = run(path)
    directory = os.open(path, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)
    return rate


def select_workloads(names: Iterable[str], patterns: Sequence[str] | None) -> list[str]:
    """Return the names that contain one of the patterns, or all names if there is none."""
    return [name for name in names if not patterns or any(pattern in name for pattern in patterns)]


def format_ratio(ratio: float) -> str:
    """Format a ratio of rates. A small one also gets its reciprocal, which is the ratio of the times."""
    return f"{ratio:.2f}" if ratio >= 0.5 else f"{ratio:.2f} (1/{1 / ratio:.1f})"


def measure(workload: str, targets: Mapping[str, str], root: Path, rounds: int) -> dict[str, Any]:
    """Run a workload in all targets, and return its entry of the JSON output."""
    unit, run = WORKLOADS[workload]
    samples, cpu_used = [], dict.fromkeys(list(targets)[1:], 0.0)
    for _ in range(rounds):
        sample = {}
        for name, path in targets.items():
            before = cpu_seconds(root / name)
            sample[name] = run_settled(run, path)
            if name in cpu_used:
                cpu_used[name] += cpu_seconds(root / name) - before
        samples.append(sample)
    pairs = [*((name, "plain") for name in cpu_used), *product(targets.keys() & MODES.values(), targets.keys() & PEERS)]
    return {
        "unit": unit,
        "best": {name: max(sample[name] for sample in samples) for name in targets},
        "ratio": {f"{a}/{b}": median(sample[a] / sample[b] for sample in samples) for a, b in sorted(pairs)},
        "seconds": cpu_used,
    }


def format_results(results: Mapping[str, Mapping[str, Any]]) -> str:
    """Return a table with one row for each workload and target."""
    rows = []
    for workload, result in results.items():
        for name, best in result["best"].items():
            ratios = (result["ratio"].get(f"{name}/{other}") for other in ("plain", *PEERS))
            cpu = f"{result['seconds'][name]:.2f}" if name != "plain" else ""
            rate = f"{best:,.0f} {result['unit']}"
            rows.append((workload, name, rate, *(format_ratio(ratio) if ratio else "" for ratio in ratios), cpu))
    return format_table(("load", "directory", "rate", "to plain", "to GlusterFS", "with write-behind", "CPU s"), rows)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", action="append", help="workloads whose name contains this; may be repeated")
    parser.add_argument("--goals", action="store_true", help="fewer workloads, and GlusterFS only in large writes")
    parser.add_argument("--mode", action="append", choices=MODES, help="only this write mode")
    parser.add_argument("--at", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    parser.add_argument("--gluster", action="store_true", help="also GlusterFS, if it is installed")
    parser.add_argument("--json", type=Path)
    args = parser.parse_args(arguments)
    if IN_NAMESPACE_ENV not in os.environ:
        argv = ["unshare", "--net", "--mount", sys.executable, "-m", "bench.replication", *(arguments or sys.argv[1:])]
        os.execvpe(argv[0], argv, {**os.environ, IN_NAMESPACE_ENV: "1"})
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{HOST_ADDRESS}/32", "dev", "lo"], check=True)
    results = {}
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.at)))
        root.chmod(0o755)  # PostgreSQL runs as its own user
        (root / "plain").mkdir()
        targets, peers = {"plain": str(root / "plain")}, {}
        if args.gluster:
            stack.enter_context(gluster_daemon(root / "glusterd"))
            for name, write_behind in PEERS.items():
                peers[name] = stack.enter_context(gluster_volume(root / name, write_behind))
        for mode in args.mode or MODES:
            targets[MODES[mode]] = stack.enter_context(hasys_directory(root / MODES[mode], mode == "WriteBack"))
        for workload in select_workloads(GOAL_WORKLOADS if args.goals else WORKLOADS, args.only):
            with_peers = not args.goals or "MiB" in workload
            results[workload] = measure(workload, targets | peers if with_peers else targets, root, args.rounds)
            ratios = results[workload]["ratio"].items()
            print(workload, *(f"{name} {format_ratio(ratio)}" for name, ratio in ratios), sep=", ", file=sys.stderr)
    print(describe_host())
    print(format_results(results))
    if args.json:
        args.json.write_text(json.dumps(results, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
