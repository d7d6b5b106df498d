"""Clients that write all the time and remember what was acknowledged; and the check that nothing of it is lost."""

from __future__ import annotations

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
"""Seconds after which a write is given up; it may have happened."""


def make_group(name: str = GROUP, nodes: Sequence[str] = ("n1", "n2", "n3"), **labels: str) -> pb.Object:
    """A group without resources: nobody needs to run for it."""
    spec = pb.GroupSpec(nodes=[pb.GroupNode(name=node) for node in nodes])
    return pb.Object(group=pb.Group(metadata=pb.Metadata(name=name, labels=labels), spec=spec))


def make_delay(name: str, seq: int) -> pb.Object:
    """A small resource whose label says which write it is from."""
    meta = pb.Metadata(name=name, group=GROUP, labels={LABEL: str(seq)})
    return pb.Object(delay=pb.Delay(metadata=meta, spec=pb.DelaySpec(duration=Duration(seconds=1))))


@dataclass
class WriteTracker:
    """By object: the newest write that was tried, and that was acknowledged."""

    attempted: dict[str, int] = field(default_factory=dict)
    acknowledged: dict[str, int] = field(default_factory=dict)
    writes: int = 0
    """Acknowledged, all objects together."""
    write_acknowledged: asyncio.Event = field(default_factory=asyncio.Event)

    def find_violations(self, before: dict[str, int], stored: dict[str, int]) -> list[str]:
        """What a read that began after ``before`` was acknowledged should have shown, and did not."""
        faults = [
            f"{name}: write {seq} was acknowledged, the store has {stored.get(name, 'nothing')}"
            for name, seq in before.items()
            if stored.get(name, -1) < seq
        ]
        faults += [
            f"{name}: the store has {seq}, which nobody wrote"
            for name, seq in stored.items()
            if seq > self.attempted.get(name, -1)
        ]
        return faults


async def write_forever(client: Client, tracker: WriteTracker, names: Sequence[str]) -> None:
    """Write one object after the other, each with a growing number."""
    seq = 0
    while True:
        seq += 1
        for name in names:
            tracker.attempted[name] = seq
            try:
                await client.apply([make_delay(name, seq)], timeout=WRITE_TIMEOUT_SECONDS)
            except HasysError:
                continue  # whether it happened is open: the next number tells
            tracker.acknowledged[name] = seq
            tracker.writes += 1
            tracker.write_acknowledged.set()


async def read_all(context: Context, timeout: float) -> dict[str, int]:
    """What the store has, by object."""
    async with Client(context) as client:
        response = await client.list("Delay", GROUP, timeout=timeout)
    return {o.delay.metadata.name: int(o.delay.metadata.labels[LABEL]) for o in response.objects}
