"""Kill one store or all stores at random moments, and check after each restart that no acknowledged write is lost.

Usage: ``python -m tests.chaos.kills --times 1000``. ``--times`` is the number of processes to kill, and the data is
stored on the disk of ``--folder``.

This tests process crashes only. The page cache survives them, so a missing fsync goes undetected. Use
``python -m tests.chaos.powercuts`` for that.
"""

import argparse
import asyncio
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from hasys.api.client import Client
from hasys.model.errors import HasysError
from hasys.store.raft.engine import JOURNAL_DISCARDED
from tests.chaos.cluster import NAMES, StoreCluster
from tests.chaos.writers import WriteTracker, make_group, read_all, write_forever

WRITER_COUNT = 6
OBJECTS_PER_WRITER = 8
READY_SECONDS = 60.0
"""The time within which a cluster must serve again. It is far more than needed, to allow for busy machines."""
KILL_ALL_PROBABILITY = 0.5
"""The fraction of rounds in which all stores are killed at the same moment."""
EARLY_KILL_PROBABILITY = 0.25
"""The fraction of rounds that do not wait for the cluster to serve, so that stores die during startup and election."""
MAX_WORK_SECONDS = 0.6
"""The maximum time for which the writers run before a kill."""


@dataclass
class CrashResult:
    """The counters of a crash test run, and the failures that it found."""

    kills: int = 0
    rounds: int = 0
    all_at_once: int = 0
    checked: int = 0
    """The number of values that were compared with acknowledged writes."""
    faults: list[str] = field(default_factory=list)


class KillRunner:
    """Runs successive kill rounds against one cluster."""

    def __init__(self, cluster: StoreCluster, tracker: WriteTracker, rng: random.Random) -> None:
        self._cluster, self._tracker, self._rng = cluster, tracker, rng
        self.result = CrashResult()

    async def run_round(self) -> None:
        """Let the writers run, then kill and restart stores and verify the data.

        A failure is added to ``result.faults``, which ends the run.
        """
        rng, result = self._rng, self.result
        if rng.random() >= EARLY_KILL_PROBABILITY and not await self._wait_for_write():
            return
        await asyncio.sleep(rng.uniform(0, MAX_WORK_SECONDS))
        self._expect_all_running()
        victims: Sequence[str] = NAMES if rng.random() < KILL_ALL_PROBABILITY else [rng.choice(NAMES)]
        self._cluster.kill(victims)
        result.kills += len(victims)
        result.rounds += 1
        result.all_at_once += len(victims) == len(NAMES)
        before = dict(self._tracker.acknowledged)
        self._cluster.start()
        await self._verify(before)

    async def _wait_for_write(self) -> bool:
        self._tracker.write_acknowledged.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(READY_SECONDS):
                await self._tracker.write_acknowledged.wait()
                return True
        self.result.faults.append(f"no write succeeded within {READY_SECONDS:g} s")
        return False

    async def _verify(self, before: dict[str, int]) -> None:
        if self._rng.random() < EARLY_KILL_PROBABILITY:
            return  # The next kill hits the stores while they start.
        try:
            await self._cluster.wait_ready(READY_SECONDS)
            stored = await read_all(self._cluster.context(), READY_SECONDS)
        except HasysError as e:
            self.result.faults.append(f"no read within {READY_SECONDS:g} s: {e}")
            return
        self.result.checked += len(before)
        self.result.faults += self._tracker.find_violations(before, stored)

    def _expect_all_running(self) -> None:
        for name in set(NAMES) - set(self._cluster.running):
            self.result.faults.append(f"{name} ended by itself: {self._cluster.log(name)[-300:]}")
        for name in NAMES:
            if JOURNAL_DISCARDED in self._cluster.log(name):
                self.result.faults.append(f"{name} took its journal for damaged")


async def run(cluster: StoreCluster, times: int, rng: random.Random, seconds: float) -> CrashResult:
    """Kill stores until ``times`` processes have been killed, ``seconds`` have passed, or a failure is found."""
    deadline = time.monotonic() + seconds
    tracker = WriteTracker()
    cluster.start()
    await cluster.wait_ready(READY_SECONDS)
    clients = [Client(cluster.context()) for _ in range(WRITER_COUNT)]
    await clients[0].apply([make_group()], timeout=READY_SECONDS)
    tasks = [
        asyncio.create_task(write_forever(client, tracker, [f"w{i}-{j}" for j in range(OBJECTS_PER_WRITER)]))
        for i, client in enumerate(clients)
    ]
    runner = KillRunner(cluster, tracker, rng)
    result = runner.result
    reported_kills = 0
    while result.kills < times and not result.faults and time.monotonic() < deadline:
        await runner.run_round()
        if result.kills - reported_kills >= 100:
            reported_kills = result.kills
            print(f"{result.kills} kills, {tracker.writes} writes acknowledged", flush=True)
    for task in tasks:
        if task.done():
            result.faults.append(f"a writer ended: {task.exception()!r}")
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    if not result.faults:
        await cluster.wait_ready(READY_SECONDS)
        result.checked += len(tracker.acknowledged)
        result.faults += tracker.find_violations(tracker.acknowledged, await read_all(cluster.context(), READY_SECONDS))
    for client in clients:
        await client.close()
    print(
        f"{result.kills} kills in {result.rounds} rounds ({result.all_at_once} times all at once): {tracker.writes}"
        f" writes acknowledged, {result.checked} values checked, {len(result.faults)} faults"
    )
    return result


def main() -> None:
    """Run the test. If it finds a failure, exit with status 1 and keep the data directory."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--times", type=int, default=100)
    parser.add_argument("--minutes", type=float, default=600.0)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--folder", type=Path, default=None)
    options = parser.parse_args()
    seed = random.randrange(2**32) if options.seed is None else options.seed
    directory = Path(tempfile.mkdtemp(prefix="hasys-kills.", dir=options.folder))
    cluster = StoreCluster(directory)
    cluster.write_configs()
    print(f"seed {seed}, data in {directory}", flush=True)
    try:
        result = asyncio.run(run(cluster, options.times, random.Random(seed), options.minutes * 60))
    finally:
        cluster.close()
    for fault in result.faults:
        print(fault)
    if result.faults:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
