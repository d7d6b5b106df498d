"""Watch the voters on the leader, and plan the writes that begin and end the last-node mode."""

from collections.abc import Sequence, Set

from hasys.api.schema.kinds import wrap
from hasys.config import Member
from hasys.lease import last_node as steps
from hasys.lease.grantor import Grantor
from hasys.lease.policy_change import PolicyRecord
from hasys.model.coded_messages import join_texts, msg
from hasys.store import cluster_policy, last_node
from hasys.store.interfaces import ReconfigurableEngine
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import store_pb2

RETURN_SECONDS = 2.0
"""How long the absent voter must answer before the mode ends, so that one that fails at each start does not end it."""
CONFIRMATION_SECONDS = 30.0
"""How long a node may withhold its confirmation beyond one TTL before the cluster returns to where it came from."""


class LastNodePlanner:
    """The observations and decisions of one leader in one term, which began no later than ``now``."""

    def __init__(
        self, machine: ClusterStateMachine, engine: ReconfigurableEngine, grantor: Grantor, now: float
    ) -> None:
        self._machine, self._engine, self._grantor, self._started_at = machine, engine, grantor, now
        self._absent_since: dict[str, float] = {}
        self._live_since: dict[str, float] = {}
        self._awaited_since: dict[str, float] = {}
        self.warning = ""
        """Why the mode does not begin although one more failure would end the majority, or ""."""

    @property
    def is_voter_absent(self) -> bool:
        return bool(self._absent_since)

    def plan(self, record: PolicyRecord, members: Sequence[Member], now: float) -> list[store_pb2.Mutation]:
        """Return the next write, which is empty if none is due. The record must have no change by an operator."""
        self._observe(now)
        self.warning, ttl = "", self._grantor.ttl_max
        is_settled = now > self._started_at + ttl and self._grantor.have_earlier_grants_expired(now)
        if not is_settled or not (record.absent or self._absent_since):
            return []
        lost = {node for node, facts in self._grantor.facts(now).items() if facts.since_contact > ttl}
        return (self._plan_step if record.absent else self._plan_entry)(record, members, lost, now)

    def _observe(self, now: float) -> None:
        status, live = self._engine.status(), self._engine.live_voters()
        reached = live.union(status.responsive or ())
        # A connection proves nothing if this leader has one too and gets no answer: that member hangs.
        reached |= {
            name
            for peer, names in status.peer_connectivity.items()
            if peer in reached
            for name in names.difference(status.connected)
        }
        # A survivor that votes alone needs tokens too, or each restart of its store would stop its groups.
        learners = self._engine.learners()
        left_behind = cluster_policy.find_left_behind(self._machine, learners)
        voters = learners if len(status.voters) == 1 else left_behind.union(status.voters)
        self._absent_since = {name: self._absent_since.get(name, now) for name in voters if name not in reached}
        self._live_since = {name: self._live_since.get(name, now) for name in live}

    def _nodes(self, members: Sequence[Member], lost: Set[str]) -> set[str]:
        """Return the nodes that need groups, which excludes those that neither vote nor run."""
        return {member.name for member in members if member.runs_groups} - (lost & set(self._engine.learners()))

    def _find_obstacle(self, absent: str, members: Sequence[Member], lost: Set[str]) -> str:
        obstacle = last_node.find_obstacle(self._machine, members, self._engine.learners())
        # A node whose store alone has failed still gets leases. The groups of a lost node have moved if they can.
        return obstacle or ("" if absent in lost else last_node.find_group_on(absent, self._machine))

    def _plan_entry(
        self, record: PolicyRecord, members: Sequence[Member], lost: Set[str], now: float
    ) -> list[store_pb2.Mutation]:
        overdue = [name for name, since in self._absent_since.items() if now >= since + steps.ABSENCE_SECONDS]
        voters = len(self._engine.status().voters)
        if not overdue or 2 * (voters - len(overdue) - 1) > voters:
            return []
        first = steps.begin(record, min(overdue), self._nodes(members, lost))
        if not first.pair.isdisjoint(self._engine.learners()) and voters > 1:
            return []  # That node is about to become the fourth voter.
        obstacle = self._find_obstacle(first.absent, members, lost)
        if not obstacle and (awaited := first.pair & lost):
            obstacle = msg("policy_change.waiting_for_node", "waiting for hasys on {node}", node=min(awaited))
        if not obstacle:
            return [cluster_policy.write_record(self._machine, first)]
        self._warn(first.absent, obstacle)
        return []

    def _warn(self, absent: str, obstacle: str) -> None:
        self.warning = msg(
            "last_node.unavailable",
            "{node} is absent, and one more failure stops all groups; the last-node mode cannot begin: {reason}",
            node=absent,
            reason=obstacle,
        )

    def _plan_step(
        self, record: PolicyRecord, members: Sequence[Member], lost: Set[str], now: float
    ) -> list[store_pb2.Mutation]:
        if record.mode.may_have_tokens and (exclusion := self._plan_exclusion(record, lost)):
            return exclusion
        is_wanted = (
            now < self._live_since.get(record.absent, now) + RETURN_SECONDS
            and record.pair == self._nodes(members, lost) - {record.absent}
            and any(member.name == record.absent for member in members)
            and not self._find_obstacle(record.absent, members, lost)
        )
        awaited = record.pair - record.confirmed if record.previous and record.mode.may_have_tokens else ()
        self._awaited_since = {node: self._awaited_since.get(node, now) for node in awaited}
        limit = self._grantor.ttl_max + CONFIRMATION_SECONDS  # A guard first lets its earlier rights expire.
        stuck = {node for node, since in self._awaited_since.items() if now > since + limit}
        result = steps.next_record(record, lost | stuck, is_wanted=is_wanted)
        if result == record:
            if is_wanted and not record.mode.may_have_tokens:
                self._warn(record.absent, join_texts("; ", cluster_policy.describe_awaited_nodes(record, record.pair)))
            return []
        mutations = [cluster_policy.write_record(self._machine, result)]
        if result.target is None:
            reason = "LastNodeModeStarted" if result.absent else "LastNodeModeEnded"
            event = cluster_event(reason, name=mutations[0].put_status.cluster.metadata.name, node=record.absent)
            mutations.append(store_pb2.Mutation(record=event))
        return mutations

    def _plan_exclusion(self, record: PolicyRecord, lost: Set[str]) -> list[store_pb2.Mutation]:
        """Return the write that ends the wait for a node that is confirmed to be off or has been removed, if any."""
        for name in sorted(record.pair):
            node = self._machine.node(name)
            if node is None or (node.status.fence_confirmed and name in lost):
                mutations = [cluster_policy.write_record(self._machine, steps.exclude(record, {name}))]
                if node is not None:  # The write must fail if the node has returned, because it then gets tokens again.
                    version = node.metadata.resource_version
                    mutations.append(store_pb2.Mutation(put_status=wrap(node), expect_version=version))
                return mutations
        return []
