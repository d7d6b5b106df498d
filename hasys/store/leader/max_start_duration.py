"""Estimate from a group's settings how long the group can take to start."""

from collections.abc import Mapping

from hasys.api.schema.kinds import Ref, resource_kind, unwrap_resource
from hasys.v1 import objects_pb2 as pb


def max_start_duration(members: Mapping[Ref, pb.Object]) -> float:
    """Return the seconds that the longest path through a group's start order can take, according to its settings."""
    durations: dict[str, float] = {}
    after: dict[str, list[str]] = {}
    for ref, obj in members.items():
        member = unwrap_resource(obj)
        if member is not None:
            durations[ref.name] = resource_kind(member).start_duration(member)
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
