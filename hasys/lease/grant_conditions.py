"""The conditions under which a grant names a group. It does so only if all that apply to the request hold.

docs/development/architecture/holding.md shows the same table, and tests/sim/test_grants_conditions.py removes each
condition in a history that needs it.

A renewal needs few conditions, because the leader that first granted the epoch ensured that every lower one had ended.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum

from hasys.lease.assignments import GroupAssignment
from hasys.lease.guard_record import GuardRecord
from hasys.lease.possible_holders import PossibleHolders
from hasys.lease.wire import KeepAlive

_NEVER = float("inf")


class Case(Enum):
    """A kind of request. Each value is the name that the documentation uses."""

    ANY = "every grant"
    STOP = "a stop"
    """The node is the previous holder, and keeps its lease to stop gracefully."""
    HELD = "a stop or a renewal"
    START_WITH_TOKENS = "a start with tokens"
    START_WITH_LEASES = "a start with leases"


@dataclass(slots=True)
class Request:
    """A group that the applied state assigns to the sender of a keep-alive, or whose previous holder that node is."""

    leader: PossibleHolders
    guard: GuardRecord
    keepalive: KeepAlive
    group: str
    assignment: GroupAssignment
    now: float

    @property
    def node(self) -> str:
        return self.keepalive.node

    @property
    def epoch(self) -> int:
        return self.assignment.epoch if self.assignment.node == self.node else self.assignment.previous_epoch

    @property
    def is_reported_as_held(self) -> bool:
        return self.guard.held.get(self.group, -1) == self.epoch

    def find_cases(self) -> tuple[Case, ...]:
        rules = self.leader.rules
        if self.assignment.node != self.node:
            return Case.ANY, Case.STOP, Case.HELD
        if self.is_reported_as_held:
            return Case.ANY, Case.HELD
        if rules.frees_on_expiry:
            return Case.ANY, Case.START_WITH_LEASES
        # With a third voter, a node may still have a lease. A guard that was confirmed off needs time to be heard.
        if rules.has_third_voter or self.leader.is_only_voter:
            return Case.ANY, Case.START_WITH_TOKENS, Case.START_WITH_LEASES
        return Case.ANY, Case.START_WITH_TOKENS


@dataclass(frozen=True, slots=True)
class Condition:
    """One condition of a grant."""

    name: str
    case: Case
    sentence: str
    holds_from: Callable[[Request], float]
    """Returns the time on the leader's clock from which the condition holds, or infinity if it needs an event."""


def _only_if(is_true: Callable[[Request], bool]) -> Callable[[Request], float]:
    return lambda request: -_NEVER if is_true(request) else _NEVER


def _is_epoch_live(r: Request) -> bool:
    override_epoch, _ = r.guard.overrides.get(r.group, (-1, False))
    return r.epoch > max(r.guard.released_epoch(r.keepalive.boot, r.group), override_epoch)


def _has_previous_holder_ended(r: Request) -> bool:
    previous = r.assignment.previous_node
    return (
        previous in ("", r.node)
        or r.assignment.revoked
        or r.leader.is_released_or_fenced(previous, r.group, r.assignment)
    )


def _is_peer_heard_since_release(r: Request) -> bool:
    """A leader that was paused regards a report from before the peer's takeover as fresh."""
    released_at = r.guard.released_at.get(r.group, -_NEVER)
    return not r.leader.rules.needs_fresh_reports or r.leader.have_others_reported_since(r.node, released_at)


CONDITIONS = (
    Condition(
        "live-epoch",
        Case.ANY,
        "The node has neither released the epoch nor replaced it with one of its own.",
        _only_if(_is_epoch_live),
    ),
    Condition(
        "pair-member",
        Case.ANY,
        "While two nodes may have tokens, no third node gets a group.",
        _only_if(lambda r: r.node not in r.leader.rules.third_members),
    ),
    Condition(
        "not-written-off",
        Case.ANY,
        "In the last-node mode, the node is not confirmed to be off, because the leader may stop waiting for it.",
        _only_if(lambda r: not (r.leader.rules.is_last_node_mode and r.leader.is_confirmed_off(r.node))),
    ),
    Condition(
        "objections-heard",
        Case.ANY,
        "If the group is frozen, the other guards have had time to report a quorum override.",
        _only_if(lambda r: r.group not in r.keepalive.frozen or r.leader.undisputed_seconds(r.node, r.now) is not None),
    ),
    Condition(
        "not-revoked",
        Case.STOP,
        "No revocation of the previous holder is committed.",
        _only_if(lambda r: not r.assignment.revoked),
    ),
    Condition(
        "still-held",
        Case.STOP,
        "The previous holder reports that it holds its epoch.",
        _only_if(lambda r: r.is_reported_as_held),
    ),
    Condition(
        "no-successor",
        Case.STOP,
        "This leader has neither granted a later epoch nor seen it reported, and no other node has a grant from it.",
        _only_if(
            lambda r: (
                r.leader.highest_epochs.get(r.group, -1) <= r.epoch
                and r.leader.grant_expiry_on_other_nodes(r.node, r.group, r.now) <= r.now
            )
        ),
    ),
    Condition(
        "unclaimed",
        Case.HELD,
        "If the peer can take the group over, its last report has no claim on it.",
        _only_if(
            lambda r: not r.leader.rules.needs_fresh_reports or r.leader.is_group_absent_elsewhere(r.node, r.group)
        ),
    ),
    Condition(
        "absent-elsewhere",
        Case.START_WITH_TOKENS,
        "Every other guard has reported in this term that it has nothing of the group, or is confirmed to be off.",
        _only_if(lambda r: r.leader.is_group_absent_elsewhere(r.node, r.group)),
    ),
    Condition(
        "heard-since-release",
        Case.START_WITH_TOKENS,
        "If the peer can take the group over, it has reported since this node released it, or is confirmed to be off.",
        _only_if(_is_peer_heard_since_release),
    ),
    Condition(
        "no-override",
        Case.START_WITH_LEASES,
        "No other node has reported a quorum override that renews itself, even before this store became the leader.",
        _only_if(lambda r: not r.leader.is_overridden_elsewhere(r.node, r.group)),
    ),
    Condition(
        "predecessor-ended",
        Case.START_WITH_LEASES,
        "The previous holder has released the group, is revoked or is confirmed to be off. Expiry is not enough.",
        _only_if(_has_previous_holder_ended),
    ),
    Condition(
        "own-grants-ended",
        Case.START_WITH_LEASES,
        "Every grant of this leader to another node has expired on every clock, or was released by its guard.",
        lambda r: r.leader.grant_expiry_on_other_nodes(r.node, r.group, r.now),
    ),
    Condition(
        "earlier-grants-ended",
        Case.START_WITH_LEASES,
        "Every grant of an earlier leader has expired, and so have the programs and mounts that can outlive it.",
        lambda r: r.leader.earlier_expiry_on_other_nodes(r.node, r.group, r.assignment),
    ),
    Condition(
        "nothing-lingers",
        Case.START_WITH_LEASES,
        "No other guard reports a program or mount of the group. After silence, the wait is as long as those may last.",
        lambda r: r.leader.lingering_end_on_other_nodes(r.node, r.group),
    ),
)


def find_earliest_time(conditions: Iterable[Condition], request: Request) -> float:
    """Return the time from which all conditions that apply to the request hold, or infinity if one needs an event."""
    cases, earliest = request.find_cases(), -_NEVER
    for condition in conditions:
        if condition.case in cases and (earliest := max(earliest, condition.holds_from(request))) == _NEVER:
            break
    return earliest
