"""Fill the store's bounded histories, whose growth would otherwise look like a leak.

Usage: ``python -m bench.histories CONTEXT GROUP``. The group keeps running.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from hasys.api.client import Client, load_context
from hasys.api.schema.protobuf_time_conversion import now
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation

MAX_EVENTS, MAX_OPERATIONS, MAX_CHANGES = 5_000, 1_000, 20_000
"""The capacities of the store's bounded histories."""


async def fill_events(client: Client) -> None:
    for _ in range(MAX_EVENTS // 100):
        events = [pb.Event(type="Normal", reason="Churn", message="x" * 100, time=now()) for _ in range(100)]
        await client.report("n1", events=events)


async def main(context: Path, group: str) -> None:
    async with Client(load_context(context)) as client:
        await fill_events(client)
        for kind in (pb.OperationSpec.Pause, pb.OperationSpec.Resume) * (MAX_OPERATIONS // 2):
            await run_operation(client, pb.OperationSpec(type=kind, group=group), 60)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), sys.argv[2]))
