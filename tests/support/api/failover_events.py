"""Builders of the events and the timeline of a failover."""

from hasys.api.schema.failover_timeline import Timeline, build_timelines
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.v1 import objects_pb2 as pb

START_SECONDS = 1_700_000_000


def event(
    reason: str, at: float, epoch: int = 2, *, node: str = "n2", resource: str = "", elapsed: float = 0.0,
    cause: str = "",
    clock: str = "n3", actor: str = "controller",
) -> pb.Event:  # fmt: skip
    record = pb.Event(reason=reason, epoch=epoch, node=node, cause=cause, clock=clock, actor=actor)
    record.regarding.CopyFrom(
        pb.Key(kind="VirtualIP", group="web", name=resource) if resource else pb.Key(kind="Group", name="web")
    )
    record.time.FromNanoseconds(START_SECONDS * 10**9 + round(at * 1e9))
    if elapsed:
        record.duration.CopyFrom(duration(elapsed))
    return record


def lost_node_events(clock: str = "n3") -> list[pb.Event]:
    """Return the events of a failover of ``web`` after n1 died at time 0, in commit order."""
    agent = "agent/n2"
    return [
        event("GroupAssigned", -100, 1, node="n1"),
        event("ResourceStarted", -99, 1, node="n1", resource="web-ip", elapsed=0.1),
        event("GroupRunning", -98, 1, node="n1"),
        event("FailoverStarted", 0.7, elapsed=0.7, cause="n1 is lost: no keep-alive"),
        event("GroupRunning", 1.2, clock=clock),
        event("GroupGranted", 1.0, cause="the lease of n1 is over"),
        event("GroupPermitted", 1.01, actor=agent),
        event("ResourceStarted", 1.06, resource="web-ip", elapsed=0.05, actor=agent),
        event("FirstAnswer", 1.3, resource="web-http", actor=agent),
        event("Fenced", 9.0, 1, node="n1", actor="agent/n1"),
        event("ResourceRestarted", 30.0, resource="web-ip", actor=agent),
        event("GroupDegraded", 40.0),
    ]


def failover_timeline(events: list[pb.Event]) -> Timeline:
    (matched,) = [timeline for timeline in build_timelines(events) if timeline.epoch == 2]
    return matched
