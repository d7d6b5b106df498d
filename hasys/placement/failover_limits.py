"""Limit how often a group may fail over automatically, so that it does not bounce between nodes.

The record holds the epochs of the failovers that count. Only the leader that saw a failover knows its time. A new
leader counts earlier failovers from its own election, so it may wait longer than necessary but never too briefly.
"""

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.timing import format_seconds


def limit_expiry(group: Group, view: ClusterView) -> float | None:
    """Return when a group that has reached its limit may fail over automatically again, or None if it has not."""
    if group.limit is None or len(group.record.failovers) < group.limit.failovers:
        return None
    return _failover_time(group, max(group.record.failovers), view) + group.limit.quiet


def is_limit_reached(group: Group, view: ClusterView) -> bool:
    """Return whether the group has failed over so often that its limit currently prevents automatic failovers."""
    until = limit_expiry(group, view)
    return until is not None and view.now < until


def counted_failover_epochs(group: Group, view: ClusterView) -> tuple[int, ...]:
    """Return the epochs of the failovers that count towards the limit, including the one that just happened."""
    if group.limit is None:
        return ()
    until = limit_expiry(group, view)
    if until is not None and view.now >= until:
        return (group.assignment.epoch,)  # The quiet time has passed, so the count restarts.
    recent = (
        epoch for epoch in group.record.failovers if _failover_time(group, epoch, view) > view.now - group.limit.within
    )
    return (*recent, group.assignment.epoch)


def explain_limit(group: Group) -> str:
    """Return a message that says why the group does not move and what lifts the limit."""
    assert group.limit is not None, "the group has no failover limit"
    count = len(group.record.failovers)
    return msg(
        "placement.failover_limit_reached",
        "failover limit reached ({count} within {within}), so failover is suspended until an operator acts "
        "or {quiet} after the last one",
        count=count,
        within=format_seconds(group.limit.within),
        quiet=format_seconds(group.limit.quiet),
    )


def _failover_time(group: Group, epoch: int, view: ClusterView) -> float:
    """Return the time at which the group failed over to this epoch, as far as this leader knows."""
    return group.seen.failovers.get(epoch, view.leader_since)
