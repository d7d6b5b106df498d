"""Say each move of a group as it happens; with a second word, move it there first."""

import asyncio
import os
import sys

from hasys.api.client import Client, load_context
from hasys.v1 import objects_pb2 as pb


async def main(group: str, to: str = "") -> None:
    async with Client(load_context(os.environ["HASYS_CONTEXT"])) as client:
        if to:
            await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Switchover, group=group, node=to))
        active = None
        async for status in client.watch_status(group):
            (now,) = status.groups
            if now.active and now.active != active:
                print(f"{group} runs on {now.active}", flush=True)
                active = now.active


asyncio.run(main(*sys.argv[1:]))
