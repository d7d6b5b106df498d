"""Print each move of a group as it happens. With a second argument, first move the group to that node.

pip install hasys_client-*.whl
python moves.py web
python moves.py web n2        # $HASYS_CONTEXT names the cluster's client.yaml
"""

import asyncio
import os
import sys

from hasys.api.client import Client
from hasys.api.client.context import load_context
from hasys.v1 import objects_pb2 as pb


async def main(group: str, target: str = "") -> None:
    async with Client(load_context(os.environ["HASYS_CONTEXT"])) as client:
        if target:
            await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Switchover, group=group, node=target))
        active = None
        async for status in client.watch_status(group):  # Continues on another server if one is lost.
            (current,) = status.groups
            if current.active and current.active != active:
                print(f"{group} runs on {current.active}", flush=True)
                active = current.active


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
