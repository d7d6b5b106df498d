"""Measure the memory of the Active's worker while ``find`` reads the status of every file and directory.

    python -m bench.worker_memory [--objects 300000] [--walks 1] [--exported]

Requires root. A quarter of the objects are directories. The tree is in an ext4 image, which needs about 600 bytes for
each object. It has two parts, so that one run covers ``--objects`` and ten times as many. The baselines are the idle
worker, and the time of the same ``find`` in the underlying directory.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.failover import describe_host, format_table
from tests.support.directories.environment import create_environment
from tests.support.volatile_disk import VolatileDisk

_IN_NAMESPACE_ENV = "HASYS_BENCH_INSIDE"


def create_objects(root: str, count: int) -> None:
    """Create directories with three empty files each."""
    for number in range(count // 4):
        directory = f"{root}/{number // 1000}/directory-{number}"
        os.makedirs(directory)
        for name in ("index.html", "picture.jpeg", "description.txt"):
            os.mknod(f"{directory}/{name}")


def peak_megabytes(pid: int) -> float:
    """Return the largest resident set that a process has had."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def _find_seconds(path: str) -> float:
    start = time.monotonic()
    subprocess.run(["find", path, "-size", "+1G"], check=True)
    return time.monotonic() - start


def measure(base: Path, objects: int, walks: int, exported: bool) -> Iterator[tuple[str, ...]]:
    """Yield a row for each size and walk."""
    with create_environment(base, 1, directories={"data": {"exported": exported}}) as env:
        (node,) = env.nodes
        VolatileDisk(node.path, base / "n1.ext4", "-b", "1024", "-N", str(12 * objects + 100_000))
        create_objects(f"{node.path}/all/tenth", objects)
        create_objects(f"{node.path}/all/rest", 9 * objects)
        sizes = {"all/tenth": objects, "all": 10 * objects}
        plain = {part: _find_seconds(f"{node.path}/{part}") for part in sizes}
        env.start()
        assert node.worker is not None
        idle = peak_megabytes(node.worker.pid)
        yield "0", f"{idle:.0f} MB", "1.0", "", ""
        for part in ("all/tenth", *["all"] * walks):
            seconds, peak = _find_seconds(f"{node.path}/{part}"), peak_megabytes(node.worker.pid)
            yield f"{sizes[part]:,}", f"{peak:.0f} MB", f"{peak / idle:.1f}", f"{seconds:.1f} s", f"{plain[part]:.1f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--objects", type=int, default=300_000)
    parser.add_argument("--walks", type=int, default=1, help="over the whole tree")
    parser.add_argument("--exported", action="store_true", help="as with an NFS share")
    args = parser.parse_args()
    if _IN_NAMESPACE_ENV not in os.environ:
        argv = ["unshare", "--mount", sys.executable, "-m", "bench.worker_memory", *sys.argv[1:]]
        os.execvpe(argv[0], argv, {**os.environ, _IN_NAMESPACE_ENV: "1", "HASYS_DIRECTORY_TIMEOUT": "180"})
    with tempfile.TemporaryDirectory() as base:
        rows = list(measure(Path(base), args.objects, args.walks, args.exported))
    print(describe_host())
    print(format_table(("objects", "peak memory", "to idle", "find", "find, plain"), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
