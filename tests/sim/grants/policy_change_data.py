"""A synchronously replicated counter per group, which detects an acknowledged write that a policy change loses.

The model follows docs/development/architecture/replicas.md. The store's record of the in-sync set is a register that a
node can use while it reaches a leader. Its owner may drop the other replica without the store, and reports that some
time later.
"""

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from hasys.lease.policy_change import MAJORITY_MODE, PolicyRecord
from hasys.store.cluster_policy import may_transfer_replica_records
from tests.sim.grants.world import Violation

if TYPE_CHECKING:
    from tests.sim.grants.policy_changes import PolicyChangeSimulation

PAIR = ("n1", "n2")


def peer_of(node: str) -> str:
    return PAIR[1 - PAIR.index(node)]


@dataclass(frozen=True, slots=True)
class ReplicaRules:
    """The rules of a policy change for replica records. A mutation turns one of them off."""

    confirms_after_report: bool = True
    """A node confirms a step only when the store has all its changes."""
    needs_policy_to_act_alone: bool = True
    """A node changes the record without the store only while its mode has a policy."""
    needs_ownership_to_act_alone: bool = True
    """It must also own the record."""
    transfers_late: bool = True
    """The leader takes the record from the primary only once both nodes have left their policy."""


@dataclass(frozen=True, slots=True)
class _Record:
    in_sync: frozenset[str] = frozenset(PAIR)
    primary: str = ""
    is_owned: bool = False


@dataclass
class Replicas:
    """The data of one group. Everything in it survives a power loss."""

    simulation: PolicyChangeSimulation
    group: str
    rules: ReplicaRules
    acknowledged: int = 0
    values: dict[str, int] = field(default_factory=lambda: dict.fromkeys(PAIR, 0))
    stored: _Record = field(default_factory=_Record)
    cached: dict[str, _Record] = field(default_factory=lambda: dict.fromkeys(PAIR, _Record()))
    unreported: set[str] = field(default_factory=set)
    """The nodes that have dropped the other replica without the store."""
    seized: set[str] = field(default_factory=set)
    """Those of them that took the group over."""
    slow_reporters: set[str] = field(default_factory=set)
    begun: dict[str, object] = field(default_factory=dict)
    """The run directory and the epoch with which each node last became the primary."""
    is_replicating: bool = True

    # ------------------------------------------------------------------ What the policy change uses
    def refresh_cache(self, node: str) -> None:
        self.cached[node] = self.stored

    def may_take_over(self, node: str) -> bool:
        return node in self.cached[node].in_sync

    def is_known_to_store(self, node: str) -> bool:
        return node not in self.unreported or not self.rules.confirms_after_report

    def transfer_ownership(self, record: PolicyRecord, assigned: str) -> None:
        if not self.rules.transfers_late and record.target == MAJORITY_MODE:
            self.stored = replace(self.stored, is_owned=False)
        elif may_transfer_replica_records(record):
            is_owned = record.mode != MAJORITY_MODE and (self.stored.is_owned or self.stored.primary == assigned)
            self.stored = replace(self.stored, is_owned=is_owned)

    def continue_on(self, survivor: str) -> None:
        """Make the survivor's replica the only one in sync. The operator gives up what the peer wrote alone."""
        self.acknowledged, self.values[peer_of(survivor)] = self.values[survivor], -1
        self.unreported.clear()
        self.seized.clear()
        self.cached[survivor] = self.stored = _Record(frozenset({survivor}), survivor, is_owned=True)

    # ------------------------------------------------------------------ One node's agent and worker
    def step(self, node: str) -> None:
        simulation = self.simulation
        has_leader = simulation.leader_for(node) is not None
        held = simulation.guard_of(node).holder.held_groups().get(self.group)
        is_active = held is not None and simulation.world.active_node(self.group) == node
        if has_leader:
            self._exchange_with_store(node, is_active=is_active)
        if held is None or not is_active:
            return
        term = id(simulation.machines[node].run_dir), held.epoch
        if self.begun.get(node) != term and not self._begin(node, is_takeover=held.override is not None):
            return
        self.begun[node] = term
        if self.values[node] < self.acknowledged:
            raise Violation(f"lost write: {node} serves {self.group} at {self.values[node]} of {self.acknowledged}")
        if self._can_replicate():
            self.values[node] = self.values[peer_of(node)] = self.acknowledged = self.values[node] + 1
            if has_leader and node not in self.unreported and self.stored.primary == node:
                self.cached[node] = self.stored = replace(self.stored, in_sync=frozenset(PAIR))
                self.simulation.set_standalone(node, self.group, standalone=False)
        elif self._drop_peer(node, has_leader=has_leader):
            self.values[node] = self.acknowledged = self.values[node] + 1

    def _exchange_with_store(self, node: str, *, is_active: bool) -> None:
        if node in self.unreported and node not in self.slow_reporters and peer_of(node) not in self.seized:
            self.stored = replace(self.stored, in_sync=frozenset({node}), primary=node)
            self.unreported -= set(PAIR) if node in self.seized else {node}
            self.seized.discard(node)
        assignment = self.simulation.final.groups.get(self.group)
        has_moved = assignment is not None and assignment.node != node and not is_active
        if self.stored.primary == node and has_moved and node not in self.unreported:
            self.stored = replace(self.stored, is_owned=False)
        self.refresh_cache(node)

    def _begin(self, node: str, *, is_takeover: bool) -> bool:
        if is_takeover:
            self.seized.add(node)
            self.unreported.add(node)
            return True
        if self.simulation.leader_for(node) is None:
            return node in self.seized or self._owns(node)
        stored = self.stored
        if self.seized or (stored.is_owned and stored.primary != node):
            return False
        if node not in stored.in_sync:  # Placement would return the group to the other node; a resync is simpler.
            if not self._can_replicate():
                return False
            self.values[node] = max(self.values.values())
        is_owned = self.simulation.record.mode.may_have_tokens
        self.cached[node] = self.stored = _Record(stored.in_sync | {node}, node, is_owned)
        return True

    def _owns(self, node: str) -> bool:
        has_policy = bool(self.simulation.saved[node][1].policy) or not self.rules.needs_policy_to_act_alone
        cached = self.cached[node]
        return (
            has_policy and cached.primary == node and (cached.is_owned or not self.rules.needs_ownership_to_act_alone)
        )

    def _drop_peer(self, node: str, *, has_leader: bool) -> bool:
        """Return whether the node may acknowledge a write that the other replica lacks."""
        if node in self.unreported or peer_of(node) not in self.cached[node].in_sync:
            return True
        if not self.simulation.set_standalone(node, self.group, standalone=True):
            return False
        if has_leader and self.stored.primary == node:
            self.cached[node] = self.stored = replace(self.stored, in_sync=frozenset({node}))
            return True
        if not has_leader and self._owns(node):
            self.unreported.add(node)
        return node in self.unreported

    def _can_replicate(self) -> bool:
        simulation = self.simulation
        is_linked = not {PAIR, PAIR[::-1]} & simulation.world.cuts
        return self.is_replicating and is_linked and all(simulation.guard_of(node).alive for node in PAIR)
