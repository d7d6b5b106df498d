"""Track the work on a group or node during which some warnings are to be expected. The caller passes the time."""

from enum import StrEnum

from hasys.manager.notifications.manager_event_reasons import CLUSTER_REACHABLE, GROUP_RECOVERED, MAJORITY_RESTORED
from hasys.v1 import objects_pb2 as objects


class Work(StrEnum):
    """A reason to expect warnings. The values are stored."""

    DRAIN = "drain"
    MAINTENANCE = "maintenance"
    SHUTDOWN = "shutdown"
    ABSENCE = "absence"
    """A new member has yet to start, or a rolling update reboots a witness."""
    STEP = "step"
    """A hasys command has just run one of its steps on the node."""
    CHANGE = "change"
    """An operator has just changed something."""
    CREATION = "creation"
    """The group or one of its resources was just created, so a copy may be the first one."""
    COPY = "copy"
    """A replica receives its data after other work."""
    RECOVERY = "recovery"
    """The node, the group or the cluster has just returned."""


SETTLE_SECONDS = 120.0
LIMIT_SECONDS = {
    **dict.fromkeys((Work.STEP, Work.CHANGE, Work.CREATION, Work.RECOVERY), SETTLE_SECONDS),
    **dict.fromkeys((Work.SHUTDOWN, Work.ABSENCE), 900.0),
    **dict.fromkeys((Work.DRAIN, Work.MAINTENANCE), 3600.0),
    Work.COPY: 86400.0,
}
"""How long each kind of work explains a problem. After that, the work is assumed to be stuck or forgotten."""


def begin_work(work: dict[str, float], kind: Work, now: float) -> None:
    """Add work to ``work``, which holds the time at which each kind expires."""
    work[kind] = now + LIMIT_SECONDS[kind]


def update_work(work: dict[str, float], event: objects.Event, now: float) -> None:
    """Begin and end work according to an event about the same group or node."""
    begun, ended = _effect_of(event)
    for kind in ended:
        work.pop(kind, None)
    if begun is not None:
        begin_work(work, begun, now)
    if event.reason == "ObjectCreated":
        begin_work(work, Work.CREATION, now)


def expire_work(work: dict[str, float], now: float) -> None:
    """Remove the work that has reached its limit. A clock that was set back does not extend the limit."""
    for kind, limit in LIMIT_SECONDS.items():
        if kind in work and not now < work[kind] <= now + limit + SETTLE_SECONDS:
            del work[kind]


def _effect_of(event: objects.Event) -> tuple[Work | None, tuple[Work, ...]]:
    """Return the work that the event begins, and the work that it ends."""
    is_automatic = event.actor == "controller" or event.actor.startswith("agent/")
    match event.reason:
        case "NodeDrained":
            return Work.SHUTDOWN if is_automatic else Work.DRAIN, ()
        case "NodeUndrained":
            return Work.CHANGE, (Work.SHUTDOWN,) if is_automatic else (Work.SHUTDOWN, Work.DRAIN)
        case "NodeMaintenanceStarted" | "GroupMaintenanceStarted":
            return Work.MAINTENANCE, ()
        case "NodeMaintenanceEnded" | "GroupMaintenanceEnded":
            return Work.CHANGE, (Work.MAINTENANCE,)
        case "NodeReady":
            return Work.RECOVERY, (Work.ABSENCE, Work.SHUTDOWN)
        case "OperationSucceeded" if not is_automatic:
            return Work.STEP if event.internal else Work.CHANGE, ()
        case "ObjectCreated" | "ObjectChanged" | "GroupAdopted" | "ReversalStarted" | "MajorUpgradeCompleted":
            return Work.CHANGE, ()
        case "MoveStarted" if not is_automatic:
            return Work.CHANGE, ()
        case "FailoverStarted" | "StartFailed" | "ResourceFailed":
            return None, (Work.CHANGE, Work.COPY)
    return Work.RECOVERY if event.reason in (MAJORITY_RESTORED, CLUSTER_REACHABLE, GROUP_RECOVERED) else None, ()
