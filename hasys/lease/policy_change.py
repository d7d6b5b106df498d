"""The sequence of steps by which a running cluster changes its policy, or gains or loses its third voter.

The modes form a tree with ``safe`` at its root::

    arbiter - arbiter (disarmed) - safe - safe (tokens) - majority (leases) - majority

Every other takeover policy, and every other setting of one, is a branch like that of ``arbiter``. Any two adjacent
modes are safe together. The leader moves to a further mode only after both nodes have confirmed the current one, so the
nodes are never more than one mode apart. This module does no I/O. The safety argument is in
docs/development/architecture/pairs.md, and the simulation in tests/sim/grants runs this same code.
"""

from collections.abc import Mapping, Set
from dataclasses import field, replace
from enum import Enum, auto

from hasys.config import SAFE
from hasys.config.policy_mode import DISARMED, LEASES, TOKENS, Mode
from hasys.model.value_class import value_class

SAFE_MODE, MAJORITY_MODE = Mode(SAFE), Mode()
TOKENS_MODE, LEASES_MODE = Mode(SAFE, TOKENS), Mode(stage=LEASES)


@value_class
class PolicyRecord:
    """The replicated state of a cluster's policy."""

    mode: Mode
    step: int = 0
    """A number that increases whenever ``mode`` changes."""
    previous: Mode | None = None
    """The mode before this one, for as long as a node may still follow it."""
    target: Mode | None = None
    """The mode at which the change ends, or None if no change is in progress."""
    origin: Mode | None = None
    """The mode at which the change began."""
    member: str = ""
    """The third member, which joins if the target is a majority and leaves otherwise."""
    confirmed: frozenset[str] = frozenset()
    """The nodes that follow ``mode`` durably, and have no right left from an earlier mode."""
    obstacles: Mapping[str, str] = field(default_factory=dict)
    """The reason why each of the other nodes has not confirmed the step, if it has reported one."""
    absent: str = ""
    """The voter whose absence began the last-node mode (:mod:`hasys.lease.last_node`), until that mode has ended."""
    pair: frozenset[str] = frozenset()
    """With ``absent``, the nodes that follow the steps. There are at most two, and none is ever added."""

    def excludes(self, node: str) -> bool:
        """Return whether the node follows the majority at every step, and gets no group while others have tokens."""
        return node not in self.pair if self.absent else node == self.member

    @property
    def modes(self) -> tuple[Mode, ...]:
        """The modes that a node may be following."""
        return (self.mode,) if self.previous is None else (self.mode, self.previous)

    @property
    def lasting_mode(self) -> Mode:
        """The mode for which new settings are meant: the target, unless that depends on a third member."""
        return self.mode if self.member or self.absent else self.target or self.mode

    @property
    def admits_third_voter(self) -> bool:
        """Whether a member that has caught up may begin to vote."""
        return self.mode.allows_third_voter and (bool(self.absent) or self.target in (None, MAJORITY_MODE))

    def aim_at(self, target: Mode, member: str = "") -> PolicyRecord:
        """Return the record with a new change, or with another target for the change in progress."""
        if self.target is None:
            return replace(self, target=target, origin=self.mode, member=member)
        return replace(self, target=target, member=member or self.member)

    def with_report(self, node: str, step: int, obstacle: str) -> PolicyRecord:
        """Return the record with a node's confirmation of a step, or with its reason for withholding it."""
        if step != self.step or self.previous is None or node in self.confirmed:
            return self
        obstacles = {name: text for name, text in {**self.obstacles, node: obstacle}.items() if text}
        return replace(self, confirmed=self.confirmed if obstacle else self.confirmed | {node}, obstacles=obstacles)


class ThirdMember(Enum):
    """The state of :attr:`PolicyRecord.member` in the log's membership."""

    ABSENT = auto()
    JOINING = auto()
    """It does not vote, and has not caught up or does not respond."""
    READY = auto()
    """It has caught up but does not vote."""
    VOTING = auto()


class Wait(Enum):
    """The reason why the leader cannot write the next record."""

    NODES = auto()
    """A node has not confirmed the current step."""
    EARLIER_GRANTS = auto()
    """A grant of an earlier leader, which may have followed another mode, can still be valid."""
    JOIN = auto()
    """The third member does not vote yet."""
    REMOVAL = auto()
    """The leader must remove the third member from the log's membership."""


def path_from_safe(mode: Mode) -> list[Mode]:
    """Return the modes from ``safe`` to ``mode``, inclusive."""
    if mode.allows_third_voter:
        path = [SAFE_MODE, TOKENS_MODE, LEASES_MODE, MAJORITY_MODE]
    else:
        path = [SAFE_MODE, replace(mode, stage=DISARMED), replace(mode, stage="")]
    return path[: path.index(mode) + 1]


def next_mode(mode: Mode, target: Mode) -> Mode:
    """Return the mode that follows ``mode`` on the way to ``target``, which must differ from it."""
    path = path_from_safe(target)
    return path[path.index(mode) + 1] if mode in path else path_from_safe(mode)[-2]


def advance(
    record: PolicyRecord, pair: Set[str], third: ThirdMember, *, earlier_grants_expired: bool
) -> PolicyRecord | Wait:
    """Return the next record of a change in progress, or the reason why there is none yet.

    ``pair`` names the two nodes. The membership from which ``third`` derives must be committed.
    """
    mode, target = record.mode, record.target
    assert target is not None
    is_growing = target == MAJORITY_MODE
    if not is_growing and third in (ThirdMember.JOINING, ThirdMember.READY):
        return Wait.REMOVAL
    following = None if mode == target else next_mode(mode, target)
    # A return to the previous mode keeps the nodes within the same two modes, so it needs no confirmation.
    if record.previous not in (None, following) and not pair <= record.confirmed:
        return Wait.NODES
    if is_growing and record.member and (third in (ThirdMember.ABSENT, ThirdMember.JOINING)):
        return Wait.JOIN  # The cluster keeps its policy for as long as possible.
    if is_growing and mode == TOKENS_MODE and third is ThirdMember.READY:
        return Wait.JOIN  # With leases and two voters, the loss of either node would stop the groups.
    if following is None:
        return PolicyRecord(mode, record.step)
    if third is ThirdMember.VOTING and not following.allows_third_voter:
        return Wait.REMOVAL
    if not earlier_grants_expired:
        return Wait.EARLIER_GRANTS
    return replace(record, mode=following, step=record.step + 1, previous=mode, confirmed=frozenset(), obstacles={})
