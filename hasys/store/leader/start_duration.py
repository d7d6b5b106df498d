"""Estimate from a group's settings how long the group can take to start."""

from __future__ import annotations

from collections.abc import Mapping

from hasys.api.schema import convert
from hasys.api.schema.convert import seconds_of
from hasys.api.schema.kinds import Ref, resource_in, unwrap
from hasys.v1 import objects_pb2 as pb


def max_start_duration(members: Mapping[Ref, pb.Object]) -> float:
    """Return the seconds that the longest path through a group's start order can take, according to its settings."""
    durations: dict[str, float] = {}
    after: dict[str, list[str]] = {}
    for ref, obj in members.items():
        member = resource_in(obj)
        if member is not None:
            durations[ref.name] = _resource_start_duration(obj)
            after[ref.name] = list(member.spec.after)
    ready_at: dict[str, float] = {}

    def ready_time(name: str, seen: frozenset[str]) -> float:
        if name in seen or name not in durations:  # the store refuses cycles, but a stale one must not hang
            return 0.0
        if name not in ready_at:
            before = max((ready_time(other, seen | {name}) for other in after[name]), default=0.0)
            ready_at[name] = before + durations[name]
        return ready_at[name]

    return max((ready_time(name, frozenset()) for name in durations), default=0.0)


def _resource_start_duration(obj: pb.Object) -> float:
    match unwrap(obj):
        case pb.Delay(spec=spec):
            return convert.seconds(spec.duration)
        case pb.Application(spec=spec) if spec.HasField("run"):
            return seconds_of(spec.restart, "start_time")
        case pb.Application(spec=spec):
            return seconds_of(spec.start, "timeout")
        case pb.Database(spec=spec):
            return seconds_of(spec, "start_timeout")
        case pb.CommandStep(spec=spec):
            return seconds_of(spec.run, "timeout")
        case pb.SystemdUnit(spec=spec):
            return seconds_of(spec, "start_timeout")
        case _:
            return 0.0
