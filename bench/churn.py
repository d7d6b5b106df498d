"""Check that store memory stays bounded under sustained churn of objects, events, operations and watchers.

    python -m bench.churn [--minutes 10] [--pause 0.3] [--json FILE]

The benchmark starts its own three stores on loopback (``bench/loopback.py``) and periodically prints the resident
memory of each. At the end it prints a memory breakdown for each quarter of the run (``bench/inside.py``), and the
resident size before a garbage collection, after it, and after the allocator has released its free memory.

The bounded histories are filled first: 20,000 changes for watchers, 4,096 responses, 5,000 events and 1,000 operations.
Otherwise they would take a quarter of an hour to fill and would look like a leak.

``--pause`` is the time between two rounds of a writer. A pause of 4 s uses a tenth of a core, and 0.1 s is forty times
that load.
"""

import argparse
import asyncio
import contextlib
import json
import statistics
import time
from pathlib import Path
from typing import Any

from bench.histories import MAX_CHANGES, MAX_OPERATIONS, fill_events
from bench.loopback import LoopbackCluster
from hasys.api.client import Client, load_context
from hasys.api.schema.kinds import Ref
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb

GROUPS = 8
RESOURCES_PER_GROUP = 20
"""The number of resources that each group repeatedly creates, changes and deletes."""
PADDING = "x" * 1_000
"""Padding that makes each object about a kilobyte in size."""
PAUSE_SECONDS = 0.3
"""The default time between two rounds of a writer. It keeps the cluster busy without saturating it."""
SAMPLE_INTERVAL_SECONDS = 10.0
"""The time between two memory samples."""
OBJECTS_PER_HOUR = 150_000
"""The number of objects that change in one hour with a pause of 4 s."""
GROWTH_THRESHOLD = 200
"""A type is reported if its instance count grows by more than this."""
MEMORY_FIELDS = ("rss", "pss", "used", "free", "mapped", "blocks", "objects")
"""The fields of a memory sample that are summarized. ``bench/inside.py`` describes them."""


def make_application(group: int, number: int, generation: int) -> pb.Object:
    """Return an Application of about a kilobyte that differs in each generation."""
    obj = pb.Object()
    obj.application.metadata.name = f"a{number}-{generation % 7}"
    obj.application.metadata.group = f"churn{group}"
    obj.application.spec.run.command.append("/bin/true")
    obj.application.spec.run.env["TEXT"] = f"{generation}{PADDING}"
    return obj


def make_group(group: int) -> pb.Object:
    """Return a Group in Manual failover mode, so that no node starts it."""
    obj = pb.Object()
    obj.group.metadata.name = f"churn{group}"
    obj.group.spec.nodes.add(name="n1", priority=10)
    obj.group.spec.failover.mode = pb.Failover.Manual
    return obj


async def request_operation(client: Client, group: int, generation: int, counts: dict[str, int]) -> None:
    """Request a Pause or Resume operation, which completes immediately."""
    with contextlib.suppress(HasysError):
        kind = pb.OperationSpec.Pause if generation % 2 else pb.OperationSpec.Resume
        await client.create_operation(pb.OperationSpec(type=kind, group=f"churn{group}"))
        counts["operations"] += 1


async def fill_histories(client: Client, counts: dict[str, int]) -> None:
    """Fill every bounded history of the store to its capacity."""
    await client.apply([make_group(group) for group in range(GROUPS)])
    await fill_events(client)

    async def request_operations(group: int) -> None:
        for number in range(MAX_OPERATIONS // GROUPS + 1):
            await request_operation(client, group, number, counts)

    await asyncio.gather(*(request_operations(group) for group in range(GROUPS)))
    for number in range(MAX_CHANGES // RESOURCES_PER_GROUP):
        await client.apply([make_application(0, item, 7 * number) for item in range(RESOURCES_PER_GROUP)])


async def run_writer(client: Client, group: int, deadline: float, pause: float, counts: dict[str, int]) -> None:
    """Create, change and delete the resources of one group until ``deadline``, and request operations on it."""
    group_object = make_group(group)
    generation = 0
    while time.monotonic() < deadline:
        generation += 1
        objects = [
            group_object,
            *(make_application(group, number, generation) for number in range(RESOURCES_PER_GROUP)),
        ]
        with contextlib.suppress(HasysError):  # conflict with a pending deletion; retry next round
            await client.apply(objects, prune=True)
            counts["objects"] += len(objects)
        if generation % 5 == 0:
            await request_operation(client, group, generation, counts)
        await asyncio.sleep(pause)
        if generation % 50 == 0:
            with contextlib.suppress(HasysError):
                await client.delete(Ref("Group", "", f"churn{group}"))


async def run_watcher(client: Client, deadline: float, pause: float, counts: dict[str, int]) -> None:
    """Open and close short-lived watches until ``deadline``. Every tenth watch subscribes to all kinds."""
    number = 0
    while time.monotonic() < deadline:
        kinds = ("Application", "Group") if number % 10 else ()
        with contextlib.suppress(HasysError, TimeoutError):
            async with asyncio.timeout(pause / 2):
                async for response in client.watch(kinds):
                    counts["watched"] += len(response.changes)
        counts["watches"] += 1
        number += 1


def resident_mib(pid: int) -> float:
    """Return the resident memory of a process in MiB."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) / 1024
    raise AssertionError("no VmRSS")


async def sample_memory(cluster: LoopbackCluster, deadline: float, counts: dict[str, int]) -> None:
    """Periodically request a memory sample from each store and print its resident size."""
    start = time.monotonic()
    while time.monotonic() < deadline:
        await asyncio.sleep(SAMPLE_INTERVAL_SECONDS)
        cluster.request_memory_sample()
        row = {name: round(resident_mib(process.pid), 1) for name, process in cluster.processes.items()}
        summary = "  ".join(f"{name} {value:g}" for name, value in row.items())
        print(f"{time.monotonic() - start:.0f} s  {counts['objects']} objects  {summary}", flush=True)


def quarterly_means(rows: list[dict[str, Any]], field: str) -> list[float]:
    """Return the mean of ``field`` in each quarter of the run."""
    values = [float(row[field]) for row in rows if not row["label"]]
    size = max(1, len(values) // 4)
    return [round(statistics.mean(values[n * size : (n + 1) * size] or [0.0]), 2) for n in range(4)]


def growing_types(rows: list[dict[str, Any]]) -> dict[str, int]:
    """Return the types whose instance count grew notably between the first quarter and the end of the run."""
    samples = [row["kinds"] for row in rows if not row["label"]]
    early, late = samples[len(samples) // 4], samples[-1]
    growth = {kind: count - early.get(kind, 0) for kind, count in late.items()}
    return {
        kind: count for kind, count in sorted(growth.items(), key=lambda item: -item[1]) if count > GROWTH_THRESHOLD
    }


async def run(cluster: LoopbackCluster, minutes: float, pause: float) -> dict[str, Any]:
    """Generate churn for ``minutes`` and return each store's memory use in each quarter of that time."""
    counts = {"objects": 0, "operations": 0, "watches": 0, "watched": 0}
    context = load_context(cluster.context)
    async with Client(context) as writer_client, Client(context) as watcher_client:
        await fill_histories(writer_client, counts)
        deadline = time.monotonic() + 60 * minutes
        cpu_before, start = cluster.cpu_seconds(), time.monotonic()
        writers = [run_writer(writer_client, group, deadline, pause, counts) for group in range(GROUPS)]
        watchers = [run_watcher(watcher_client, deadline, pause, counts) for _ in range(4)]
        await asyncio.gather(*writers, *watchers, sample_memory(cluster, deadline, counts))
        elapsed = time.monotonic() - start
        percent = {
            name: round(100 * (end - cpu_before[name]) / elapsed, 1) for name, end in cluster.cpu_seconds().items()
        }
    cluster.trim_memory()
    samples = cluster.memory_samples()
    return {
        "minutes": minutes,
        "pause": pause,
        "counts": counts,
        "hours_of_life": round(counts["objects"] / OBJECTS_PER_HOUR, 2),
        "cpu_percent": percent,
        "quarters": {
            name: {field: quarterly_means(rows, field) for field in MEMORY_FIELDS} for name, rows in samples.items()
        },
        "end": {name: {row["label"]: row["rss"] for row in rows if row["label"]} for name, rows in samples.items()},
        "grown": {name: growing_types(rows) for name, rows in samples.items()},
        "census": samples,
    }


def main() -> None:
    """Run the benchmark, print the results and optionally write them as JSON."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--pause", type=float, default=PAUSE_SECONDS)
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    with LoopbackCluster(sample_memory=True) as cluster:
        result = asyncio.run(run(cluster, arguments.minutes, arguments.pause))
    if arguments.json:
        arguments.json.write_text(json.dumps(result, indent=1))
    del result["census"]
    for name, means in result.pop("quarters").items():
        for field, values in means.items():
            print(name, field, *(f"{value:g}" for value in values))
    print(json.dumps(result))


if __name__ == "__main__":
    main()
