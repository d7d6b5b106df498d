"""Cut the power to the disks of all stores at the same instant, and check that no acknowledged write is lost.

Usage: ``python -m tests.chaos.powercuts --times 50``. Root is required for the mounts.

The stores are real processes that run on ``tests.chaos.lossy_fs``. Data survives if a store synced it with an fsync of
the file or directory that the kernel passed on. Of the remaining data, random pages survive, which is harsher than most
disks. The test does not cover disks or file systems that violate their guarantees.

``--lie`` turns sync into a no-op, to demonstrate that the check detects the loss.
"""

import argparse
import asyncio
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from hasys.api.client import Client
from hasys.model.errors import HasysError
from hasys.store.raft.engine import JOURNAL_DISCARDED
from tests.chaos.cluster import NAMES, StoreCluster
from tests.chaos.kills import OBJECTS_PER_WRITER, READY_SECONDS, WRITER_COUNT, CrashResult
from tests.chaos.writers import WriteTracker, make_group, read_all, write_forever

MAX_WORK_SECONDS = 1.0
"""The maximum time for which the writers run before a power cut."""

KILL_FIRST_PROBABILITY = 0.4
"""The fraction of power cuts that closely follow a kill.

The unsynced writes of the killed process are visible to its successor, but may be gone after the power cut.
"""


class LossyDisks:
    """One disk per node, all on the same power switch."""

    def __init__(self, directory: Path) -> None:
        self.mountpoints = {name: directory / f"disk-{name}" for name in NAMES}
        for path in self.mountpoints.values():
            path.mkdir(parents=True)
        argv = [sys.executable, "-m", "tests.chaos.lossy_fs", *map(str, self.mountpoints.values())]
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._read_reply() == "mounted", "not mounted: root and /dev/fuse are needed"

    def _read_reply(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()

    def command(self, text: str) -> str:
        """Send a command to ``tests.chaos.lossy_fs`` and return its reply."""
        print(text, file=self._process.stdin, flush=True)
        return self._read_reply()

    def close(self) -> None:
        """Unmount the disks."""
        self._process.communicate()


async def run(
    cluster: StoreCluster, disks: LossyDisks, times: int, rng: random.Random, *, seconds: float, recovery_timeout: float
) -> CrashResult:
    """Cut the power until it has been cut ``times`` times, ``seconds`` have passed, or a failure is found.

    A cluster that does not serve again within ``recovery_timeout`` seconds counts as a failure.
    """
    result, tracker, deadline = CrashResult(), WriteTracker(), time.monotonic() + seconds
    cluster.start()
    await cluster.wait_ready(READY_SECONDS)
    clients = [Client(cluster.context()) for _ in range(WRITER_COUNT)]
    await clients[0].apply([make_group()], timeout=READY_SECONDS)
    tasks = [
        asyncio.create_task(write_forever(client, tracker, [f"w{i}-{j}" for j in range(OBJECTS_PER_WRITER)]))
        for i, client in enumerate(clients)
    ]
    changed = 0
    while result.rounds < times and not result.faults and time.monotonic() < deadline:
        tracker.write_acknowledged.clear()
        async with asyncio.timeout(READY_SECONDS):
            await tracker.write_acknowledged.wait()
        await asyncio.sleep(rng.uniform(0, MAX_WORK_SECONDS))
        if rng.random() < KILL_FIRST_PROBABILITY:
            cluster.kill(rng.sample(NAMES, rng.randint(1, len(NAMES))))
            cluster.start()
            await asyncio.sleep(rng.uniform(0, 2 * MAX_WORK_SECONDS))
        before = dict(tracker.acknowledged)  # Writes acknowledged between now and the cut are not checked.
        changed += await asyncio.to_thread(power_cycle, cluster, disks, rng)
        result.rounds += 1
        try:
            await cluster.wait_ready(recovery_timeout)
            stored = await read_all(cluster.context(), recovery_timeout)
        except HasysError as e:
            result.faults.append(f"not serving within {recovery_timeout:g} s after a power cut: {e}")
            break
        result.checked += len(before)
        result.faults += tracker.find_violations(before, stored)
    for name in NAMES:
        if JOURNAL_DISCARDED in cluster.log(name):
            result.faults.append(f"{name} took its journal for damaged")
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    for client in clients:
        await client.close()
    print(
        f"{result.rounds} power cuts of all nodes, {changed} files were not what they had been: {tracker.writes} writes"
        f" acknowledged, {result.checked} values checked, {len(result.faults)} faults"
    )
    return result


def power_cycle(cluster: StoreCluster, disks: LossyDisks, rng: random.Random) -> int:
    """Power the disks and the stores off and on again, and return the number of files that changed."""
    disks.command("off")
    cluster.kill(NAMES)
    changed = int(disks.command(f"on {rng.getrandbits(32)}"))
    cluster.start()
    return changed


def run_on_new_cluster(
    directory: Path,
    times: int,
    seed: int,
    *,
    minutes: float = 60.0,
    lie: bool = False,
    recovery_timeout: float = READY_SECONDS,
) -> CrashResult:
    """Create a cluster on lossy disks, run the test, and tear the cluster down."""
    disks = LossyDisks(directory)
    cluster = StoreCluster(directory)
    cluster.data_dirs = disks.mountpoints
    try:
        if lie:
            disks.command("lie")
        cluster.write_configs()
        rng = random.Random(seed)
        return asyncio.run(run(cluster, disks, times, rng, seconds=minutes * 60, recovery_timeout=recovery_timeout))
    finally:
        cluster.close()
        disks.close()


def main() -> None:
    """Run the test. If it finds a failure, exit with status 1 and keep the logs."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--times", type=int, default=50)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--lie", action="store_true")
    options = parser.parse_args()
    seed = random.randrange(2**32) if options.seed is None else options.seed
    directory = Path(tempfile.mkdtemp(prefix="hasys-powercuts."))
    print(f"seed {seed}, logs in {directory}", flush=True)
    result = run_on_new_cluster(directory, options.times, seed, minutes=options.minutes, lie=options.lie)
    for fault in result.faults:
        print(fault)
    if result.faults:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
