"""Measure the throughput and latency of events delivered to a watcher of a running cluster.

    python -m bench.api_watch [--context DIR/client/client.yaml] [--events 10000] [--batch 50]

Without ``--context``, the benchmark starts its own three stores on loopback (``bench/loopback.py``).

A writer sends sequential reports of ``--batch`` events each, while a watcher listens on a separate connection. Both run
in this process, which shares the machine with any servers that run on it.
"""

import argparse
import asyncio
import os
import platform
import statistics
import time
from contextlib import nullcontext
from pathlib import Path

from bench.loopback import LoopbackCluster
from hasys.api.client import Client, load_context
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse

REASON = "Benchmark"


async def collect_latencies(client: Client, count: int, listening: asyncio.Event, latencies: list[float]) -> None:
    """Append to ``latencies`` the seconds from the start of each event's report until the event arrives."""
    async for response in client.watch(["Event"]):
        now = time.perf_counter()
        for change in response.changes:
            if change.type == WatchResponse.SYNCED:
                listening.set()
            elif listening.is_set() and change.object.event.reason == REASON:
                latencies.append(now - float(change.object.event.message))
        if len(latencies) >= count:
            return


async def run(arguments: argparse.Namespace, context_path: Path) -> None:
    """Write the events, wait until the watcher has received all of them, and print the results."""
    context = load_context(context_path)
    async with Client(context) as writer, Client(context) as watcher:
        node = next(obj.node.metadata.name for obj in (await writer.list("Node")).objects)
        listening, latencies = asyncio.Event(), list[float]()
        task = asyncio.create_task(collect_latencies(watcher, arguments.events, listening, latencies))
        await listening.wait()
        start = time.perf_counter()
        for _ in range(0, arguments.events, arguments.batch):
            event = pb.Event(type="Normal", reason=REASON, message=repr(time.perf_counter()))
            await writer.report(node, events=[event] * arguments.batch)
        await task
        elapsed = time.perf_counter() - start
    latencies.sort()
    print(f"{os.cpu_count()} cores, {platform.platform()}, Python {platform.python_version()}")
    print(
        f"{len(latencies)} events in {elapsed:.2f} s: {len(latencies) / elapsed:.0f}/s reached the watcher,"
        f" median {statistics.median(latencies) * 1e3:.1f} ms after the report began,"
        f" worst {latencies[-1] * 1e3:.1f} ms"
    )


def main() -> None:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description="Events that reach a watcher of a running cluster.")
    parser.add_argument("--context", type=Path, help="client.yaml of the cluster; default: one made for this run")
    parser.add_argument("--events", type=int, default=10_000)
    parser.add_argument("--batch", type=int, default=50)
    arguments = parser.parse_args()
    print(f"load before {os.getloadavg()[0]:.1f}")
    with nullcontext() if arguments.context else LoopbackCluster() as cluster:
        asyncio.run(run(arguments, cluster.context if cluster else arguments.context))


if __name__ == "__main__":
    main()
