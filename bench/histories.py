"""Fill the store's bounded histories, whose growth would otherwise look like a leak.

Usage: ``python -m bench.histories CONTEXT GROUP [SWITCHOVERS]``. Without a count, the group stays where it is.
"""

import asyncio
import sys
from contextlib import suppress
from pathlib import Path

from hasys.api.client import Client, load_context
from hasys.api.schema.protobuf_time_conversion import now
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation

MAX_EVENTS, MAX_OPERATIONS, MAX_CHANGES = 5_000, 1_000, 20_000
"""The capacities of the store's bounded histories."""


async def fill_events(client: Client) -> None:
    for _ in range(MAX_EVENTS // 100):
        events = [pb.Event(type="Normal", reason="Churn", message="x" * 100, time=now()) for _ in range(100)]
        await client.report("n1", events=events)


async def switch_over(client: Client, group: str, count: int) -> None:
    """Move a group as fast as possible. A move is refused until the previous Active is a Standby again."""
    spec, done = pb.OperationSpec(type=pb.OperationSpec.Switchover, group=group), 0
    for _ in range(20 * count):
        with suppress(Refused):
            done += (await run_operation(client, spec, 60)).status.state == "Succeeded"
        if done == count:
            return
    sys.exit(f"only {done} of {count} switchovers succeeded")


async def main(context: Path, group: str, switchovers: int = 0) -> None:
    async with Client(load_context(context)) as client:
        if switchovers:
            await switch_over(client, group, switchovers)
            return
        await fill_events(client)
        for kind in (pb.OperationSpec.Pause, pb.OperationSpec.Resume) * (MAX_OPERATIONS // 2):
            await run_operation(client, pb.OperationSpec(type=kind, group=group), 60)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), sys.argv[2], *map(int, sys.argv[3:])))
