"""Compare a replicated directory with a plain directory and GlusterFS, on the same disk in the same run.

    python -m bench.replication [--rounds 3] [--only write] [--at /srv] [--gluster] [--json FILE]

Requires root. Two workers on this machine replicate a directory over mutual TLS on loopback, and both acknowledge each
change. GlusterFS likewise runs two bricks of a replicated volume on this machine. It has the same scheduling priority,
and write-behind is off so that it acknowledges writes equally late.

The products take turns in each round. The ratio is the median over all rounds, and the absolute values are the best of
any round. The last columns show the CPU seconds that the replication processes used in all rounds. Other load on the
machine affects those values least.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from statistics import median

import psutil

from bench.directories import MIB, create_rate, scattered_write_rate, sequential_write_rate, synced_write_rate
from bench.failover import describe_host, format_table
from bench.pgbench import transaction_rate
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
    "write 4 KiB": ("/s", lambda d: scattered_write_rate(d, 2000)),
    "write 4 KiB, fdatasync": ("/s", lambda d: synced_write_rate(d, 1, 300)),
    "write 4 KiB, fdatasync, 4 writers": ("/s", lambda d: synced_write_rate(d, 4, 150)),
    "create": ("/s", lambda d: create_rate(d, 300)),
    "pgbench, 8 clients": ("/s", lambda d: transaction_rate(d, 8, 5)),
}


@contextmanager
def hasys_directory(root: Path) -> Iterator[str]:
    """Yield the path of a directory that two workers replicate."""
    with create_environment(root, loss_timeout=10.0, direct=True) as pair:
        pair.init_replica_set()
        for node in pair.nodes:
            node.start()
        pair.nodes[0].promote()
        pair.wait_in_sync(*pair.nodes)
        yield str(pair.nodes[0].path)


@contextmanager
def gluster_volume(root: Path) -> Iterator[str]:
    """Yield the mount point of a replicated GlusterFS volume with two bricks."""
    state_dirs = {"lib": "/var/lib/glusterd", "log": "/var/log/glusterfs", "run": "/run/gluster"}
    for name, path in state_dirs.items():
        (root / name).mkdir(parents=True)
        Path(path).mkdir(exist_ok=True)
        subprocess.run(["mount", "--bind", root / name, path], check=True)
    (root / "mnt").mkdir()
    daemon = subprocess.Popen([*NICE_PREFIX, "glusterd", "-N", f"--pid-file={root}/pid"])
    try:
        for _ in range(100):
            if subprocess.run(["gluster", "--mode=script", "pool", "list"], capture_output=True).returncode == 0:
                break
            time.sleep(0.1)
        bricks = [f"{HOST_ADDRESS}:{root}/brick{number}" for number in (1, 2)]
        for volume_args in (
            ["create", "copies", "replica", "2", *bricks, "force"],
            ["set", "copies", "performance.write-behind", "off"],
            ["start", "copies"],
        ):
            subprocess.run(["gluster", "--mode=script", "volume", *volume_args], check=True, stdout=subprocess.DEVNULL)
        client = ["glusterfs", f"--volfile-server={HOST_ADDRESS}", "--volfile-id=copies", str(root / "mnt")]
        subprocess.run([*NICE_PREFIX, *client], check=True)
        while not os.path.ismount(root / "mnt"):
            time.sleep(0.1)
        yield str(root / "mnt")
        subprocess.run(["umount", root / "mnt"], check=True)
        stop = ["gluster", "--mode=script", "volume", "stop", "copies", "force"]
        subprocess.run(stop, check=True, stdout=subprocess.DEVNULL)
    finally:
        daemon.terminate()
        daemon.wait()
        for path in state_dirs.values():
            subprocess.run(["umount", path], check=True)


def cpu_seconds(root: Path) -> float:
    """Return the total CPU seconds of all processes whose command line mentions ``root``."""
    total = 0.0
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if any(str(root) in arg for arg in process.cmdline()):
                times = process.cpu_times()
                total += times.user + times.system
    return total


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="loads whose name has this")
    parser.add_argument("--at", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    parser.add_argument("--gluster", action="store_true", help="also GlusterFS, if it is installed")
    parser.add_argument("--json", type=Path)
    args = parser.parse_args(arguments)
    if IN_NAMESPACE_ENV not in os.environ:
        argv = ["unshare", "--net", "--mount", sys.executable, "-m", "bench.replication", *(arguments or sys.argv[1:])]
        return subprocess.run(argv, env={**os.environ, IN_NAMESPACE_ENV: "1"}).returncode
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{HOST_ADDRESS}/32", "dev", "lo"], check=True)
    rows, results = [], {}
    ratio: dict[str, float] = {}
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.at)))
        root.chmod(0o755)  # PostgreSQL runs as its own user
        (root / "plain").mkdir()
        targets = {"plain": str(root / "plain"), "hasys": stack.enter_context(hasys_directory(root / "hasys"))}
        if args.gluster:
            targets["GlusterFS"] = stack.enter_context(gluster_volume(root / "glusterfs"))
        for workload, (unit, run) in WORKLOADS.items():
            if args.only not in workload:
                continue
            rounds, cpu_used = [], dict.fromkeys(list(targets)[1:], 0.0)
            for _ in range(args.rounds):
                sample = {}
                for name, path in targets.items():
                    before = cpu_seconds(root / name.lower())
                    sample[name] = run(path)
                    if name in cpu_used:
                        cpu_used[name] += cpu_seconds(root / name.lower()) - before
                rounds.append(sample)
            best = {name: max(sample[name] for sample in rounds) for name in targets}
            ratio = {f"{name}/plain": median(sample[name] / sample["plain"] for sample in rounds) for name in cpu_used}
            if args.gluster:
                ratio["hasys/GlusterFS"] = median(sample["hasys"] / sample["GlusterFS"] for sample in rounds)
            results[workload] = {"unit": unit, "best": best, "ratio": ratio, "seconds": cpu_used}
            cells = (*(f"{best[name]:,.0f}" for name in targets), *(f"{r:.2f}" for r in ratio.values()))
            rows.append((workload, unit, *cells, *(f"{seconds:.2f}" for seconds in cpu_used.values())))
    print(describe_host())
    print(format_table(("load", "unit", *targets, *ratio, *(f"{name}: s" for name in cpu_used)), rows))
    if args.json:
        args.json.write_text(json.dumps(results, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
