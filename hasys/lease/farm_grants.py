"""The leader's side of all farms in one term: the buckets in each grant, and when a new grant is due.

Only a guard that reports a farm instance receives buckets in its grants, so a guard of an older version never sees
them. This module does no I/O.
"""

from collections.abc import Callable, Collection, Iterator, Mapping

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.bucket_ownership import BucketTracker
from hasys.lease.wire import BucketShare, KeepAlive
from hasys.model.farm_names import farm_of

_NEVER = float("inf")


class FarmGrantor:
    """Decides which client hash buckets of each farm the leader's lease grants give to each node.

    ``earlier_expiry`` returns the time at which all grants of all earlier leaders have expired. ``fenced_boots``
    returns the boots of a node's guard that ended with their machine. ``frees_on_expiry`` says whether the expiry of a
    grant frees the buckets that it named.
    """

    tracker_class = BucketTracker

    def __init__(
        self,
        earlier_expiry: Callable[[], float],
        fenced_boots: Callable[[str], Collection[str]],
        *,
        frees_on_expiry: bool,
    ) -> None:
        self._earlier_expiry, self._fenced_boots, self._frees_on_expiry = earlier_expiry, fenced_boots, frees_on_expiry
        self._instances: Mapping[str, GroupAssignment] = {}
        self._shares: dict[str, dict[str, int]] = {}
        """The buckets that each node should serve, by farm and then by node."""
        self._fenced: Collection[str] = ()
        self._trackers: dict[str, BucketTracker] = {}
        self._share_seq = 0
        self._freed: set[str] = set()

    def __bool__(self) -> bool:
        """Return whether any farm is configured or tracked."""
        return bool(self._instances or self._trackers)

    def reset(self) -> None:
        """Discard the tracked state at the start of a new term."""
        self._trackers.clear()
        self._freed.clear()

    def set_rules(self, *, frees_on_expiry: bool, excluded: Collection[str]) -> None:
        """Apply a change of the policy. The ``excluded`` nodes are in no farm and may never report again."""
        self._frees_on_expiry = frees_on_expiry
        for tracker in self._trackers.values():
            tracker.set_rules(frees_on_expiry=frees_on_expiry, excluded=excluded)

    def set_assignments(self, assignments: Assignments) -> None:
        """Switch to a new version of the assignments."""
        self._instances = {group: assignment for group, assignment in assignments.groups.items() if assignment.farm}
        self._fenced = assignments.fenced.keys()
        self._shares = {assignment.farm: {} for assignment in self._instances.values()}
        for assignment in self._instances.values():
            self._shares[assignment.farm][assignment.node] = assignment.share
        for farm in [name for name, tracker in self._trackers.items() if name not in self._shares and tracker.is_idle]:
            del self._trackers[farm]
        for farm, tracker in self._trackers.items():
            tracker.set_shares(self._shares.get(farm, {}))
        self._apply_fence_confirmations()

    def on_keepalive(self, keepalive: KeepAlive, nodes: Collection[str]) -> bool:
        """Record a keep-alive that is valid in this term. ``nodes`` lists all nodes that run a guard.

        Return True if placement may be waiting for this report: either the last redistribution of a farm is complete,
        or the node has no bucket of the farm open any more.
        """
        reported = {farm_of(instance): (opened, draining) for instance, opened, draining, _ in keepalive.instances}
        for farm in (reported.keys() | self._shares.keys()) - self._trackers.keys():
            self._trackers[farm] = tracker = self.tracker_class(0.0, frees_on_expiry=self._frees_on_expiry)
            tracker.add_nodes(nodes)
            tracker.set_shares(self._shares.get(farm, {}))
            self._apply_fence_confirmations()
        done = False
        for farm, tracker in self._trackers.items():
            opened, draining = reported.get(farm, (0, 0))
            if freed := tracker.on_keepalive(keepalive.node, keepalive.boot, keepalive.share_seq, opened, draining):
                self._freed |= tracker.owners(freed) - {keepalive.node}
                done = done or not opened or not tracker.misplaced
        return done

    def pop_nodes_with_freed_buckets(self) -> set[str]:
        """Return the nodes that may get more buckets because of reports received since the last call."""
        freed, self._freed = self._freed, set()
        return freed

    def grant(self, keepalive: KeepAlive, now: float, expires_at: float) -> tuple[int, tuple[BucketShare, ...]]:
        """Grant a node its client hash buckets until ``expires_at``, and return a sequence number and the buckets."""
        self._share_seq += 1
        shares = []
        for instance, share, tracker in self._reported_instances(keepalive):
            owned = tracker.grant(keepalive.node, self._share_seq, share, now, expires_at)
            if owned:
                shares.append((instance, owned, tracker.exclusive_buckets(keepalive.node, owned, now)))
        return self._share_seq, tuple(shares)

    def has_bucket_change_for(self, last: KeepAlive, now: float) -> bool:
        """Return whether a new grant would give this guard other client hash buckets than its last one did."""
        return any(
            tracker.has_bucket_change_for(last.node, share, now) for _, share, tracker in self._reported_instances(last)
        )

    def next_grantable_at(self, last: KeepAlive, now: float) -> float:
        """Return the earliest time at which a new grant may become due without any further report."""
        return min(
            (tracker.next_grantable_at(last.node, share, now) for _, share, tracker in self._reported_instances(last)),
            default=_NEVER,
        )

    def open_buckets(self, now: float) -> dict[str, dict[str, int]]:
        """Return the buckets that may be open, by node and then by farm instance."""
        result: dict[str, dict[str, int]] = {}
        for instance, assignment in self._instances.items():
            if (tracker := self._tracker(assignment.farm)) is not None:
                result.setdefault(assignment.node, {})[instance] = tracker.possibly_open_buckets(assignment.node, now)
        return result

    def _reported_instances(self, keepalive: KeepAlive) -> Iterator[tuple[str, int, BucketTracker]]:
        """Yield each farm instance in the keep-alive with its assigned buckets (its share) and its farm's tracker.

        The share is empty while the instance's application is not ready.
        """
        for instance, _, _, ready in keepalive.instances:
            assignment, tracker = self._instances.get(instance), self._tracker(farm_of(instance))
            if tracker is not None:
                yield (
                    instance,
                    assignment.share if assignment is not None and assignment.node == keepalive.node and ready else 0,
                    tracker,
                )

    def _tracker(self, name: str) -> BucketTracker | None:
        tracker = self._trackers.get(name)
        if tracker is not None:
            tracker.earlier_expiry = self._earlier_expiry()
        return tracker

    def _apply_fence_confirmations(self) -> None:
        for node in self._fenced:
            for tracker in self._trackers.values():
                tracker.on_fenced(node, self._fenced_boots(node))
