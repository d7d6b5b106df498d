"""Validate the requests that begin, redirect or undo a change of the policy or of the third voter.

Each function returns the record to store, or raises ``Refused`` or ``Invalid``. The leader then carries the change out
(:mod:`hasys.store.leader.policy_change_controller`).
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import RESOURCES
from hasys.api.schema.quorum_mode_restrictions import (
    check_replica_commands,
    check_shared_disks,
    check_two_node_replication,
    check_volume_networks,
)
from hasys.api.server.ttl_changes import ttl_for_mode
from hasys.config import ARBITER, SAFE, Member, NodeConfig
from hasys.config.node_yaml_parser import check_mode
from hasys.config.policy_mode import Mode
from hasys.lease.policy_change import MAJORITY_MODE, PolicyRecord
from hasys.model.coded_messages import concat, msg
from hasys.model.detection import needs_agreed_ttl
from hasys.model.errors import CodedRefusal, ConfigRefused, Refused
from hasys.model.message_codes import Code
from hasys.model.two_node_assumptions import require_physical_nodes
from hasys.store import cluster_policy, last_node
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb


class PolicyChangePlanner:
    """Plans one request against the leader's present state. ``learners`` names the members that do not vote yet."""

    def __init__(
        self, config: NodeConfig, machine: ClusterStateMachine, members: Sequence[Member], learners: Collection[str]
    ) -> None:
        self._config, self._machine, self._members, self._learners = config, machine, members, learners
        self.record = cluster_policy.current_record(machine, config)

    def add(self, member: Member) -> PolicyRecord:
        """Plan for a new member. The record is unchanged unless the cluster has a two-node policy."""
        record = self.record
        if record.target == MAJORITY_MODE and record.member == member.name:
            return record
        self._check_no_change_in_progress()
        if not record.mode.policy or record.absent:
            return record
        if not member.is_voter or member.site != self._config.me.site:
            raise Refused(
                msg(
                    "api.two_nodes_need_third_voter",
                    "a two-node cluster accepts only a witness or a third voter at its site; add one of these first",
                )
            )
        return record.aim_at(MAJORITY_MODE, member.name)

    def remove(self, name: str, requested: Mode | None) -> PolicyRecord | None:
        """Plan the removal of a member. Return None if the cluster has no two-node policy before or after it."""
        record = self.record
        if record.target is not None and record.member == name:
            unfinished = (mode for mode in (record.target, record.origin) if mode is not None and mode.policy)
            return record.aim_at(self._validated(requested or next(unfinished, Mode(SAFE)), name))
        self._check_no_change_in_progress()
        if record.mode.policy and not record.absent:
            raise Refused(
                msg(
                    "member_workflow.two_node_policy",
                    "a two-node cluster with policy {policy} needs both nodes; to remove the cluster, run 'hasys "
                    "node uninstall' on each",
                    policy=record.mode.policy,
                )
            )
        is_voter = any(member.name == name and member.is_voter for member in self._members)
        if requested is None and not (is_voter and self._is_pair_without(name)):
            return None
        self._check_is_pair_without(name if is_voter else "")
        target = self._validated(requested or Mode(SAFE), name)
        for fault in check_replica_commands(self._machine.list("Command")) if target.policy == SAFE else ():
            if (group := self._machine.group(fault.ref.group)) and not group.status.assignment.stopped:
                raise CodedRefusal(
                    msg(
                        "api.removal_endangers_replica",
                        "without {node}, the cluster would have the policy safe, under which the service of {name} "
                        "can lose its data; use 'hasys node replace', or run 'hasys stop {group}', remove {node}, "
                        "and choose another policy with 'hasys cluster policy set' before you start the group",
                        node=name,
                        name=fault.ref,
                        group=fault.ref.group,
                    ),
                    Code.DATA_NEEDS_THIRD_VOTER,
                )
        if not record.absent:
            return record.aim_at(target, name)
        if record.pair != {member.name for member in self._members} - {name}:
            raise Refused(
                msg(
                    "api.removal_in_last_node_mode",
                    "{node} cannot be removed until the last-node mode has ended; see 'hasys status'",
                    node=name,
                )
            )
        # The same two nodes are already on the way to a two-node policy.
        return replace(record, target=target, origin=MAJORITY_MODE, member=name, absent="", pair=frozenset())

    def set_policy(self, requested: Mode, *, accepts_loss: bool = False) -> PolicyRecord:
        """Plan another policy. A request without settings keeps those of the present policy if it names that one."""
        record = self.record
        if record.target == MAJORITY_MODE and record.member:
            self._check_no_change_in_progress()
        self._check_is_pair_without(record.member)
        if record.absent:
            raise Refused(last_node.describe(record, ()) or msg("last_node.leaving", "leaving the last-node mode"))
        if not requested.settings and requested.policy and requested.policy == record.mode.policy:
            target = replace(record.mode, stage="")
            self._check_objects(target.policy)
        else:
            target = self._validated(requested, record.member, accepts_loss=accepts_loss)
        # Each change passes through the mode safe, so the present mode counts only if none is in progress.
        if target.policy == SAFE and target not in (record.origin, record.target or record.mode):
            for fault in check_replica_commands(self._machine.list("Command")):
                raise Refused(concat(str(fault.ref), ": ", fault.message))
        return record if record.target is None and target == record.mode else record.aim_at(target)

    def undo(self) -> PolicyRecord:
        """Plan the return to the policy and the members from before the change in progress."""
        record = self.record
        if record.origin is None:
            raise Refused(msg("api.no_policy_change", "no change of the policy or of the third voter is in progress"))
        if record.target == record.origin:
            return record
        if not cluster_policy.can_undo(record, self._members):
            raise Refused(
                msg(
                    "api.third_voter_has_left",
                    "{node} is no longer a member; wait until the change is complete, and add {node} again",
                    node=record.member,
                )
            )
        if record.origin.policy:
            self._check_objects(record.origin.policy)
        return record.aim_at(record.origin)

    def _validated(self, mode: Mode, third: str, *, accepts_loss: bool = False) -> Mode:
        if mode in (self.record.origin, self.record.target) and mode.policy:
            self._check_objects(mode.policy)  # Its settings may be those of each node's node.yaml.
            return mode
        try:
            check_mode(mode, tuple(member for member in self._members if member.name != third))
        except ConfigRefused as e:
            raise Invalid((), str(e)) from None
        self._check_objects(mode.policy)
        if mode.policy != self.record.mode.policy:
            objects = self._list_objects()
            volumes = check_volume_networks(objects, self._machine) if mode.policy == ARBITER else ()
            for fault in (*volumes, *check_shared_disks(objects, mode.policy)):
                raise CodedRefusal(concat(str(fault.ref), ": ", fault.message), Code.DATA_NEEDS_THIRD_VOTER)
            if not accepts_loss:
                nodes = (obj.node for obj in self._machine.list("Node") if obj.node.metadata.name != third)
                require_physical_nodes(mode.policy, {n.metadata.name: n.status.virtual_platform for n in nodes})
        return replace(mode, ttl=self._choose_ttl(mode.policy))

    def _choose_ttl(self, policy: str) -> float:
        """Return the :attr:`Mode.ttl` with which a new policy keeps the TTL that is in effect."""
        cluster, present = self._machine.cluster(), self.record.lasting_mode
        if not needs_agreed_ttl(policy) or cluster is None:
            return 0.0
        if needs_agreed_ttl(present.policy):
            return present.ttl
        return ttl_for_mode(cluster.spec, self._config.initial_cluster_timing())

    def _list_objects(self) -> list[pb.Object]:
        return [obj for kind in ("Group", *RESOURCES) for obj in self._machine.list(kind)]

    def _check_objects(self, policy: str) -> None:
        objects = self._list_objects()
        for fault in check_two_node_replication(objects, self._machine, policy):
            raise CodedRefusal(concat(str(fault.ref), ": ", fault.message), Code.DATA_NEEDS_THIRD_VOTER)

    def _check_no_change_in_progress(self) -> None:
        voters = [member.name for member in self._members if member.name not in self._learners]
        if change := cluster_policy.describe_change(self.record, self._members, voters):
            raise Refused(msg("api.policy_change_in_progress", t"another change is in progress: {change}"))

    def _is_pair_without(self, name: str, left_behind: Collection[str] = ()) -> bool:
        joining = {*self._learners} - {*left_behind}
        others = [member for member in self._members if member.name != name]
        are_voters = all(m.role == "Voter" and m.is_voter and m.name not in joining for m in others)
        return len(others) == 2 and are_voters and self._config.etcd is None

    def _check_is_pair_without(self, name: str) -> None:
        if not self._is_pair_without(name, cluster_policy.find_left_behind(self._machine, self._learners)):
            raise Refused(
                msg(
                    "api.policy_needs_two_nodes",
                    "a policy applies only to a cluster of exactly two voting servers without etcd, and this one "
                    "would consist of {names}",
                    names=", ".join(sorted(member.name for member in self._members if member.name != name)),
                )
            )
