"""Measure the CPU cost to the leader of clients that watch the status of many groups.

    python -m bench.watchers [--groups 500] [--watchers 5] [--seconds 10] [--changes] [--busy]

Does not require root. The state machine, the controllers and the status service run in this process, on an in-memory
engine. Each group has an address and a delay. Each response is serialized, as gRPC would do.

With ``--changes``, the watchers request only changes. With ``--busy``, an object changes ten times per second. The
result is CPU time as a percentage of one core.
"""

import argparse
import asyncio
import json
import time
from contextlib import aclosing

from hasys.api.client.caller_certificate_identity import ADMIN, Caller
from hasys.api.server.call_context import CallContext
from hasys.api.server.status_service import StatusService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import api_pb2 as api
from hasys.v1 import store_pb2
from tests.support.store.builders import delay, group, vip
from tests.support.store.controller_harness import ControllerHarness, config, running_controllers


async def create_groups(harness: ControllerHarness, groups: int) -> None:
    """Create ``groups`` groups that are assigned to n1, in a single command."""
    objects = []
    for number in range(groups):
        name = f"g{number}"
        objects += [group(name), vip(f"{name}-ip", name, f"10.79.{number // 200}.{number % 200 + 1}/24")]
        objects.append(delay(f"{name}-wait", name, after=[f"{name}-ip"]))
    await harness.write(*(store_pb2.Mutation(put_spec=obj) for obj in objects))
    await harness.settle()


async def watch(service: StatusService, request: api.StatusRequest, sizes: list[int]) -> None:
    """Consume every status response immediately, and record its serialized size."""
    async with aclosing(service.watch(request, CallContext(Caller(ADMIN, "bob"), None))) as responses:  # type: ignore[type-var]
        async for response in responses:
            sizes.append(len(response.SerializeToString()))  # noqa: PERF401  # the caller reads the list meanwhile


async def write_changes(harness: ControllerHarness) -> None:
    """Change a Delay of group g1 ten times per second, forever."""
    number = 0
    while True:
        await asyncio.sleep(0.1)
        number += 1
        await harness.write(store_pb2.Mutation(put_spec=delay("g1-wait", "g1", seconds=number)))


async def run(options: argparse.Namespace) -> dict[str, object]:
    """Measure the CPU use without watchers and then with them."""
    async with running_controllers() as harness:
        await create_groups(harness, options.groups)
        clock = asyncio.get_running_loop().time
        source = StatusBuilder(
            config(),
            harness.machine,
            harness.engine,
            harness.leases,
            AssignmentCache(harness.machine),
            harness.controllers,
            clock,
        )
        service = StatusService(harness.machine, source.fill_status_incrementally, StreamLimiter())
        tasks = [asyncio.create_task(write_changes(harness))] if options.busy else []

        async def measure_cpu_percent() -> float:
            cpu_before, start = time.process_time(), time.monotonic()
            await asyncio.sleep(options.seconds)
            return round(100 * (time.process_time() - cpu_before) / (time.monotonic() - start), 1)

        without_watchers = await measure_cpu_percent()
        sizes: list[int] = []
        request = api.StatusRequest(changes_only=True) if options.changes else api.StatusRequest()
        tasks += [asyncio.create_task(watch(service, request, sizes)) for _ in range(options.watchers)]
        await asyncio.sleep(1)
        sizes.clear()
        with_watchers = await measure_cpu_percent()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return {
        "percent of a core without watchers": without_watchers,
        "with them": with_watchers,
        "answers a second": round(len(sizes) / options.seconds, 1),
        "bytes a second": round(sum(sizes) / options.seconds),
    }


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="What watchers of the status cost the leader.")
    parser.add_argument("--groups", type=int, default=500)
    parser.add_argument("--watchers", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument("--changes", action="store_true")
    parser.add_argument("--busy", action="store_true")
    print(json.dumps(asyncio.run(run(parser.parse_args())), indent=1))
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
