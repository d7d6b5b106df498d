"""Fill the store with objects, print a line, then update them forever: ``writer.py CONTEXT COUNT``.

This script runs on the client machine of the lab.
"""

import asyncio
import sys
from itertools import count
from pathlib import Path

from hasys.api.client import Client, load_context
from hasys.v1 import objects_pb2 as pb

GROUP_SIZE = 1_000
"""The maximum number of resources in one group."""
BATCH_SIZE = 200
"""The number of objects in one write."""


def build_group(group: int) -> pb.Object:
    """Return a group that stays stopped, because its address is on an interface that no node has."""
    obj = pb.Object()
    obj.group.metadata.name = f"ballast{group}"
    obj.group.spec.nodes.add(name="n1", priority=10)
    obj.group.spec.failover.mode = pb.Failover.Manual
    return obj


def build_address(group: int) -> pb.Object:
    """Return the address of a group, on an interface that does not exist."""
    obj = pb.Object()
    obj.virtual_ip.metadata.name, obj.virtual_ip.metadata.group = "nowhere", f"ballast{group}"
    obj.virtual_ip.spec.address = f"192.0.2.{group + 1}/32"
    obj.virtual_ip.spec.interface.name = "nowhere0"
    return obj


def build_delays(group: int, first: int, last: int, generation: int) -> list[pb.Object]:
    """Return one batch of Delay objects."""
    batch = []
    for number in range(first, last):
        obj = pb.Object()
        obj.delay.metadata.name, obj.delay.metadata.group = f"d{number}", f"ballast{group}"
        obj.delay.spec.duration.nanos = 1 + generation
        batch.append(obj)
    return batch


async def main(context: Path, total: int) -> None:
    """Write until the process is killed."""
    async with Client(load_context(context)) as client:
        for generation in count():
            for group in range(total // GROUP_SIZE):
                if generation == 0:
                    await client.apply([build_group(group), build_address(group)], timeout=60)
                for first in range(1, GROUP_SIZE, BATCH_SIZE):
                    await client.apply(
                        build_delays(group, first, min(first + BATCH_SIZE, GROUP_SIZE), generation), timeout=60
                    )
            if generation == 0:
                print("there", flush=True)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), int(sys.argv[2])))
