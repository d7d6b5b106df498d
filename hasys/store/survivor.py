"""Start a cluster generation from a survivor's own log, after an operator has confirmed that the others are off.

The survivor becomes the only voter, and the groups that it runs are not interrupted. The members and the policy stay as
they are, so the others rejoin when they return. See docs/development/architecture/recovery.md.
"""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from hasys.api.schema.kinds import Resource, unwrap
from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import NodeConfig
from hasys.conversion.records import write_record
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.placement_records import RECOVERY_JUMP, Assignment, GroupRecord
from hasys.placement.adoptions import is_pinned
from hasys.placement.replicated_data import data_of, is_in_sync
from hasys.placement.replicated_data.base import NewGeneration
from hasys.store import cluster_policy
from hasys.store.backup_restore import list_groups
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.log.membership import Membership, pack_snapshot
from hasys.store.raft.competing_survivors import first_term_after
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import histories_pb2, store_pb2

EPOCH_JUMP = 1_000
"""How far the epoch of a reassigned group advances, to pass those of overrides and of entries that the log lacks."""


class Prospect(Enum):
    """What happens to a group when this node continues alone."""

    CONTINUES = auto()
    """It is on this node already, and is not interrupted."""
    COMPLETE = auto()
    """It can run here, and no other node can have writes that this one lacks."""
    UNCERTAIN = auto()
    """It can run here with the data of the last contact. Later writes of other nodes go to their quarantine."""
    OUTDATED = auto()
    """It is blocked until a forced failover, because its replica here is known to lack writes."""
    UNUSABLE = auto()
    """It is blocked, because its replica here is incomplete or damaged."""
    ELSEWHERE = auto()
    """It cannot run on this node."""


@dataclass(frozen=True, slots=True)
class Survivor:
    """A node without a majority, with the whole of its log applied to ``machine``."""

    config: NodeConfig
    machine: ClusterStateMachine
    membership: Membership
    absent: frozenset[str]
    """The voters that do not respond."""
    held: Mapping[str, int]
    """The epoch of each group that the guard permits."""
    serving: frozenset[str]
    """The groups that the agent has started completely."""
    outdated: frozenset[str]
    """The groups with which the other of two nodes has continued alone, as the arbiter or its heartbeats showed."""
    standalone: frozenset[str] = frozenset()
    """The groups that ran here without hasys, and whose data the operator has chosen over that of every other node."""
    competitor: str = ""
    """The survivor that has left this node behind, if that and not a confirmation is the reason to continue alone."""
    serving_since: Mapping[str, int] = field(default_factory=dict)
    """The Unix time at which each serving group began to serve, if it is known."""

    @property
    def may_lack_changes(self) -> bool:
        """Whether other members can have committed entries without this one."""
        return len(self.membership.voters) > 2 or self.config.name not in self.membership.voters

    def list_prospects(self) -> dict[str, Prospect]:
        """Return the prospect of every group except the instances of farms."""
        groups = (group for _, group, _ in list_groups(store_pb2.Snapshot.FromString(self.machine.snapshot())))
        return {group.name: self._prospect_of(group) for group in groups if not group.owner}

    def _prospect_of(self, group: Group) -> Prospect:
        node = self.config.name
        recorded = [data for data in data_of(group) if data.is_recorded or data.is_undecided]
        if not group.find_candidate(node):
            return Prospect.ELSEWHERE
        if group.name in self.standalone:
            return Prospect.UNCERTAIN
        wrote_last = all(data.last_primary == node for data in recorded)
        if group.name in self.held and (group.name in self.serving or wrote_last):
            return Prospect.CONTINUES
        if not is_in_sync(group, node) or any(data.is_undecided or group.name in self.outdated for data in recorded):
            return Prospect.OUTDATED if all(data.is_usable(node) for data in recorded) else Prospect.UNUSABLE
        # Even a stopped group may have run since, on another node that continued alone.
        return Prospect.UNCERTAIN if recorded and len(group.candidates) > 1 else Prospect.COMPLETE

    def build_generation(self, term: int, index: int, actor: str) -> histories_pb2.History:
        """Return the beginning of the log that follows entry ``index`` of ``term``. This changes ``machine``.

        The new term and index differ for each member, so that guards and watchers can tell two survivors apart.
        """
        name, previous = self.config.name, self.membership
        rank = previous.names.index(name)
        term, index = first_term_after(term, rank), index + (1 + rank) * RECOVERY_JUMP
        if self.competitor:
            event = cluster_event("RecoveryContested", node=name, survivor=self.competitor)
        else:
            event = cluster_event("ContinuedAlone", node=name, names=", ".join(sorted(self.absent)))
        event.actor = actor
        command = store_pb2.Command(id=secrets.token_hex(8), actor=actor, time=now())
        command.mutations.add(record=event)
        self.machine.apply(index, command.SerializeToString())
        others = frozenset(member.name for member in previous.members if member.is_voter) - {name}
        membership = Membership(
            previous.members, others, secrets.randbits(63) | 1, previous.generation + 1, term, left_behind=others
        )
        snapshot = pack_snapshot(membership, self.build_state().SerializeToString(deterministic=True))
        return histories_pb2.History(index=index, term=term, snapshot=snapshot)

    def build_state(self) -> store_pb2.Snapshot:
        """Return the state in which the absent nodes are off, hold no group, and are not waited for."""
        state = store_pb2.Snapshot.FromString(self.machine.snapshot())
        state.epoch_floor += EPOCH_JUMP
        for obj, group, resources in list_groups(state):
            if not is_pinned(group):
                record = self._rewrite_replica_records(group, resources)
                assignment = self._reassign(group)
                write_record(replace(record, assignment=assignment), obj, now())
                is_new_epoch = assignment.epoch != group.assignment.epoch
                if is_new_epoch and group.name in self.held and group.name in self.serving_since:  # It does not stop.
                    obj.group.status.assignment.since.FromSeconds(self.serving_since[group.name])
        off = {member.name for member in self.membership.members if member.runs_groups} & self.absent
        for obj in state.objects:
            if obj.HasField("node"):
                obj.node.status.fence_confirmed, obj.node.status.fence_boot_id = obj.node.metadata.name in off, ""
            elif obj.HasField("cluster") and self.may_lack_changes:
                obj.cluster.status.history += 1
            if not obj.HasField("event") and not obj.HasField("operation"):  # or watchers would assume no change
                unwrap(obj).metadata.resource_version = state.index
        return state

    def _reassign(self, group: Group) -> Assignment:
        """Assign a group that this node holds to it, and leave every other group to placement."""
        node, before, held_epoch = self.config.name, group.assignment, self.held.get(group.name, 0)
        prospect = self._prospect_of(group)
        is_standalone = group.name in self.standalone and prospect is not Prospect.ELSEWHERE
        is_overridden = held_epoch > before.epoch or is_standalone
        if (before.node, before.epoch, prospect) == (node, held_epoch, Prospect.CONTINUES):
            return before
        if before.stopped and not is_overridden:
            return before.revoke_previous_holder() if before.previous_node in self.absent else before
        cause = msg("survivor.cause", t"{node} was the only member available at that time")
        moved = before.move_to(node if held_epoch or is_standalone else "", cause, revoke=True)
        return replace(moved, epoch=max(moved.epoch, held_epoch) + EPOCH_JUMP)

    def _rewrite_replica_records(self, group: Group, resources: Mapping[str, Resource]) -> GroupRecord:
        node, record, prospect = self.config.name, group.record, self._prospect_of(group)
        others = {*group.nodes_by_priority} - {node}
        if prospect in (Prospect.CONTINUES, Prospect.COMPLETE, Prospect.UNCERTAIN):
            source = node
        else:
            source = min(others, default="") if group.name in self.outdated else ""
        # The entries that this log lacks may have changed which of several other replicas is the newest.
        is_unknown = self.may_lack_changes and len(others) > 1
        for data in (data for data in data_of(group) if data.is_recorded):
            if source:
                record = data.without_peer(record, source, is_at_risk=False)
            elif is_unknown:
                generation = NewGeneration(is_restore=True)
                record = data.in_new_generation(record, generation, "")
            if group.name in self.standalone and source == node:
                record = data.with_external_writes(record, node)
            rank = self.membership.names.index(node)
            record = data.ahead_of_absent_nodes(record, rank, is_running=prospect is Prospect.CONTINUES)
            for name in resources.keys() & data.resources if source or is_unknown else ():
                data.reset_status(resources[name].status, source)
        if cluster_policy.current_record(self.machine, self.config).mode.may_have_tokens:
            return record
        return replace(record, copies={name: replace(entry, owner="") for name, entry in record.copies.items()})
