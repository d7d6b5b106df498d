"""The part of a leader's rules that depends on the cluster's mode. It is derived from the policy record only here."""

from dataclasses import dataclass

from hasys.config import SAFE
from hasys.lease.group_hold_rules import MAJORITY, RULES_BY_POLICY, HoldBasis, ReassignmentCondition, mode_on_wire
from hasys.lease.policy_change import PolicyRecord
from hasys.lease.wire import KeepAlive


@dataclass(frozen=True, slots=True)
class GrantRules:
    """The rules that a leader follows until the policy record changes."""

    policy: str
    freed_by: ReassignmentCondition
    """The condition under which a group may be given to another node."""
    has_third_voter: bool
    """Whether a leader can be elected without one of the nodes, so that a deposed leader may still be granting."""
    third_members: frozenset[str]
    """The guards besides the two that may have tokens. They are joining, leaving or absent, and get no group."""
    is_last_node_mode: bool
    """Whether the nodes may have tokens because a voter is absent (docs/development/architecture/pairs.md)."""
    accepted_modes: frozenset[tuple[bool, str]]
    """The modes that a guard may follow, as its keep-alives state them."""
    has_earlier_steps: bool
    """Whether the mode has ever changed, so that a guard may return with one that the cluster has left."""

    @classmethod
    def derive(cls, record: PolicyRecord, outside_pair: frozenset[str]) -> GrantRules:
        """Return the rules of the record's mode. ``outside_pair`` names the guards besides the two nodes."""
        mode = record.mode
        table = RULES_BY_POLICY[mode.policy or (SAFE if mode.may_have_tokens else MAJORITY)]
        return cls(
            policy=mode.policy,
            freed_by=table[HoldBasis.GRANT].freed_by,
            has_third_voter=mode.allows_third_voter,
            third_members=outside_pair if mode.may_have_tokens else frozenset(),
            is_last_node_mode=bool(record.absent) and mode.may_have_tokens and mode.allows_third_voter,
            accepted_modes=frozenset(map(mode_on_wire, record.modes)),
            has_earlier_steps=bool(record.step),
        )

    @property
    def frees_on_expiry(self) -> bool:
        """Whether time alone can free a group, because no node has a token."""
        return self.freed_by is ReassignmentCondition.EXPIRY

    @property
    def needs_fresh_reports(self) -> bool:
        """Whether the peer can take a group over, so that a grant lasts only as long as its last report."""
        return self.freed_by is ReassignmentCondition.FRESH_REPORT

    def is_followed_by(self, keepalive: KeepAlive) -> bool:
        """Return whether the guard follows a mode that is safe together with the leader's."""
        if keepalive.node in self.third_members:
            return self.has_third_voter
        return (keepalive.retained is not None, keepalive.policy) in self.accepted_modes

    def is_outdated(self, keepalive: KeepAlive) -> bool:
        """Return whether the guard still follows a step that the cluster has left without its confirmation."""
        if not (self.has_earlier_steps and self.has_third_voter) or keepalive.retained is None:
            return False
        return keepalive.node in self.third_members or not self.is_followed_by(keepalive)
