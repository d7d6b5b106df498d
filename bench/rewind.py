"""Measure how much pg_rewind copies when a crashed PostgreSQL primary returns, on a small and on a large disk.

    python -m bench.rewind [--gigabytes 1.5]

Requires root and Debian's postgresql. Two real servers keep their data in /dev/shm, which needs about 2.5 times the
given size. The size of their disk is a model: hasys is told the given size, and then ten times as much. The database
first writes as much WAL as a tenth of that disk holds. In the baseline, the standby retains as much WAL as the primary.
"""

import argparse
import re
import time
from unittest.mock import patch

import anyio

from bench.failover import describe_host
from hasys.resources.postgresql import wal_retention
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.slots import standby
from tests.integration.postgresql.kernel.slot_helpers import start_cluster, wait_for_query

CHECKPOINT_BYTES = 32 << 20
"""The WAL between two checkpoints."""


async def measure(disk: int, standby_keep: int) -> tuple[int, float]:
    """Return the megabytes that pg_rewind copied, and the seconds until the former primary was in sync."""
    space = wal_retention.WalSpace(disk, disk)
    model = {"measure_wal_space": lambda _: space, "MIN_KEEP_BYTES": 0, "STANDBY_KEEP_BYTES": standby_keep}
    # The WAL of days is written in seconds, so the standby must advance its slots more often too.
    with patch.multiple(wal_retention, **model), patch.multiple(standby, IDLE_SYNC_SECONDS=0.1, CHECK_SECONDS=0.1):
        async with start_cluster(2, "max_wal_size = 1GB") as env:
            old, new = env.primary, env.sync_standby
            for _ in range(disk // 10 // CHECKPOINT_BYTES + 2):
                await old.query(
                    f"select pg_logical_emit_message(true, '', repeat('x', {CHECKPOINT_BYTES}))", timeout=99
                )
                await old.query("checkpoint", timeout=99)
                position = await old.query_value("select pg_current_wal_flush_lsn()")
                await wait_for_query(new, "select pg_last_wal_replay_lsn() >= $1", position)
                await new.query("checkpoint", timeout=99)
            await old.power_off()
            await env.promote(new)
            old.clear_history()
            began = time.monotonic()
            await old.start_standby()
            await env.wait_for_sync_standby(new, old)
            assert ReplicaState.COPYING not in old.states, "the former primary was cloned"
            kilobytes = re.findall(r"/(\d+) kB", old.replica._context.server.tool_output)[-1]
            return int(kilobytes) >> 10, time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, default=1.5, help="the size of the smaller disk")
    size = parser.parse_args().gigabytes
    print(
        f"{describe_host()}\n\n| | {size:g} GB disk | {10 * size:g} GB disk | Ratio of the bytes |\n|---|---|---|---|"
    )
    for name, keep in (("Baseline", 1 << 60), ("hasys", wal_retention.STANDBY_KEEP_BYTES)):
        small, large = (anyio.run(measure, int(factor * size * 2**30), keep) for factor in (1, 10))
        cells = " | ".join(f"{megabytes} MB, {seconds:.1f} s" for megabytes, seconds in (small, large))
        print(f"| {name} | {cells} | {large[0] / small[0]:.1f} |", flush=True)


if __name__ == "__main__":
    main()
