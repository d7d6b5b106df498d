"""Tracks whether a cluster and its groups serve while the cluster records no events. Pure: the caller passes the time.

An *episode* begins when no status with a majority has arrived for ``GAP`` seconds, or when the manager itself did not
run. During an episode each group gets periods in which it was up, down or in an unknown state.

An unreachable cluster may be down, or only cut off from the manager. Its groups count as down until the cluster is back
and proves otherwise. There are two proofs:

- The leader and its term are unchanged. The majority was never lost, so the events are complete.
- The group serves, and no event reports that it started. The events arrive later than the status, so the periods are
  stored as provisional and ``hasys.manager.past.observations`` applies this proof.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from enum import StrEnum

from hasys.model.records import Phase
from hasys.v1 import api_pb2 as api

GAP = 2.5
"""Seconds without a status after which its sender counts as absent. A status stream sends one every second."""
ALERT_AFTER = 7.0
"""Seconds without a majority after which an alert is raised. An election takes less in every timing profile."""
DOUBT = 1.5
"""Seconds without a status after which the last one is too old to base a message on."""
STALL = 3.0
"""Seconds between two calls that show that the manager itself was not running."""
SETTLE = 3.0
"""Seconds for which a new leader must show an old epoch as running. At first it repeats the stored phase."""
_HALF_PERIOD = 500_000
"""Microseconds. A failure lies between two samples, so the middle is the best estimate of its time."""
_SERVING = (Phase.RUNNING, Phase.DEGRADED)

NO_MAJORITY = "the cluster has no majority"
UNREACHABLE = "the cluster is unreachable"
NOT_OBSERVED = "the manager did not observe the cluster"


class Contact(StrEnum):
    """The manager's contact with a cluster."""

    PENDING = "pending"
    MAJORITY = "majority"
    NO_MAJORITY = "no majority"
    UNREACHABLE = "unreachable"


class State(StrEnum):
    """The observed state of a group. The values are stored in the database."""

    UP = "up"
    DOWN = "down"
    UNKNOWN = "unknown"


@dataclass(slots=True)
class Period:
    """The state of one group during part of an episode. Times are microseconds since 1970 on the cluster's clock."""

    begin: int
    end: int
    state: State
    cause: str = ""
    epoch: int = 0
    """The epoch under which the group was next seen serving. The event of that start dates the end exactly."""
    provisional: bool = False
    """No member confirmed the downtime, so the events may yet show that the group kept running."""


@dataclass(slots=True)
class TrackedGroup:
    """One group as the last status with a majority showed it, and its periods in the current episode."""

    epoch: int = 0
    serving: bool = False
    stopped: bool = False
    holder: str = ""
    """The node on which the group was last seen serving."""
    forced: bool = False
    has_served: bool = False
    interrupted: bool = False
    """The holder has reported in this episode that it does not run the group, so no proof can undo the downtime."""
    restarting: bool = False
    """The new leader has shown another phase than the stored one, so its next Running is current."""
    periods: list[Period] = field(default_factory=list)

    @property
    def state(self) -> State | None:
        """The current state during an episode, or None outside of one."""
        return self.periods[-1].state if self.periods else None


def is_serving(view: api.GroupView) -> bool:
    """Return whether a status with a majority shows that clients can use the group."""
    return view.phase in _SERVING and (bool(view.active) or not view.nodes)


class OutageTracker:
    """Tracks one cluster. ``now`` is always in seconds on a monotonic clock."""

    def __init__(self, now: float, offset: float) -> None:
        self.offset = offset
        """The cluster's wall clock minus the monotonic clock, in seconds."""
        self.contact = Contact.PENDING
        self.groups: dict[str, TrackedGroup] = {}
        self.observed_until = 0
        """Periods are complete up to this time. It is zero until the cluster has been seen with a majority."""
        self._now = self._majority_at = now
        self._leadership = ("", 0)
        self._version = 0
        self._has_policy = False
        self._lease = 0.0
        self._episode: int | None = None
        """When the current episode began, until the majority is back."""
        self._resumed = False
        """The manager did not run during part of the latest episode."""
        self._answers: dict[str, tuple[float, api.StatusResponse]] = {}
        self._settling: dict[str, float] = {}
        self._down_since: dict[str, float] = {}
        self._changes: dict[tuple[str, int], Period | None] = {}

    # ------------------------------------------------------------ current state
    @property
    def silence(self) -> float:
        """Seconds since the last status with a majority, or since the manager began to look."""
        return self._now - self._majority_at

    @property
    def is_lost(self) -> bool:
        """Whether the majority has been missing for long enough to raise an alert."""
        return self.silence >= ALERT_AFTER

    @property
    def is_undecided(self) -> bool:
        """Whether the next few seconds will show if the cluster is lost."""
        return not self.is_lost and (self.contact is not Contact.MAJORITY or self.silence > DOUBT)

    def down_for(self, group: str) -> float:
        """Return for how many seconds the majority has shown the group as not serving."""
        return self._now - self._down_since.get(group, self._now)

    def changed_at(self) -> dict[str, int]:
        """Return when each group that does not serve stopped, and when each group that was down was forced up."""
        found = {name: self._stamp(since) for name, since in self._down_since.items()}
        for name, group in self.groups.items():
            if group.state is State.DOWN:
                found[name] = min(group.periods[-1].begin, found.get(name, group.periods[-1].begin))
            elif group.state is State.UP and len(group.periods) > 1:
                found[name] = group.periods[-1].begin
        return found

    def answers(self) -> dict[str, api.StatusResponse]:
        """Return the recent answers without a majority by member. Members that cannot name themselves share ""."""
        return {member: status for member, (at, status) in self._answers.items() if self._now - at < GAP}

    # ------------------------------------------------------------ input
    def is_outdated(self, status: api.StatusResponse, now: float) -> bool:
        """Return whether a newer status has just overtaken this one. The stream and the probes run concurrently."""
        if not status.cluster.quorum or now - self._majority_at > DOUBT:
            return False
        return (status.cluster.term, status.resource_version) < (self._leadership[1], self._version)

    def see(self, status: api.StatusResponse, now: float) -> None:
        """Take a complete status from any server."""
        if self.is_outdated(status, now):
            return
        self._advance(now)
        if status.cluster.quorum:
            self._see_majority(status)
        else:
            self._answers[status.cluster.member] = (now, status)
        self.tick(now)

    def tick(self, now: float) -> None:
        """Update the state for the time that has passed. The caller does this several times a second."""
        self._advance(now)
        if self.silence >= GAP:
            self._judge_without_majority()
        stamp = self._stamp(now)
        for group in self.groups.values():
            if group.periods and group.state is not State.UP:
                group.periods[-1].end = max(group.periods[-1].end, stamp)
        if self.observed_until:
            self.observed_until = self._stamp(self._majority_at) if self._episode is None else stamp

    def _advance(self, now: float) -> None:
        stalled = now - self._now > STALL
        self._now = now
        if stalled:
            self._resume()

    def _resume(self) -> None:
        """Mark the time since the last observation as unknown."""
        self._majority_at, self.contact, self._resumed = self._now, Contact.PENDING, True
        if self.observed_until:
            self._episode = self._episode or self.observed_until
            for group in self.groups.values():
                self._enter(group, State.UNKNOWN, self.observed_until, NOT_OBSERVED)

    # ------------------------------------------------------------ without a majority
    def _judge_without_majority(self) -> None:
        answers = self.answers()
        if self.contact is Contact.PENDING and not answers and not self.is_lost:
            return  # the manager has just started and may still be connecting
        if self._episode is None:
            self._episode, self._resumed = self._stamp(self._majority_at), False
        self.contact = Contact.NO_MAJORITY if answers else Contact.UNREACHABLE
        self._settling.clear()
        held = {view.name: view for status in answers.values() for view in status.groups if view.held_by}
        for status in answers.values():
            self._has_policy = bool(status.cluster.policy)
            for view in status.groups:
                if view.name not in self.groups:
                    self.groups[view.name] = TrackedGroup(view.epoch, stopped=view.stopped)
        for name, group in self.groups.items():
            group.restarting = False
            if name in held:
                self._on_held(name, group, held[name])
            elif self._has_policy and "" in answers:  # this member may run the group without being able to report it
                self._enter(group, State.UNKNOWN, self._failure_time(group), NO_MAJORITY)
            else:
                self._on_down(name, group, answers)

    def _on_held(self, name: str, group: TrackedGroup, view: api.GroupView) -> None:
        answered = self._stamp(self._answers[view.held_by][0])
        if group.state is not State.UP:
            self._enter(group, State.UP, self._serving_since(name, group, view, answered))
        group.periods[-1].end = max(group.periods[-1].end, answered)
        group.holder, group.forced = view.held_by, view.forced

    def _serving_since(self, name: str, group: TrackedGroup, view: api.GroupView, answered: int) -> int:
        """Return when the group began to serve on its holder, and drop the periods that this disproves."""
        if view.HasField("held_for"):
            since = answered - view.held_for.ToMicroseconds()
        else:
            since = 0 if view.held_by == group.holder and group.serving else answered
        if group.interrupted:  # the resources may have kept running while the guard blocked their address
            return since if group.periods and since > group.periods[-1].begin else answered
        episode = self._episode or answered
        while group.periods and group.state is not State.UP and max(since, episode) <= group.periods[-1].begin:
            if group.periods[-1].cause == NOT_OBSERVED:
                return answered  # the guard may have blocked the address while the manager was not running
            self._drop_last(name, group)  # the holder was slow to answer
        if group.periods:
            return max(since, group.periods[-1].begin)
        return max(since, self._stamp(self._down_since[name]) if name in self._down_since else episode)

    def _on_down(self, name: str, group: TrackedGroup, answers: dict[str, api.StatusResponse]) -> None:
        cause = NO_MAJORITY if answers else UNREACHABLE
        self._enter(group, State.DOWN, self._failure_time(group), cause)
        if group.interrupted or not answers:
            return
        group.interrupted = bool(group.holder) and group.holder in answers
        is_new = len(group.periods) == 1 and group.periods[0].begin >= (self._episode or 0)
        if is_new and self.silence < ALERT_AFTER + self._lease:
            # Surviving members answer only a few seconds after the failure, but they can date it.
            failed = self._leader_lost_at()
            if group.interrupted and not self._has_policy:
                failed = min(self._now, failed + self._lease)  # the holder served until its lease expired
            self._drop_last(name, group)
            self._enter(group, State.DOWN, self._stamp(failed), cause)

    def _leader_lost_at(self) -> float:
        """Return when the members last heard a leader, within the limits that the last status allows."""
        answers = [(at, one.cluster.silent) for at, one in self._answers.values() if one.cluster.HasField("silent")]
        lost = min((at - silent.ToNanoseconds() / 1e9 for at, silent in answers), default=self._majority_at + 0.5)
        return min(max(lost, self._majority_at), self._majority_at + DOUBT)

    def _failure_time(self, group: TrackedGroup) -> int:
        """Estimate when a state that is first noticed now began."""
        last_seen = group.periods[-1].end if group.periods else self._stamp(self._majority_at)
        return min(last_seen + _HALF_PERIOD, self._stamp(self._now))

    # ------------------------------------------------------------ with a majority
    def _see_majority(self, status: api.StatusResponse) -> None:
        cluster = status.cluster
        leadership = (cluster.leader, cluster.term)
        if self._episode is not None:
            self._on_return(status, self._episode, same_leader=leadership == self._leadership and cluster.term > 0)
        self._episode, self._leadership, self._has_policy = None, leadership, bool(cluster.policy)
        self._version = status.resource_version
        self._lease = cluster.failover_bound.ToNanoseconds() / 1e9
        self._majority_at, self.contact, self.observed_until = self._now, Contact.MAJORITY, self._stamp(self._now)
        self._answers.clear()
        leased = {node.name for node in status.nodes if node.lease.valid}
        for view in status.groups:
            group = self.groups.setdefault(view.name, TrackedGroup())
            serving = is_serving(view)
            if serving or view.stopped:
                self._down_since.pop(view.name, None)
            else:
                self._down_since.setdefault(view.name, self._now)
            if group.periods:
                self._resolve(group, view, leased=view.active in leased)
            if not group.periods:
                group.epoch, group.serving, group.stopped = view.epoch, serving, view.stopped
                group.holder, group.has_served = view.active or group.holder, group.has_served or serving
        for gone in self.groups.keys() - {view.name for view in status.groups}:
            self._close(gone, self.groups.pop(gone))
            self._down_since.pop(gone, None)

    def _on_return(self, status: api.StatusResponse, began: int, *, same_leader: bool) -> None:
        if same_leader:  # Only the manager was cut off. An outage from before this episode stays.
            for name, group in self.groups.items():
                while group.periods and group.periods[-1].begin >= began:
                    self._drop_last(name, group)
                if not group.periods:
                    self._close(name, group)
            return
        for view in status.groups:
            if view.name not in self.groups:
                self.groups[view.name] = TrackedGroup()
                self._enter(self.groups[view.name], State.UNKNOWN, began, NOT_OBSERVED)

    def _resolve(self, group: TrackedGroup, view: api.GroupView, *, leased: bool) -> None:
        """End the group's episode as soon as the status shows how it ended. From then on the events are reliable."""
        name = view.name
        if view.stopped or group.state is State.UP:
            if group.state is State.UP and not group.serving:  # the leader has yet to hear that the group runs
                group.periods[-1].end = max(group.periods[-1].end, self._stamp(self._now))
            if view.stopped:
                self._mark_provisional(group, restarted=False)
            self._close(name, group)
        elif not is_serving(view) or (view.epoch == group.epoch and not leased):
            self._settling.pop(name, None)
            group.restarting = group.restarting or view.phase not in _SERVING
            if not is_serving(view):
                self._enter(group, State.DOWN, self._stamp(self._now), view.reason or NO_MAJORITY)
        elif (
            view.epoch != group.epoch
            or group.restarting
            or self._now - self._settling.setdefault(name, self._now) >= SETTLE
        ):
            # A new epoch may come from a planned move, which proves no earlier outage.
            self._mark_provisional(group, restarted=group.restarting and view.epoch == group.epoch)
            for period in group.periods:
                period.epoch = view.epoch
            last = group.periods[-1]
            last.end = max(last.begin, self._stamp(self._settling.get(name, self._now)))
            self._close(name, group)

    def _mark_provisional(self, group: TrackedGroup, *, restarted: bool) -> None:
        # Under a two-node policy, a node can reboot and restart a group alone. Only a running manager notices that.
        provisional = not (group.interrupted or restarted or (self._has_policy and self._resumed))
        for period in group.periods:
            period.provisional = provisional and period.state is not State.UP

    # ------------------------------------------------------------ periods
    def _enter(self, group: TrackedGroup, state: State, at: int, cause: str = "") -> None:
        if group.state is state:
            return
        if group.periods:
            at = group.periods[-1].end = max(at, group.periods[-1].begin + 1)
        group.periods.append(Period(at, at, state, cause))

    def _drop_last(self, name: str, group: TrackedGroup) -> Period:
        period = group.periods.pop()
        self._changes[name, period.begin] = None
        return period

    def _close(self, name: str, group: TrackedGroup) -> None:
        self._changes.update(((name, period.begin), period) for period in group.periods)
        group.periods, group.interrupted, group.restarting, group.forced = [], False, False, False
        self._settling.pop(name, None)

    def _stamp(self, now: float) -> int:
        return round((now + self.offset) * 1e6)

    # ------------------------------------------------------------ persistence
    def take_changes(self) -> dict[tuple[str, int], Period | None]:
        """Return the periods to store, by group and beginning. None marks a period to delete."""
        changes, self._changes = self._changes, {}
        return changes | {(name, one.begin): one for name, group in self.groups.items() for one in group.periods}

    def checkpoint(self) -> str:
        """Serialize the state that the next run of the manager needs to account for the time in between."""
        return json.dumps({
            "until": self.observed_until, "episode": self._episode, "leadership": self._leadership,
            "policy": self._has_policy, "groups": {name: asdict(group) for name, group in self.groups.items()},
        })  # fmt: skip

    def restore(self, checkpoint: str) -> None:
        """Continue from a checkpoint. This must precede the first status."""
        stored = json.loads(checkpoint)
        self.observed_until, self._episode, self._has_policy = stored["until"], stored["episode"], stored["policy"]
        self._leadership = (stored["leadership"][0], stored["leadership"][1])
        for name, group in stored["groups"].items():
            periods = [Period(**{**one, "state": State(one["state"])}) for one in group["periods"]]
            self.groups[name] = TrackedGroup(**{**group, "periods": periods})
        self._resume()
