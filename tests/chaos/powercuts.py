"""Power cuts: every store's disk forgets, at one instant, whatever was not synced. No acknowledged write may be lost.

``python -m tests.chaos.powercuts --times 50`` (root: it mounts). The stores are real processes on a file system of ours
(``dropfs``): what survives is what they synced, by fsync of files and folders, as the kernel passed it on; of the rest
random pages survive, which is less kind than most disks. Not shown: a disk or file system that breaks its promises.
``--lie`` makes sync do nothing, to show that the check notices.
"""

from __future__ import annotations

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
from tests.chaos.cluster import NAMES, StoreCluster
from tests.chaos.kills import OBJECTS_PER_WRITER, READY_SECONDS, WRITER_COUNT, CrashResult
from tests.chaos.writers import WriteTracker, make_group, read_all, write_forever

MAX_WORK_SECONDS = 1.0
"""Seconds of work before a cut, at most."""

KILL_FIRST_PROBABILITY = 0.4
"""Share of cuts that follow closely on a kill: what the killed process wrote and did not sync is there when the next
one starts, and may be gone after the cut."""


class LossyDisks:
    """A disk for each node, with one switch for the power of all."""

    def __init__(self, directory: Path) -> None:
        self.mountpoints = {name: directory / f"disk-{name}" for name in NAMES}
        for path in self.mountpoints.values():
            path.mkdir(parents=True)
        argv = [sys.executable, "-m", "tests.chaos.dropfs", *map(str, self.mountpoints.values())]
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._read_reply() == "mounted", "not mounted: root and /dev/fuse are needed"

    def _read_reply(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()

    def command(self, text: str) -> str:
        """Its answer; see ``dropfs``."""
        print(text, file=self._process.stdin, flush=True)
        return self._read_reply()

    def close(self) -> None:
        """Unmount."""
        self._process.communicate()


async def run(
    cluster: StoreCluster, disks: LossyDisks, times: int, rng: random.Random, *, seconds: float, recovery_timeout: float
) -> CrashResult:
    """Cut the power until it was cut ``times``, ``seconds`` have passed, or something is wrong; not to serve again
    within ``recovery_timeout`` seconds is."""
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
        before = dict(tracker.acknowledged)  # and what is acknowledged until the power is off is not counted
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
        if "set aside" in cluster.log(name):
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
    """Power off for disks and processes, then on; answers how many files had changed."""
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
    """A cluster on such disks from beginning to end."""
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
    """Exit status 1 when anything was lost; the logs are kept then."""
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
