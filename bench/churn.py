"""Does memory stay where it is? Objects come, change and go, events and operations pile up, watchers come and go.

    python -m bench.churn [--minutes 10] [--pause 0.3] [--json FILE]

Starts three stores of its own on loopback (``bench/loopback.py``) and prints the resident memory of each once in a
while, at the end what it consists of in each quarter of the time (``bench/inside.py``), before and after a collection
and after the allocator gave back what was free. At first the bounded histories are filled (20,000 changes for
watchers, 4,096 answers, 5,000 events, 1,000 operations), which would otherwise take a quarter of an hour and look like
a leak. ``--pause`` is the time between two rounds of a writer: 4 s cost a tenth of a core, 0.1 s are forty times that.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import statistics
import time
from pathlib import Path
from typing import Any

from bench.loopback import LoopbackCluster
from hasys.api.client import Client, load_context
from hasys.api.schema.convert import now
from hasys.api.schema.kinds import Ref
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb

GROUPS = 8
RESOURCES_PER_GROUP = 20
"""Per group, created, changed and deleted over and over."""
PADDING = "x" * 1_000
"""Makes each object about a kilobyte."""
PAUSE_SECONDS = 0.3
"""Seconds between two rounds of a writer: a busy cluster, not a saturated one."""
SAMPLE_INTERVAL_SECONDS = 10.0
"""Seconds between two readings of the memory."""
OBJECTS_PER_HOUR = 150_000
"""Objects that change in an hour with a pause of 4 s."""
GROWTH_THRESHOLD = 200
"""Objects of one type more than before are told."""
MEMORY_FIELDS = ("rss", "pss", "used", "free", "mapped", "blocks", "objects")
"""See ``bench/inside.py``."""
MAX_EVENTS, MAX_OPERATIONS, MAX_CHANGES = 5_000, 1_000, 20_000
"""What the bounded histories hold."""


def make_application(group: int, number: int, generation: int) -> pb.Object:
    """A resource of about a kilobyte that differs from generation to generation."""
    obj = pb.Object()
    obj.application.metadata.name = f"a{number}-{generation % 7}"
    obj.application.metadata.group = f"churn{group}"
    obj.application.spec.run.command.append("/bin/true")
    obj.application.spec.run.env["TEXT"] = f"{generation}{PADDING}"
    return obj


def make_group(group: int) -> pb.Object:
    """A group that nothing starts."""
    obj = pb.Object()
    obj.group.metadata.name = f"churn{group}"
    obj.group.spec.nodes.add(name="n1", priority=10)
    obj.group.spec.failover.mode = pb.Failover.Manual
    return obj


async def request_operation(client: Client, group: int, generation: int, counts: dict[str, int]) -> None:
    """Ask for an operation that ends at once."""
    with contextlib.suppress(HasysError):
        kind = pb.OperationSpec.Pause if generation % 2 else pb.OperationSpec.Resume
        await client.create_operation(pb.OperationSpec(type=kind, group=f"churn{group}"))
        counts["operations"] += 1


async def fill_histories(client: Client, counts: dict[str, int]) -> None:
    """Fill every bounded history."""
    await client.apply([make_group(group) for group in range(GROUPS)])
    for _ in range(MAX_EVENTS // 100):
        events = [pb.Event(type="Normal", reason="Churn", message=PADDING[:100], time=now()) for _ in range(100)]
        await client.report("n1", events=events)

    async def request_operations(group: int) -> None:
        for number in range(MAX_OPERATIONS // GROUPS + 1):
            await request_operation(client, group, number, counts)

    await asyncio.gather(*(request_operations(group) for group in range(GROUPS)))
    for number in range(MAX_CHANGES // RESOURCES_PER_GROUP):
        await client.apply([make_application(0, item, 7 * number) for item in range(RESOURCES_PER_GROUP)])


async def run_writer(client: Client, group: int, deadline: float, pause: float, counts: dict[str, int]) -> None:
    """One writer: whole groups of resources come, change and go; operations are asked for."""
    group_object = make_group(group)
    generation = 0
    while time.monotonic() < deadline:
        generation += 1
        objects = [
            group_object,
            *(make_application(group, number, generation) for number in range(RESOURCES_PER_GROUP)),
        ]
        with contextlib.suppress(HasysError):  # a conflict with a deletion that is under way: the next round writes
            await client.apply(objects, prune=True)
            counts["objects"] += len(objects)
        if generation % 5 == 0:
            await request_operation(client, group, generation, counts)
        await asyncio.sleep(pause)
        if generation % 50 == 0:
            with contextlib.suppress(HasysError):
                await client.delete(Ref("Group", "", f"churn{group}"))


async def run_watcher(client: Client, deadline: float, pause: float, counts: dict[str, int]) -> None:
    """Watchers that come, take a little and go; one in ten wants everything."""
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
    """Resident memory of a process in MiB."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) / 1024
    raise AssertionError("no VmRSS")


async def sample_memory(cluster: LoopbackCluster, deadline: float, counts: dict[str, int]) -> None:
    """Ask each store for its memory once in a while; print how much is resident."""
    start = time.monotonic()
    while time.monotonic() < deadline:
        await asyncio.sleep(SAMPLE_INTERVAL_SECONDS)
        cluster.request_memory_sample()
        row = {name: round(resident_mib(process.pid), 1) for name, process in cluster.processes.items()}
        summary = "  ".join(f"{name} {value:g}" for name, value in row.items())
        print(f"{time.monotonic() - start:.0f} s  {counts['objects']} objects  {summary}", flush=True)


def quarterly_means(rows: list[dict[str, Any]], field: str) -> list[float]:
    """Mean of a figure in each quarter of the time."""
    values = [float(row[field]) for row in rows if not row["label"]]
    size = max(1, len(values) // 4)
    return [round(statistics.mean(values[n * size : (n + 1) * size] or [0.0]), 2) for n in range(4)]


def growing_types(rows: list[dict[str, Any]]) -> dict[str, int]:
    """Types of which there are many more at the end than after the first quarter."""
    samples = [row["kinds"] for row in rows if not row["label"]]
    early, late = samples[len(samples) // 4], samples[-1]
    growth = {kind: count - early.get(kind, 0) for kind, count in late.items()}
    return {
        kind: count for kind, count in sorted(growth.items(), key=lambda item: -item[1]) if count > GROWTH_THRESHOLD
    }


async def run(cluster: LoopbackCluster, minutes: float, pause: float) -> dict[str, Any]:
    """Churn for so long; what each store's memory was in each quarter of that time."""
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
    """Print, and write JSON when asked."""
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
