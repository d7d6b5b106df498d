"""What is known of the past, as messages for the page."""

from __future__ import annotations

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.manager.past.history import Moved
from hasys.manager.past.interruptions import Record, Stretch
from hasys.manager.past.moves import ended, outage
from hasys.manager.v1 import manager_pb2 as pb


def move(moved: Moved) -> pb.Move:
    line = moved.line
    made = pb.Move(
        cluster=moved.cluster, group=line.group, epoch=line.epoch, begin=stamp(line.begun // 1000), kind=line.what,
        source=line.previous, target=line.node, cause=line.cause, actor=line.actor, ended=ended(line),
        marks=[
            pb.Mark(
                begin=lasted(round(one.begin * 1e6)), end=lasted(round(one.end * 1e6)), node=one.node, what=one.what,
                reason=one.reason,
            )
            for one in line.marks
        ],
    )  # fmt: skip
    lost = outage(line)
    if lost is not None and lost[1] is not None:
        made.outage.CopyFrom(lasted(round((lost[1] - lost[0]) * 1e6)))
    return made


def availability(cluster: str, group: str, found: Record) -> pb.GroupAvailability:
    return pb.GroupAvailability(
        cluster=cluster, group=group, known=lasted(found.known), down=lasted(found.down),
        planned=lasted(found.planned), unobserved=lasted(found.unobserved),
        interruptions=map(interruption, found.interruptions),
    )  # fmt: skip


def interruption(one: Stretch) -> pb.Interruption:
    return pb.Interruption(begin=stamp(one.begin), lasted=lasted(one.lasted), cause=one.cause, planned=one.planned)


def stamp(micros: int) -> Timestamp:
    made = Timestamp()
    made.FromMicroseconds(micros)
    return made


def lasted(micros: int) -> Duration:
    made = Duration()
    made.FromMicroseconds(micros)
    return made
