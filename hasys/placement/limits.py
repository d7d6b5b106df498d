"""Anti ping-pong: how often a group may fail over by itself. Pure.

Remembered are the epochs of the failovers that count; when each of them was, only the leader that saw it knows. A new
leader counts them from the beginning of its authority: it may wait longer than need be, never less.
"""

from __future__ import annotations

from hasys.model.timing import format_seconds
from hasys.model.view import ClusterView, Group


def limit_expiry(group: Group, view: ClusterView) -> float | None:
    """When a group that reached its limit may fail over by itself again; None: it did not reach it."""
    if group.limit is None or len(group.record.failovers) < group.limit.failovers:
        return None
    return _failover_time(group, max(group.record.failovers), view) + group.limit.quiet


def is_reached(group: Group, view: ClusterView) -> bool:
    """No more failovers for now."""
    until = limit_expiry(group, view)
    return until is not None and view.now < until


def count_failover(group: Group, view: ClusterView) -> tuple[int, ...]:
    """Epochs of the failovers that count, now that the group has just failed over."""
    if group.limit is None:
        return ()
    until = limit_expiry(group, view)
    if until is not None and view.now >= until:
        return (group.assignment.epoch,)  # the quiet time ended that chain
    recent = (
        epoch for epoch in group.record.failovers if _failover_time(group, epoch, view) > view.now - group.limit.within
    )
    return (*recent, group.assignment.epoch)


def explain_limit(group: Group) -> str:
    """Why it does not move, and what ends that."""
    assert group.limit is not None, "only a limit can be reached"
    count = len(group.record.failovers)
    return (
        f"{count} failover{'s' if count > 1 else ''} within {format_seconds(group.limit.within)}, its limit:"
        f" it waits for an operator, or {format_seconds(group.limit.quiet)} from the last one"
    )


def _failover_time(group: Group, epoch: int, view: ClusterView) -> float:
    """When the group failed over to this epoch, as far as this leader knows."""
    return group.seen.failovers.get(epoch, view.leader_since)
