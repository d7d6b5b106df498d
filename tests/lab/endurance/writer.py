"""Fills the store with objects, says so, and changes them for ever: ``writer.py CONTEXT COUNT``.

Runs on the client machine of the lab."""

from __future__ import annotations

import asyncio
import sys
from itertools import count
from pathlib import Path

from hasys.api.client import Client, load_context
from hasys.v1 import objects_pb2 as pb

GROUP_SIZE = 1_000
"""As many members as one group may have."""
BATCH_SIZE = 200
"""Objects of one write."""


def build_group(group: int) -> pb.Object:
    """A group that no node can take, for its address is on an interface that none has: it stays stopped."""
    obj = pb.Object()
    obj.group.metadata.name = f"ballast{group}"
    obj.group.spec.nodes.add(name="n1", priority=10)
    obj.group.spec.failover.mode = pb.Failover.Manual
    return obj


def build_address(group: int) -> pb.Object:
    """On that interface."""
    obj = pb.Object()
    obj.virtual_ip.metadata.name, obj.virtual_ip.metadata.group = "nowhere", f"ballast{group}"
    obj.virtual_ip.spec.address = f"192.0.2.{group + 1}/32"
    obj.virtual_ip.spec.interface.name = "nowhere0"
    return obj


def build_delays(group: int, first: int, last: int, generation: int) -> list[pb.Object]:
    """One batch of objects."""
    batch = []
    for number in range(first, last):
        obj = pb.Object()
        obj.delay.metadata.name, obj.delay.metadata.group = f"d{number}", f"ballast{group}"
        obj.delay.spec.duration.nanos = 1 + generation
        batch.append(obj)
    return batch


async def main(context: Path, total: int) -> None:
    """Never ends."""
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
