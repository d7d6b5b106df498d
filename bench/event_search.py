"""Measure how long a search of the web manager's events takes.

    python -m bench.event_search [--events 1000000] [--database URL]

The results are milliseconds of CPU time, the best of several attempts, so other load on the machine has little effect.
The events come from 50 clusters with 10 groups each and span one year.
"""

import argparse
import asyncio
import random
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from hasys.manager.database import Database
from hasys.manager.history.event_store import EventStore, TimeSpan
from hasys.manager.history.search_query_parser import parse_query
from hasys.model.event_catalog import CATALOG
from hasys.v1 import objects_pb2 as pb

YEAR_MICROSECONDS = 365 * 86_400 * 10**6
START_MICROSECONDS = 1_767_225_600 * 10**6
CLUSTERS, GROUPS_PER_CLUSTER = 50, 10
BATCH_SIZE = 5_000
QUERIES = (
    "", "gateway", "gat", "n1", "reason:NodeLost", "grade:critical", "grade:normal", "cluster:c7", "group:web3",
    "cluster:c7 group:web3 -grade:normal", "switchover admin", "person:admin switchover", "runs",
    "nothing-is-called-so",
)  # fmt: skip


def generate_events(count: int, seed: int) -> Iterator[tuple[str, list[pb.Event]]]:
    """Yield random events in batches, each with the name of the cluster that the batch belongs to."""
    rng = random.Random(seed)
    reasons = list(CATALOG.values())
    per_cluster = count // CLUSTERS
    for cluster in range(CLUSTERS):
        times = sorted(START_MICROSECONDS + rng.randrange(YEAR_MICROSECONDS) for _ in range(per_cluster))
        for start in range(0, per_cluster, BATCH_SIZE):
            yield (
                f"c{cluster}",
                [
                    _make_event(rng, reasons[int(rng.triangular(0, len(reasons), 5))].name, number + 1, times[number])
                    for number in range(start, min(per_cluster, start + BATCH_SIZE))
                ],
            )


def _make_event(rng: random.Random, reason: str, number: int, timestamp: int) -> pb.Event:
    group, node = f"web{rng.randrange(GROUPS_PER_CLUSTER)}", f"n{rng.randrange(1, 4)}"
    causes = f"silent for {rng.random():.3f} s", "the gateway does not answer", "switchover by admin", "exit status 1"
    definition, cause = CATALOG[reason], rng.choice(causes)
    event = pb.Event(
        type=definition.severity, reason=reason, node=node, epoch=number, cause=cause, clock="n3",
        message=f"{group} {reason} from n1 to {node}: {cause}",
        actor=rng.choice(("controller", "agent/n1", "agent/n2", "admin")),
        regarding=pb.Key(kind="Application", group=group, name=f"{group}-app"),
    )  # fmt: skip
    event.metadata.name = f"e{number}"
    event.time.FromMicroseconds(timestamp)
    event.metadata.created.FromMicroseconds(timestamp + 1000)
    return event


async def measure(url: str, count: int) -> None:
    """Fill the database with ``count`` events if it is empty, and print the time of each query."""
    database = Database(url)
    store = EventStore(database)
    if not (await store.statistics())[0]:
        start = time.perf_counter()
        for cluster, batch in generate_events(count, 1):
            await store.add(cluster, batch)
        print(f"written in {time.perf_counter() - start:.0f} s")
    stored, size, _ = await store.statistics()
    print(f"{stored} events, {size / 1e6:.0f} MB, {size / stored:.0f} bytes each")
    print(f"{'search':45} {'first page':>12} {'bars':>9}")
    for text in QUERIES:
        query = parse_query(text, lambda name: [name])
        page_times = [await _cpu_milliseconds(store.find(query, TimeSpan(), 100)) for _ in range(5)]
        histogram_times = [
            await _cpu_milliseconds(
                store.histogram(
                    query, TimeSpan(START_MICROSECONDS, START_MICROSECONDS + YEAR_MICROSECONDS), YEAR_MICROSECONDS // 60
                )
            )
            for _ in range(3)
        ]
        print(f"{text or '(everything)':45} {min(page_times):9.0f} ms {min(histogram_times):6.0f} ms")
    database.close()


async def _cpu_milliseconds(awaitable: object) -> float:
    start = time.process_time()
    await awaitable  # type: ignore[misc]
    return (time.process_time() - start) * 1e3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--database", default="", help="URL; empty: a new file of SQLite")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(measure(options.database or f"sqlite:///{Path(directory) / 'manager.db'}", options.events))


if __name__ == "__main__":
    main()
