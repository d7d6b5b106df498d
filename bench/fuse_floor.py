"""Measure what FUSE alone costs, and what passthrough and io_uring would save.

    python -m bench.fuse_floor [--rounds 3] [--only tar] [--server write-back] [--enable-uring] [--at /srv]

Requires root and a C compiler. The server is ``fuse_floor.c``, which passes each request to the directory underneath
and replicates nothing. Its ratio to the plain directory is therefore an upper bound for a replicated directory. The
exception is pgbench, because hasys starts the fsync of a commit before the database requests it.

The kernel offers FUSE over io_uring only while a module parameter is set. ``--enable-uring`` sets it for the moment of
mounting. Servers that the kernel does not support are left out.
"""

import argparse
import os
import resource
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median

from bench import directories, replication
from bench.failover import describe_host, format_table
from hasys.directories.fuse.protocol import MAX_IO_BYTES

SERVERS = {
    "write-through": (),
    "write-back": ("writeback",),
    "write-back, two copies": ("writeback", "mirror"),
    "passthrough": ("passthrough",),
    "io_uring": ("writeback", "uring"),
    "io_uring, thread per CPU": ("writeback", "uring", "pinned"),
}
READ_WORKLOADS = {name: directories.WORKLOADS[name] for name in ("read", "read again")}
WORKLOADS = {name: replication.WORKLOADS[name] for name in replication.GOAL_WORKLOADS} | READ_WORKLOADS
URING_PARAMETER = Path("/sys/module/fuse/parameters/enable_uring")
_UNSUPPORTED_STATUS = 2


def is_meaningful(options: Sequence[str], workload: str) -> bool:
    """Return whether a server says something about replicated directories in this workload."""
    if "passthrough" in options:  # writes would bypass the server, and so the replication
        return workload in READ_WORKLOADS
    if "mirror" in options:  # only file data is copied
        return workload.startswith(("write", "pgbench"))
    return not ("uring" in options and workload.startswith("pgbench"))  # these servers block during an fsync


@contextmanager
def uring_enabled() -> Iterator[None]:
    """Let new FUSE mounts use io_uring, and restore the kernel's setting afterwards."""
    previous = URING_PARAMETER.read_text()
    URING_PARAMETER.write_text("Y")
    try:
        yield
    finally:
        URING_PARAMETER.write_text(previous)


@contextmanager
def serve(program: Path, path: Path, options: Sequence[str]) -> Iterator[bool]:
    """Mount the server over a new directory, and yield whether the kernel supports its options."""
    path.mkdir()
    with subprocess.Popen([*replication.NICE_PREFIX, program, path, *options], stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        try:
            mounted = bool(server.stdout.readline())
            if mounted:
                device = path.stat().st_dev
                Path(f"/sys/class/bdi/0:{os.minor(device)}/read_ahead_kb").write_text(str(MAX_IO_BYTES >> 10))
            else:
                assert server.wait() == _UNSUPPORTED_STATUS, "the server did not start"
            yield mounted
        finally:
            subprocess.run(["umount", "--lazy", path], check=False)
            server.kill()


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", action="append", help="workloads whose name contains this; may be repeated")
    parser.add_argument("--server", action="append", choices=SERVERS, help="only this server; may be repeated")
    parser.add_argument("--enable-uring", action="store_true", help=f"set {URING_PARAMETER} while mounting")
    parser.add_argument("--at", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    args = parser.parse_args(arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    rows = []
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.at)))
        root.chmod(0o755)  # PostgreSQL runs as its own user
        (root / "plain").mkdir()
        subprocess.run(["cc", "-O2", "-pthread", "-o", root / "server", Path(__file__).with_suffix(".c")], check=True)
        paths = {}
        with ExitStack() as mounting:
            if args.enable_uring and URING_PARAMETER.exists():
                mounting.enter_context(uring_enabled())
            for number, name in enumerate(args.server or SERVERS):
                if stack.enter_context(serve(root / "server", root / str(number), SERVERS[name])):
                    paths[name] = str(root / str(number))
        for workload in replication.select_workloads(WORKLOADS, args.only):
            unit, run = WORKLOADS[workload]
            targets = {"plain": str(root / "plain")}
            targets |= {name: path for name, path in paths.items() if is_meaningful(SERVERS[name], workload)}
            rounds = [
                {name: replication.run_settled(run, path) for name, path in targets.items()} for _ in range(args.rounds)
            ]
            ratios = {name: median(sample[name] / sample["plain"] for sample in rounds) for name in targets}
            cells = (replication.format_ratio(ratios[name]) if name in ratios else "" for name in paths)
            rows.append((workload, f"{max(sample['plain'] for sample in rounds):,.0f} {unit}", *cells))
    print(describe_host())
    print(format_table(("load", "plain", *paths), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
