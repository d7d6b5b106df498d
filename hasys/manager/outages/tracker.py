"""Track whether a cluster and its groups serve while the cluster records no events.

The module does no I/O, and the caller passes the time.

An *episode* begins when no status with a majority has arrived for ``STATUS_TIMEOUT_SECONDS``, or when the manager
itself was not running. During an episode, each group gets periods in which it was up, down or in an unknown state.

An unreachable cluster may be down, or only partitioned from the manager. Its groups count as down until the cluster is
back and proves otherwise. There are two proofs:

- The leader and its term are unchanged. The majority was never lost, so the events are complete.
- The group serves, and no event reports that it started. The events arrive later than the status, so the periods are
  stored as provisional and :mod:`hasys.manager.history.outage_correction` applies this proof.
"""

import json
import math
from dataclasses import asdict, dataclass, field
from enum import StrEnum

from hasys.api.schema.prose_fields import get_prose
from hasys.config import SAFE
from hasys.model import compat
from hasys.model.coded_messages import NODE_TEXT, msg
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api

STATUS_TIMEOUT_SECONDS = 2.5
"""A server counts as absent after this long without a status. A status stream sends one every second."""
ALERT_AFTER_SECONDS = 7.0
"""An alert is raised after this long without a majority. An election takes less time in every timing profile."""
STALE_STATUS_SECONDS = 1.5
"""A status that is older than this is too old to base a notification on."""
STALL_SECONDS = 3.0
"""A longer pause between two calls of the tracker means that the manager itself was not running."""
SETTLE_SECONDS = 3.0
"""How long a new leader must show an old epoch as running. At first, a new leader repeats the stored phase."""
TAKEOVER_SECONDS = 60.0
"""How long the alerts wait for the result of a takeover, and how long a group may then take to start."""
TAKEOVER_QUIET_SECONDS = 2.0
"""The events of a takeover arrive within this time after the status that shows its result."""
_HALF_SAMPLE_MICROS = 500_000
"""Half the interval between two status samples. The midpoint is the best estimate for the time of a failure."""
SERVING_PHASES = (Phase.RUNNING, Phase.DEGRADED)

NO_MAJORITY = msg("availability.no_majority", "the cluster has no majority")
UNREACHABLE = msg("availability.cluster_unreachable", "the cluster is unreachable")
NOT_OBSERVED = "the manager did not observe the cluster"


class Reachability(StrEnum):
    """Whether the manager reaches a cluster, and whether that cluster has a majority."""

    PENDING = "pending"
    MAJORITY = "majority"
    NO_MAJORITY = "no majority"
    UNREACHABLE = "unreachable"


class GroupState(StrEnum):
    """The observed state of a group. The values are stored in the database."""

    UP = "up"
    DOWN = "down"
    UNKNOWN = "unknown"


@dataclass(slots=True)
class GroupStatePeriod:
    """A period in which one group was up, down or in an unknown state while the manager saw no majority.

    Times are microseconds since 1970 on the cluster's clock. The field names are column names and checkpoint keys.
    """

    begin: int
    end: int
    state: GroupState
    cause: str = ""
    epoch: int = 0
    """The epoch under which the group was next seen serving. The event of that start dates the end exactly."""
    provisional: bool = False
    """No member confirmed the downtime, so the events may yet show that the group kept running."""


@dataclass(slots=True)
class TrackedGroup:
    """One group as the last status with a majority showed it, and its up and down periods in the current outage.

    The field names are keys of the stored checkpoint.
    """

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
    periods: list[GroupStatePeriod] = field(default_factory=list)

    @property
    def state(self) -> GroupState | None:
        """The group's current state during a cluster outage that the manager observes, or None outside of one."""
        return self.periods[-1].state if self.periods else None


def is_missing_majority(cause: str) -> bool:
    """Return whether a period's cause is the lack of a majority, with or without the node whose loss led to it."""
    return compat.is_outage_without_majority(cause)


def is_serving(view: api.GroupView) -> bool:
    """Return whether a status with a majority shows that clients can use the group."""
    return view.phase in SERVING_PHASES and (bool(view.active) or not view.nodes)


class OutageTracker:
    """Tracks whether one cluster and its groups serve while the cluster is unreachable or has no majority.

    ``now`` is always in seconds on a monotonic clock.
    """

    def __init__(self, now: float, clock_offset: float) -> None:
        self.clock_offset = clock_offset
        """The cluster's wall clock minus the monotonic clock, in seconds."""
        self.reachability = Reachability.PENDING
        self.groups: dict[str, TrackedGroup] = {}
        self.observed_until = 0
        """Periods are complete up to this time. It is zero until the cluster has been seen with a majority."""
        self._now = self._majority_at = now
        self._leadership = ("", 0)
        self._version = 0
        self._has_policy = False
        self._lease_seconds = 0.0
        self._episode_start: int | None = None
        """When the current episode began, until the majority is back."""
        self._resumed = False
        """The manager did not run during part of the latest episode."""
        self._responses: dict[str, tuple[float, api.StatusResponse]] = {}
        self._settling_since: dict[str, float] = {}
        self._last_active: dict[str, str] = {}
        """The node of each group that served in the last status with a majority. Farms are omitted."""
        self._degraded: set[str] = set()
        """The groups that were Degraded in the last status before their outage."""
        self._down_since: dict[str, float] = {}
        self._start_deadlines: dict[str, float] = {}
        """The groups that a node is taking over by itself, each with the time by which it should serve."""
        self._takeover_began = self._takeover_seen = -math.inf
        self._changes: dict[tuple[str, int], GroupStatePeriod | None] = {}

    # ------------------------------------------------------------ current state
    @property
    def time_without_majority(self) -> float:
        """The seconds since the last status with a majority, or since the manager started to observe the cluster."""
        return self._now - self._majority_at

    @property
    def is_quorum_lost(self) -> bool:
        """Whether the majority has been missing for long enough to raise an alert."""
        return self.time_without_majority >= ALERT_AFTER_SECONDS

    @property
    def is_quorum_in_doubt(self) -> bool:
        """Whether the majority is missing or in doubt, but not yet for long enough to raise an alert.

        The next few seconds will show if the cluster is lost.
        """
        return not self.is_quorum_lost and (
            self.reachability is not Reachability.MAJORITY or self.time_without_majority > STALE_STATUS_SECONDS
        )

    @property
    def is_contact_in_doubt(self) -> bool:
        """Whether the last member has just fallen silent. Its store may only be restarting, as in a recovery."""
        last_response = max((received_at for received_at, _ in self._responses.values()), default=-math.inf)
        return self.reachability is Reachability.UNREACHABLE and self._now - last_response < ALERT_AFTER_SECONDS

    @property
    def is_pair(self) -> bool:
        """Whether the cluster has a two-node policy, or runs like such a cluster because a third voter is absent."""
        return self._has_policy

    @property
    def has_survivor(self) -> bool:
        """Whether the cluster is a pair without a majority, whose remaining node reports what it observes."""
        responses = self.recent_responses().values()
        return self._has_policy and bool(responses) and all(status.cluster.observed for status in responses)

    def is_taking_over(self, group: str) -> bool:
        """Return whether a node without a majority is about to start the group, or has just begun to."""
        return self._now < self._start_deadlines.get(group, -math.inf)

    @property
    def awaits_takeover(self) -> bool:
        """Whether the next seconds will show the result of a takeover, so that one message can tell all of it."""
        is_current = self._now - self._takeover_seen < TAKEOVER_QUIET_SECONDS
        return is_current and self._now - self._takeover_began < TAKEOVER_SECONDS

    def downtime_seconds(self, group: str) -> float:
        """Return for how many seconds the majority has shown the group as not serving."""
        return self._now - self._down_since.get(group, self._now)

    def has_failed_over(self, name: str) -> bool:
        """Return whether a two-node policy has moved the group to another node since the majority was lost."""
        group = self.groups[name]
        is_moved = self._last_active.get(name, group.holder) != group.holder
        return is_moved and group.state is GroupState.UP and not group.forced

    def serving_change_times(self) -> dict[str, int]:
        """Return when each group that does not serve stopped, and when each group that was down was forced up."""
        times = {name: self._to_cluster_micros(since) for name, since in self._down_since.items()}
        for name, group in self.groups.items():
            if group.state is GroupState.DOWN:
                times[name] = min(group.periods[-1].begin, times.get(name, group.periods[-1].begin))
            elif group.state is GroupState.UP and len(group.periods) > 1:
                times[name] = group.periods[-1].begin
        return times

    def recent_responses(self) -> dict[str, api.StatusResponse]:
        """Return the recent responses without a majority, by member. Members that send no name share the key ""."""
        return {
            member: status
            for member, (received_at, status) in self._responses.items()
            if self._now - received_at < STATUS_TIMEOUT_SECONDS
        }

    # ------------------------------------------------------------ input
    def is_status_outdated(self, status: api.StatusResponse, now: float) -> bool:
        """Return whether a newer status has just overtaken this one. The stream and the probes run concurrently."""
        if not status.cluster.quorum or now - self._majority_at > STALE_STATUS_SECONDS:
            return False
        return (status.cluster.term, status.resource_version) < (self._leadership[1], self._version)

    def observe(self, status: api.StatusResponse, now: float) -> None:
        """Process a complete status from any server."""
        if self.is_status_outdated(status, now):
            return
        self._advance_clock(now)
        if status.cluster.quorum:
            self._update_with_majority(status)
        else:
            self._responses[status.cluster.member] = (now, status)
        self.tick(now)

    def tick(self, now: float) -> None:
        """Update the state for the time that has passed. The caller does this several times a second."""
        self._advance_clock(now)
        if self.time_without_majority >= STATUS_TIMEOUT_SECONDS:
            self._update_without_majority()
        timestamp = self._to_cluster_micros(now)
        for group in self.groups.values():
            if group.periods and group.state is not GroupState.UP:
                group.periods[-1].end = max(group.periods[-1].end, timestamp)
        if self.observed_until:
            self.observed_until = (
                self._to_cluster_micros(self._majority_at) if self._episode_start is None else timestamp
            )

    def _advance_clock(self, now: float) -> None:
        """Set the current time, and detect whether the manager was stalled since the previous call."""
        stalled = now - self._now > STALL_SECONDS
        self._now = now
        if stalled:
            self._mark_gap_unknown()

    def _mark_gap_unknown(self) -> None:
        """Mark the time since the last observation as unknown."""
        self._majority_at, self.reachability, self._resumed = self._now, Reachability.PENDING, True
        if self.observed_until:
            self._episode_start = self._episode_start or self.observed_until
            for group in self.groups.values():
                self._enter_state(group, GroupState.UNKNOWN, self.observed_until, NOT_OBSERVED)

    # ------------------------------------------------------------ without a majority
    def _update_without_majority(self) -> None:
        """Start or continue tracking a cluster outage, and derive each group's state from the members' responses."""
        responses = self.recent_responses()
        if self.reachability is Reachability.PENDING and not responses and not self.is_quorum_lost:
            return  # the manager has just started and may still be connecting
        if self._episode_start is None:
            self._episode_start, self._resumed = self._to_cluster_micros(self._majority_at), False
        self.reachability = Reachability.NO_MAJORITY if responses else Reachability.UNREACHABLE
        self._settling_since.clear()
        held = {view.name: view for status in responses.values() for view in status.groups if view.held_by}
        for status in responses.values():
            self._has_policy = bool(status.cluster.policy or status.cluster.absent_voter)
            for view in status.groups:
                if view.name not in self.groups:
                    self.groups[view.name] = TrackedGroup(view.epoch, stopped=view.stopped)
        for name, group in self.groups.items():
            group.restarting = False
            if name in held:
                self._on_group_serving(name, group, held[name])
            elif self._has_policy and "" in responses:  # this member may run the group without being able to report it
                self._enter_state(group, GroupState.UNKNOWN, self._estimate_state_start(group), NO_MAJORITY)
            else:
                self._on_group_down(name, group, responses)
        self._follow_takeovers(responses)

    def _follow_takeovers(self, responses: dict[str, api.StatusResponse]) -> None:
        """Note which groups the members are starting by themselves, and which a user has stopped there."""
        previous, self._start_deadlines = self._start_deadlines, {}
        for member, status in responses.items():
            cluster = status.cluster
            # The guard announces a start only after it has missed several heartbeats.
            is_detecting = (
                cluster.policy not in ("", SAFE) and self.time_without_majority < cluster.detection_time.seconds
            )
            for view in status.groups if cluster.observed else ():
                group = self.groups[view.name]
                if view.held_by or (view.stopped and member == group.holder):
                    group.stopped = view.stopped
                elif view.HasField("starts_in") or (is_detecting and group.serving and group.holder not in responses):
                    self._start_deadlines[view.name] = self._now + TAKEOVER_SECONDS
                elif view.phase == Phase.STARTING:
                    self._start_deadlines[view.name] = previous.get(view.name, self._now + TAKEOVER_SECONDS)
        if any(map(self.is_taking_over, self._start_deadlines)):
            if self._now - self._takeover_seen > ALERT_AFTER_SECONDS:
                self._takeover_began = self._now
            self._takeover_seen = self._now

    def _on_group_serving(self, name: str, group: TrackedGroup, view: api.GroupView) -> None:
        """Record that a member reports the group as serving on its own node."""
        responded_at = self._to_cluster_micros(self._responses[view.held_by][0])
        if group.state is not GroupState.UP:
            self._enter_state(group, GroupState.UP, self._serving_since(name, group, view, responded_at))
        group.periods[-1].end = max(group.periods[-1].end, responded_at)
        group.holder, group.forced = view.held_by, view.forced

    def _serving_since(self, name: str, group: TrackedGroup, view: api.GroupView, responded_at: int) -> int:
        """Return when the group began to serve on its holder, and drop the periods that this disproves."""
        if view.HasField("held_for"):
            since = responded_at - view.held_for.ToMicroseconds()
        else:
            since = 0 if view.held_by == group.holder and group.serving else responded_at
        if group.interrupted:  # the resources may have kept running while the guard blocked their address
            return since if group.periods and since > group.periods[-1].begin else responded_at
        episode = self._episode_start or responded_at
        while group.periods and group.state is not GroupState.UP and max(since, episode) <= group.periods[-1].begin:
            if group.periods[-1].cause == NOT_OBSERVED:
                return responded_at  # the guard may have blocked the address while the manager was not running
            self._drop_last_period(name, group)  # the holder was slow to respond
        if group.periods:
            return max(since, group.periods[-1].begin)
        return max(since, self._to_cluster_micros(self._down_since[name]) if name in self._down_since else episode)

    def _on_group_down(self, name: str, group: TrackedGroup, responses: dict[str, api.StatusResponse]) -> None:
        """Record that no member reports the group as serving."""
        cause = NO_MAJORITY if responses else UNREACHABLE
        if self.has_survivor and group.holder and group.holder not in responses:
            cause = msg(
                "availability.holder_down", "{node} is down, and the cluster has no majority", node=group.holder
            )
        self._enter_state(group, GroupState.DOWN, self._estimate_state_start(group), cause)
        if group.interrupted or not responses:
            return
        group.interrupted = bool(group.holder) and group.holder in responses
        is_new = len(group.periods) == 1 and group.periods[0].begin >= (self._episode_start or 0)
        if is_new and self.time_without_majority < ALERT_AFTER_SECONDS + self._lease_seconds:
            # Surviving members respond only a few seconds after the failure, but they can date it.
            failed_at = self._leader_lost_at()
            if group.interrupted and not self._has_policy:
                failed_at = min(self._now, failed_at + self._lease_seconds)  # the holder served until its lease expired
            self._drop_last_period(name, group)
            self._enter_state(group, GroupState.DOWN, self._to_cluster_micros(failed_at), cause)

    def _leader_lost_at(self) -> float:
        """Return when the members last had contact with a leader, within the limits that the last status allows."""
        responses = [
            (received_at, status.cluster.silent)
            for received_at, status in self._responses.values()
            if status.cluster.HasField("silent")
        ]
        lost_at = min(
            (received_at - elapsed.ToNanoseconds() / 1e9 for received_at, elapsed in responses),
            default=self._majority_at + 0.5,
        )
        return min(max(lost_at, self._majority_at), self._majority_at + STALE_STATUS_SECONDS)

    def _estimate_state_start(self, group: TrackedGroup) -> int:
        """Estimate the start of a state that is first noticed now."""
        last_seen = group.periods[-1].end if group.periods else self._to_cluster_micros(self._majority_at)
        return min(last_seen + _HALF_SAMPLE_MICROS, self._to_cluster_micros(self._now))

    # ------------------------------------------------------------ with a majority
    def _update_with_majority(self, status: api.StatusResponse) -> None:
        cluster = status.cluster
        leadership = (cluster.leader, cluster.term)
        if self._episode_start is not None:
            self._on_majority_restored(
                status, self._episode_start, same_leader=leadership == self._leadership and cluster.term > 0
            )
        self._episode_start, self._leadership = None, leadership
        self._has_policy = bool(cluster.policy or cluster.absent_voter)
        self._version = status.resource_version
        self._lease_seconds = cluster.failover_bound.ToNanoseconds() / 1e9
        self._majority_at, self.reachability, self.observed_until = (
            self._now,
            Reachability.MAJORITY,
            self._to_cluster_micros(self._now),
        )
        self._responses.clear()
        self._start_deadlines.clear()
        self._last_active = {view.name: view.active for view in status.groups if is_serving(view) and not view.seats}
        leased = {node.name for node in status.nodes if node.lease.valid}
        for view in status.groups:
            group = self.groups.setdefault(view.name, TrackedGroup())
            serving = is_serving(view)
            if serving or view.stopped:
                self._down_since.pop(view.name, None)
            else:
                self._down_since.setdefault(view.name, self._now)
            if group.periods:
                self._resolve_group_outage(group, view, leased=view.active in leased)
            if not group.periods:
                group.epoch, group.serving, group.stopped = view.epoch, serving, view.stopped
                group.holder, group.has_served = view.active or group.holder, group.has_served or serving
                (self._degraded.add if view.phase == Phase.DEGRADED else self._degraded.discard)(view.name)
        for removed in self.groups.keys() - {view.name for view in status.groups}:
            self._finish_group_outage(removed, self.groups.pop(removed))
            self._down_since.pop(removed, None)

    def _on_majority_restored(self, status: api.StatusResponse, episode_start: int, *, same_leader: bool) -> None:
        """Discard the observed outage if the leader is unchanged, which proves that quorum was never lost.

        Otherwise, mark the untracked groups as not observed.
        """
        if same_leader:  # only the manager was partitioned; outages before this episode remain
            for name, group in self.groups.items():
                while group.periods and group.periods[-1].begin >= episode_start:
                    self._drop_last_period(name, group)
                if not group.periods:
                    self._finish_group_outage(name, group)
            return
        for view in status.groups:
            if view.name not in self.groups:
                self.groups[view.name] = TrackedGroup()
                self._enter_state(self.groups[view.name], GroupState.UNKNOWN, episode_start, NOT_OBSERVED)

    def _resolve_group_outage(self, group: TrackedGroup, view: api.GroupView, *, leased: bool) -> None:
        """Stop tracking the group's outage as soon as a status with a majority shows how it ended.

        From then on the events are reliable.
        """
        name = view.name
        if view.stopped or group.state is GroupState.UP:
            if group.state is GroupState.UP and not group.serving:  # the leader does not know yet that the group runs
                group.periods[-1].end = max(group.periods[-1].end, self._to_cluster_micros(self._now))
            if view.stopped:
                self._mark_provisional(group, restarted=False)
            self._finish_group_outage(name, group)
        elif not is_serving(view) or (view.epoch == group.epoch and (not leased or self._is_starting(group, view))):
            self._settling_since.pop(name, None)
            group.restarting = group.restarting or view.phase not in SERVING_PHASES
            if not is_serving(view) or self._is_starting(group, view):
                # The cause is stored without its codes, so a quoted text about a node could not be hidden later.
                cause = view.phase if NODE_TEXT in view.codes else get_prose(view, "reason") or NO_MAJORITY
                self._enter_state(group, GroupState.DOWN, self._to_cluster_micros(self._now), cause)
        elif (
            view.epoch != group.epoch
            or group.restarting
            or self._now - self._settling_since.setdefault(name, self._now) >= SETTLE_SECONDS
        ):
            # A new epoch may come from a planned move, which proves no earlier outage.
            self._mark_provisional(group, restarted=group.restarting and view.epoch == group.epoch)
            for period in group.periods:
                period.epoch = view.epoch
            last = group.periods[-1]
            last.end = max(last.begin, self._to_cluster_micros(self._settling_since.get(name, self._now)))
            self._finish_group_outage(name, group)

    def _is_starting(self, group: TrackedGroup, view: api.GroupView) -> bool:
        """Return whether the group still starts. A new leader that has not seen it stopped shows that as Degraded."""
        return (
            any(period.state is GroupState.DOWN for period in group.periods)
            and view.phase == Phase.DEGRADED
            and not (view.seats or view.name in self._degraded)
            and any(resource.state == "Starting" for resource in view.resources)
        )

    def _mark_provisional(self, group: TrackedGroup, *, restarted: bool) -> None:
        """Mark the group's downtime as provisional, so that events that arrive later can disprove it.

        It is not provisional if a restart of the group is known or possible.
        """
        # Under a two-node policy, a node can reboot and restart a group without quorum. Only a running manager notices
        # that.
        provisional = not (group.interrupted or restarted or (self._has_policy and self._resumed))
        for period in group.periods:
            period.provisional = provisional and period.state is not GroupState.UP

    # ------------------------------------------------------------ periods
    def _enter_state(self, group: TrackedGroup, state: GroupState, at: int, cause: str = "") -> None:
        """End the group's current period and start one in ``state``, unless the group is already in that state."""
        if group.state is state:
            return
        if group.periods:
            at = group.periods[-1].end = max(at, group.periods[-1].begin + 1)
        group.periods.append(GroupStatePeriod(at, at, state, cause))

    def _drop_last_period(self, name: str, group: TrackedGroup) -> GroupStatePeriod:
        period = group.periods.pop()
        self._changes[name, period.begin] = None
        return period

    def _finish_group_outage(self, name: str, group: TrackedGroup) -> None:
        """Queue the periods of the group's finished outage for storage, and reset its state for the next outage."""
        self._changes.update(((name, period.begin), period) for period in group.periods)
        group.periods, group.interrupted, group.restarting, group.forced = [], False, False, False
        self._settling_since.pop(name, None)

    def _to_cluster_micros(self, now: float) -> int:
        """Convert a monotonic time to microseconds since 1970 on the cluster's clock."""
        return round((now + self.clock_offset) * 1e6)

    # ------------------------------------------------------------ persistence
    def take_unsaved_periods(self) -> dict[tuple[str, int], GroupStatePeriod | None]:
        """Return the observed up, down and unknown periods that need to be stored, by group and start time.

        None marks a period to delete.
        """
        changes, self._changes = self._changes, {}
        return changes | {
            (name, period.begin): period for name, group in self.groups.items() for period in group.periods
        }

    def serialize_checkpoint(self) -> str:
        """Serialize the state that the next run of the manager needs to account for the time in between."""
        return json.dumps({
            "until": self.observed_until, "episode": self._episode_start, "leadership": self._leadership,
            "policy": self._has_policy, "groups": {name: asdict(group) for name, group in self.groups.items()},
        })  # fmt: skip

    def restore_checkpoint(self, checkpoint: str) -> None:
        """Continue from a checkpoint. This must precede the first status."""
        stored = json.loads(checkpoint)
        self.observed_until, self._episode_start, self._has_policy = (
            stored["until"],
            stored["episode"],
            stored["policy"],
        )
        self._leadership = (stored["leadership"][0], stored["leadership"][1])
        for name, group in stored["groups"].items():
            periods = [
                GroupStatePeriod(**{**fields, "state": GroupState(fields["state"])}) for fields in group["periods"]
            ]
            self.groups[name] = TrackedGroup(**{**group, "periods": periods})
        self._mark_gap_unknown()
