"""Measure how much of a first sync and of a verification is repeated after an interruption, and the rate limit.

    python -m bench.resumption [--megabytes 100] [--at /srv]

Requires root. Two workers on this machine replicate one file of the given size, and then of ten times that size. Each
kind of work runs once without interruption, as the baseline, and once with an interruption after about 70 %. The
Active's worker is killed during the sync, and the group is switched over during the verification. The figures are the
bytes that the Active's workers read, as the kernel counts them. The Standby starts with a file of its own, so that
the sync quarantines whatever it cannot explain. Each block is read twice, first by a thread and then from the cache.
"""

import argparse
import os
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from bench.failover import describe_host
from hasys.directories import control_protocol
from tests.support.directories import environment
from tests.support.directories.environment import NEVER_DROPPED, Environment, Node, wait_until
from tests.support.directories.verdicts import SAME_VERDICT

INTERRUPTED_AT = 0.7
LIMITED_SECONDS = 10
"""The rate limit is chosen so that a verification takes this long."""


def bytes_read(node: Node) -> int:
    """Return the bytes that the node's current worker has read with system calls."""
    assert node.worker is not None
    return int(Path(f"/proc/{node.worker.pid}/io").read_text("ascii").split()[1])


def sync(env: Environment, size: int, interruption: int) -> int:
    """Fill the Standby, and return the bytes read. The Active is killed once it has read ``interruption`` bytes."""
    n1, n2 = env.nodes
    with (n1.path / "large").open("wb") as file:
        file.writelines([os.urandom(10**6)] * (size // 10**6))
        os.fsync(file.fileno())
    (n2.path / "own").write_bytes(b"x")
    env.init_replica_set()
    n1.start()
    n1.promote()
    total = -bytes_read(n1)
    n2.start()
    if interruption:
        wait_until(lambda: total + bytes_read(n1) >= interruption, "the interruption is due", n1)
        total += bytes_read(n1)
        n1.kill()
        n1.start()
        total -= bytes_read(n1)
        n1.promote()
    env.wait_in_sync(n1, n2)
    return total + bytes_read(n1)


def verify(env: Environment, limit: int, interruption: int) -> tuple[int, float]:
    """Verify the replicas, and return the bytes read and the seconds. ``interruption`` is as for :func:`sync`."""
    active, other = env.nodes
    assert active.settings is not None
    active.events.clear()
    active.send(replace(active.settings, compare_limit=limit))
    total, started = -bytes_read(active), time.monotonic()
    active.send(control_protocol.Verify())
    if interruption:
        wait_until(lambda: total + bytes_read(active) >= interruption, "the interruption is due", active)
        total += bytes_read(active) - bytes_read(other)
        active.stop()
        active.start()
        other.promote()
        active = other
    wait_until(lambda: SAME_VERDICT in active.event_log(), "the verification ends", active)
    return total + bytes_read(active), time.monotonic() - started


def measure(size: int, parent: str | None) -> None:
    """Print the figures for a file of ``size`` bytes."""
    limit, settings = size // LIMITED_SECONDS, {"direct": True, **NEVER_DROPPED}
    with tempfile.TemporaryDirectory(dir=parent) as base, environment.create_environment(Path(base), **settings) as env:
        whole_sync = sync(env, size, 0)
        whole, unlimited_seconds = verify(env, 0, 0)
        _, seconds = verify(env, limit, 0)
        resumed, _ = verify(env, limit, int(INTERRUPTED_AT * whole))
    with tempfile.TemporaryDirectory(dir=parent) as base, environment.create_environment(Path(base), **settings) as env:
        resumed_sync = sync(env, size, int(INTERRUPTED_AT * whole_sync))
        kept = sum(file.stat().st_size for file in env.nodes[1].path.glob(".hasys/kept-*/*large"))
    print(f"{size / 1e6:.0f} MB")
    for label, baseline, actual in (("first sync", whole_sync, resumed_sync), ("verification", whole, resumed)):
        print(
            f"  {label}: {baseline / 1e6:.0f} MB read, {actual / 1e6:.0f} MB if interrupted, "
            f"ratio {actual / baseline:.2f}"
        )
    print(f"  quarantined after the interruption: {kept / 1e6:.0f} MB")
    print(
        f"  verification: {size / unlimited_seconds / 1e6:.0f} MB/s, and {size / seconds / 1e6:.1f} MB/s "
        f"with a limit of {limit / 1e6:.0f} MB/s, ratio {size / seconds / limit:.2f}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=100, help="the smaller size of the file")
    parser.add_argument("--at", help="the directory in which the replicas are created")
    arguments = parser.parse_args()
    environment.TIMEOUT_SECONDS = 60.0 + arguments.megabytes
    print(describe_host())
    for factor in (1, 10):
        measure(factor * arguments.megabytes * 10**6, arguments.at)


if __name__ == "__main__":
    main()
