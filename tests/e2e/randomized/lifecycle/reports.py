"""Compare the manager's alerts and availability report with the observations of the clients."""

import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from itertools import pairwise

from tests.e2e.randomized.lifecycle import client
from tests.e2e.randomized.lifecycle.checks import eventually
from tests.e2e.randomized.lifecycle.workloads import Workload
from tests.e2e.randomized.lifecycle.world import World
from tests.support.lab.manager import Alert

Interval = tuple[float, float]

CLUSTER = ""
"""The subject of alerts about the whole cluster."""
CLUSTER_ALERT_SECONDS = 15.0
GROUP_ALERT_SECONDS = 80.0
"""With a majority, the manager waits a minute before it reports a group that has raised no critical event."""
TOLERANCE_SECONDS = 2.0
"""The allowed difference between the reported and the real length of an outage."""
CLIENT_ERROR_SECONDS = client.TIMEOUT_SECONDS + 2 * client.INTERVAL_SECONDS
"""The amount by which the client can overestimate an outage, because it first waits for its timeout."""
_CLUSTER_ALERTS, _OBSERVED = ("MajorityLost", "ClusterSilent"), ("GroupDown", "GroupUnknown")
_ENDED_BY = {
    "MajorityRestored": _CLUSTER_ALERTS,
    "ClusterHeard": _CLUSTER_ALERTS,
    "GroupRecovered": _OBSERVED,
    "GroupNotRedundant": _OBSERVED,
    "GroupRunning": (*_OBSERVED, "GroupBlocked", "GroupFailed"),
}
"""The alerts about an outage, by the reason that ends them."""


def open_alerts(messages: Iterable[Alert]) -> set[str]:
    """Return the groups, and :data:`CLUSTER`, about whose outage the on-call contact has an open critical alert."""
    alerts: set[tuple[str, str]] = set()
    for event in (e for message in messages for incident in message.body["incidents"] for e in incident["events"]):
        regarding = event.get("regarding", {})
        if regarding.get("kind") not in ("Cluster", "Group"):
            continue
        subject = regarding["name"] if regarding["kind"] == "Group" else CLUSTER
        alerts -= {(subject, reason) for reason in _ENDED_BY.get(event["reason"], ())}
        if event["type"] == "Critical" and any(event["reason"] in reasons for reasons in _ENDED_BY.values()):
            alerts.add((subject, event["reason"]))
    return {subject for subject, _ in alerts}


def expect_cluster_alert(world: World) -> None:
    """Wait for the critical alert that must follow a loss of the majority."""
    began = time.monotonic()
    eventually(lambda: _unalerted(world, [CLUSTER]), "no critical alert arrived", CLUSTER_ALERT_SECONDS)
    world.log(f"    critical alert after {time.monotonic() - began:.1f} s")


def check_alerts(world: World, serving: Mapping[str, list[str]]) -> None:
    """Check that an open critical alert covers each group that is down, unless a user stopped the group."""
    since, down = time.time(), [workload for workload in world.workloads if not serving[workload.name]]
    if down and (status := world.leading_status()):
        stopped = {group["name"] for group in status["groups"] if group["stopped"]}
        down = [workload for workload in down if workload.name not in stopped]

    def unalerted_outage() -> str:
        return _unalerted(world, [workload.name for workload in down if not workload.serving_sites(since)])

    eventually(unalerted_outage, "no critical alert arrived", GROUP_ALERT_SECONDS)


def check_downtime(world: World) -> None:
    """Check that the availability report has each outage since the last call, with its real length.

    All groups must be serving when this is called.
    """
    since, until = world.reported_until, time.time()

    def errors(workload: Workload) -> Iterable[str]:
        report = world.manager.report(workload.name)
        reported = [_interval(interruption) for interruption in report.interruptions]
        reported = [(max(begin, since), min(end, until)) for begin, end in reported if end > since and begin < until]
        measured = outages([write.acknowledged for write in workload.writes().values()], since, until)
        unknown = report.unobserved - world.unobserved.get(workload.name, 0.0)
        return (
            f"{workload.name}: {error}"
            for error in downtime_errors(measured, reported, unknown, workload.stall_seconds)
        )

    def mismatch() -> str:
        compared = (workload for workload in world.workloads if workload.name not in world.unreportable)
        return "; ".join(error for workload in compared for error in errors(workload))

    if since:
        eventually(mismatch, "the availability report did not match the client", timeout=20)
    world.reported_until = until
    world.unreportable.clear()
    world.unobserved = {workload.name: world.manager.report(workload.name).unobserved for workload in world.workloads}


def outages(acknowledged: Iterable[float], since: float, until: float) -> list[Interval]:
    """Return the pauses between acknowledgements that are too long for a healthy service."""
    times = [since, *sorted(moment for moment in acknowledged if since < moment < until), until]
    return [(earlier, later) for earlier, later in pairwise(times) if later - earlier > 5 * client.INTERVAL_SECONDS]


def downtime_errors(
    measured: Sequence[Interval], reported: Sequence[Interval], unobserved: float = 0.0, stall: float = 0.0
) -> list[str]:
    """Describe each outage whose reported length is wrong.

    Intervals that touch are one outage. A pause that is shorter than the tolerance need not be reported. Up to
    ``unobserved`` seconds may be missing, because the report declares that it knows nothing about them. Up to
    ``stall`` seconds of each outage may be a pause of the replication.
    """
    errors = []
    for begin, end in _merged([*measured, *reported]):
        measured_seconds, reported_seconds = (
            sum(b - a for a, b in side if begin <= a and b <= end) for side in (measured, reported)
        )
        shortfall = measured_seconds - reported_seconds - TOLERANCE_SECONDS - CLIENT_ERROR_SECONDS - stall
        if reported_seconds - measured_seconds > TOLERANCE_SECONDS or shortfall > unobserved:
            moment = time.strftime("%T", time.gmtime(begin))
            errors.append(
                f"at {moment} the client saw {measured_seconds:.1f} s of downtime ({_offsets(measured, begin, end)}), "
                f"and the report has {reported_seconds:.1f} s ({_offsets(reported, begin, end)})"
            )
        else:
            unobserved -= max(0.0, shortfall)
    return errors


def _offsets(intervals: Iterable[Interval], begin: float, end: float) -> str:
    return ", ".join(f"{a - begin:.1f} to {b - begin:.1f}" for a, b in intervals if begin <= a and b <= end)


def _merged(intervals: Iterable[Interval]) -> list[Interval]:
    merged: list[Interval] = []
    for begin, end in sorted(intervals):
        if merged and begin <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((begin, end))
    return merged


def _interval(interruption: Mapping[str, str]) -> Interval:
    begin = datetime.fromisoformat(interruption["begin"]).timestamp()
    return begin, begin + float(interruption["lasted"].removesuffix("s"))


def _unalerted(world: World, subjects: Iterable[str]) -> str:
    alerted = open_alerts(list(world.manager.receiver.alerts))
    missing = [] if CLUSTER in alerted else [subject or "the cluster" for subject in subjects if subject not in alerted]
    last = [message.subject for message in world.manager.receiver.alerts[-3:]]
    return f"{', '.join(missing)} is down; the last messages were {last}" if missing else ""
