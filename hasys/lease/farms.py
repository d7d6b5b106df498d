"""The leader's side of all farms in one term: what each grant says of buckets, and when another one is due. Pure.

A guard that speaks of a seat gets its buckets with each grant; nobody else does, so an older one never hears of them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.buckets import BucketTracker
from hasys.lease.wire import BucketShare, KeepAlive
from hasys.model.farms import farm_of

_NEVER = float("inf")


class FarmGrantor:
    """Of one granter. ``earlier_expiry`` says when every grant of every earlier leader is over, ``fenced_boots`` which boots of a
    node's guard ended with its machine; ``frees_on_expiry``: whether the end of a grant frees what it named."""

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
        """Farm -> node -> the buckets that it should have."""
        self._fenced: Collection[str] = ()
        self._trackers: dict[str, BucketTracker] = {}
        self._share_seq = 0
        self._freed: set[str] = set()

    def __bool__(self) -> bool:
        """Whether there is anything to know."""
        return bool(self._instances or self._trackers)

    def reset(self) -> None:
        """A new term begins."""
        self._trackers.clear()
        self._freed.clear()

    def set_assignments(self, assignments: Assignments) -> None:
        """A new version of the assignments."""
        self._instances = {group: assignment for group, assignment in assignments.groups.items() if assignment.farm}
        self._fenced = assignments.fenced.keys()
        self._shares = {assignment.farm: {} for assignment in self._instances.values()}
        for assignment in self._instances.values():
            self._shares[assignment.farm][assignment.node] = assignment.share
        for farm in [name for name, tracker in self._trackers.items() if name not in self._shares and tracker.is_idle]:
            del self._trackers[farm]
        for farm, tracker in self._trackers.items():
            tracker.set_shares(self._shares.get(farm, {}))
        self._apply_fences()

    def on_keepalive(self, keepalive: KeepAlive, nodes: Iterable[str]) -> bool:
        """A keep-alive that counts in this term; ``nodes``: all that have guards. True when placement may have waited
        for it: a farm's last change is complete, or the node has nothing of it any more."""
        reported = {farm_of(instance): (opened, draining) for instance, opened, draining, _ in keepalive.instances}
        for farm in (reported.keys() | self._shares.keys()) - self._trackers.keys():
            self._trackers[farm] = tracker = self.tracker_class(0.0, frees_on_expiry=self._frees_on_expiry)
            tracker.add_nodes(nodes)
            tracker.set_shares(self._shares.get(farm, {}))
            self._apply_fences()
        done = False
        for farm, tracker in self._trackers.items():
            opened, draining = reported.get(farm, (0, 0))
            if freed := tracker.on_keepalive(keepalive.node, keepalive.boot, keepalive.share_seq, opened, draining):
                self._freed |= tracker.owners(freed) - {keepalive.node}
                done = done or not opened or not tracker.misplaced
        return done

    def take_freed(self) -> set[str]:
        """Nodes that may get more buckets by what others said since the last call."""
        freed, self._freed = self._freed, set()
        return freed

    def grant(self, keepalive: KeepAlive, now: float, expires_at: float) -> tuple[int, tuple[BucketShare, ...]]:
        """Number and buckets for a grant that is over at ``expires_at``."""
        self._share_seq += 1
        shares = []
        for instance, share, tracker in self._reported_instances(keepalive):
            owned = tracker.grant(keepalive.node, self._share_seq, share, now, expires_at)
            if owned:
                shares.append((instance, owned, tracker.exclusive(keepalive.node, owned, now)))
        return self._share_seq, tuple(shares)

    def is_due(self, last: KeepAlive, now: float) -> bool:
        """Whether a grant to this guard would name other buckets than its last one."""
        return any(tracker.has_changed(last.node, share, now) for _, share, tracker in self._reported_instances(last))

    def next_due(self, last: KeepAlive, now: float) -> float:
        """When one will, without any news."""
        return min(
            (tracker.next_free_at(last.node, share, now) for _, share, tracker in self._reported_instances(last)),
            default=_NEVER,
        )

    def open_buckets(self, now: float) -> dict[str, dict[str, int]]:
        """Node -> seat -> buckets that may be open there."""
        result: dict[str, dict[str, int]] = {}
        for instance, assignment in self._instances.items():
            if (tracker := self._tracker(assignment.farm)) is not None:
                result.setdefault(assignment.node, {})[instance] = tracker.open_on(assignment.node, now)
        return result

    def _reported_instances(self, keepalive: KeepAlive) -> Iterator[tuple[str, int, BucketTracker]]:
        """Each seat that a guard spoke of, with what it should have: nothing while its application does not work."""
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

    def _apply_fences(self) -> None:
        for node in self._fenced:
            for tracker in self._trackers.values():
                tracker.on_fenced(node, self._fenced_boots(node))
