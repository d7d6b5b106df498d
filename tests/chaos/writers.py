"""Clients that write continuously and track their acknowledged writes, and the check that none of those is lost."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

from google.protobuf.duration_pb2 import Duration

from hasys.api.client import Client, Context
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb

GROUP = "g"
LABEL = "seq"
WRITE_TIMEOUT_SECONDS = 3.0
"""The time after which a write is abandoned. An abandoned write may still have taken effect."""


def make_group(name: str = GROUP, nodes: Sequence[str] = ("n1", "n2", "n3"), **labels: str) -> pb.Object:
    """Return a group without resources, so that nothing has to run for it."""
    spec = pb.GroupSpec(nodes=[pb.GroupNode(name=node) for node in nodes])
    return pb.Object(group=pb.Group(metadata=pb.Metadata(name=name, labels=labels), spec=spec))


def make_delay(name: str, seq: int) -> pb.Object:
    """Return a small resource whose label holds the sequence number of the write."""
    meta = pb.Metadata(name=name, group=GROUP, labels={LABEL: str(seq)})
    return pb.Object(delay=pb.Delay(metadata=meta, spec=pb.DelaySpec(duration=Duration(seconds=1))))


@dataclass
class WriteTracker:
    """The sequence numbers of the newest attempted and the newest acknowledged write to each object."""

    attempted: dict[str, int] = field(default_factory=dict)
    acknowledged: dict[str, int] = field(default_factory=dict)
    writes: int = 0
    """The total number of acknowledged writes to all objects."""
    write_acknowledged: asyncio.Event = field(default_factory=asyncio.Event)

    def find_violations(self, before: dict[str, int], stored: dict[str, int]) -> list[str]:
        """Describe each lost write and each value that was never written.

        ``stored`` must come from a read that began after the writes in ``before`` were acknowledged.
        """
        faults = [
            f"{name}: write {seq} was acknowledged, the store has {stored.get(name, 'nothing')}"
            for name, seq in before.items()
            if stored.get(name, -1) < seq
        ]
        faults += [
            f"{name}: the store has {seq}, which no client wrote"
            for name, seq in stored.items()
            if seq > self.attempted.get(name, -1)
        ]
        return faults


async def write_forever(client: Client, tracker: WriteTracker, names: Sequence[str]) -> None:
    """Write the named objects in turn with an increasing sequence number, until cancelled."""
    seq = 0
    while True:
        seq += 1
        for name in names:
            tracker.attempted[name] = seq
            try:
                await client.apply([make_delay(name, seq)], timeout=WRITE_TIMEOUT_SECONDS)
            except HasysError:
                continue  # The outcome is unknown, and the next write supersedes it.
            tracker.acknowledged[name] = seq
            tracker.writes += 1
            tracker.write_acknowledged.set()


async def read_all(context: Context, timeout: float) -> dict[str, int]:
    """Return the sequence number that the store holds for each object."""
    async with Client(context) as client:
        response = await client.list("Delay", GROUP, timeout=timeout)
    return {o.delay.metadata.name: int(o.delay.metadata.labels[LABEL]) for o in response.objects}
