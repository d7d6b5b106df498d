"""The membership of the replicated log: voters, learners, and members that only replicate it to another site.

A learner replicates the log but does not count yet. A membership change is a log entry, and takes effect on a member as
soon as it is in that member's log, committed or not (Ongaro's thesis, section 4.1). One change adds or removes at most
one voter, so any majority before it overlaps any majority after it. A log without such an entry has the members in
node.yaml.
"""

import struct
from dataclasses import dataclass, replace

from google.protobuf.message import DecodeError

from hasys.config import Member
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.v1 import raft_pb2 as pb

_SNAPSHOT_MAGIC = b"hasys members 1\n"
_LENGTH = struct.Struct(">I")


@dataclass(frozen=True, slots=True)
class Membership:
    """An immutable set of members, together with the cluster generation that it belongs to."""

    members: tuple[Member, ...]
    learners: frozenset[str] = frozenset()
    generation_id: int = 0
    """Identifies the cluster generation.

    It changes with a restore from backup, so that two generations' logs never mix.
    """
    generation: int = 0
    """The number of restores and site takeovers that led to this generation."""
    survivor_term: int = 0
    """The first term of this generation if a survivor started it (:mod:`hasys.store.survivor`), or else 0."""
    left_behind: frozenset[str] = frozenset()
    """The learners without which that survivor continued."""

    @property
    def voters(self) -> tuple[str, ...]:
        """The sorted names of the members whose votes count."""
        return tuple(sorted(m.name for m in self.members if m.is_voter and m.name not in self.learners))

    @property
    def names(self) -> tuple[str, ...]:
        """The sorted names of all members."""
        return tuple(sorted(m.name for m in self.members))

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1

    def get(self, name: str) -> Member | None:
        return next((m for m in self.members if m.name == name), None)

    def survivor_term_for(self, sender: str, receiver: str) -> int:
        """Return ``survivor_term`` if the receiver was left behind and the sender could give it a new log, or 0."""
        return self.survivor_term if receiver in self.left_behind and sender in self.voters else 0

    def with_member(self, member: Member) -> Membership:
        """Return the membership with a new member. A future voter starts as a learner."""
        learners = self.learners | {member.name} if member.is_voter else self.learners
        return replace(self, members=(*self.members, member), learners=learners)

    def with_learner_promoted(self, name: str) -> Membership:
        """Return the membership with the named learner promoted to a voter."""
        return replace(self, learners=self.learners - {name}, left_behind=self.left_behind - {name})

    def with_addresses(self, member: Member) -> Membership:
        """Return the membership with the addresses of an existing member replaced."""
        return replace(self, members=tuple(member if m.name == member.name else m for m in self.members))

    def with_all_non_voting(self) -> Membership:
        """Return the same members as non-voting replicas, for use until the next generation defines its own."""
        return Membership(tuple(replace(member, copies=True) for member in self.members))

    def without_member(self, name: str) -> Membership:
        members = tuple(m for m in self.members if m.name != name)
        return replace(self, members=members, learners=self.learners - {name}, left_behind=self.left_behind - {name})

    # ------------------------------------------------------------ encoding
    def encode(self) -> bytes:
        message = pb.Membership(history=self.generation_id, number=self.generation, survivor_term=self.survivor_term)
        for m in self.members:
            message.members.add(
                name=m.name, role=m.role, learner=m.name in self.learners, addresses=m.addresses,
                api_port=m.api_port, raft_port=m.raft_port, lease_port=m.lease_port, site=m.site, copies=m.copies,
                left_behind=m.name in self.left_behind,
            )  # fmt: skip
        return message.SerializeToString(deterministic=True)

    @classmethod
    def from_message(cls, message: pb.Membership) -> Membership:
        members = tuple(member_from_proto(peer.name, peer) for peer in message.members)
        learners = frozenset(peer.name for peer in message.members if peer.learner)
        left_behind = frozenset(peer.name for peer in message.members if peer.left_behind)
        return cls(members, learners, message.history, message.number, message.survivor_term, left_behind)

    @classmethod
    def decode(cls, data: bytes) -> Membership:
        """Parse an encoded membership. Raises ``DecodeError``."""
        return cls.from_message(pb.Membership.FromString(data))


class MembershipTracker:
    """Tracks the membership through the changes in this member's log. ``seed`` applies until the first change."""

    def __init__(self, name: str, seed: Membership) -> None:
        self.name = name
        self.seed = seed
        self._set_changes([(0, seed)])

    def _set_changes(self, changes: list[tuple[int, Membership]]) -> None:
        self._changes = changes
        """Pairs of (entry index, membership from that entry on), in log order."""
        self.changed_at, self.current = changes[-1]
        """The index and result of the newest change in the log, which is in effect whether committed or not."""
        self.voters = self.current.voters
        self.majority = self.current.majority
        self.peers = tuple(name for name in self.current.names if name != self.name)
        self.hint: Membership | None = None
        """A newer membership that a peer reported while the local log lags.

        Its members are contacted but never counted.
        """

    def on_reported(self, membership: Membership) -> None:
        """Add the members that a peer reported to the hint.

        Earlier reports are kept, because the last peer to respond may itself lag or have been removed.
        """
        earlier = self.hint.members if self.hint is not None else ()
        omitted = (member for member in earlier if membership.get(member.name) is None)
        self.hint = replace(membership, members=(*membership.members, *omitted))

    def on_append(self, index: int, membership: Membership) -> None:
        """Record a membership change that was appended at ``index``."""
        self._set_changes([*self._changes, (index, membership)])

    def on_truncate(self, index: int) -> None:
        """Undo the changes from ``index`` on, because the log was truncated there."""
        if self.changed_at >= index:
            self._set_changes([change for change in self._changes if change[0] < index])

    def on_snapshot_restored(self, index: int, membership: Membership | None) -> None:
        """Reset to the membership of a snapshot after entry ``index``. None means the initial membership."""
        self._set_changes([(index, membership) if membership is not None else (0, self.seed)])

    def at_index(self, index: int) -> Membership | None:
        """Return the membership in effect after entry ``index``, or None if the initial one still applies there."""
        changed_at, membership = [change for change in self._changes if change[0] <= index][-1]
        return membership if changed_at else None


@dataclass(frozen=True, slots=True)
class StartupInfo:
    """What a starting member needs to know in addition to its journal."""

    members: Membership | None = None
    """The membership to use until the log defines one. None means the members in node.yaml."""
    join_reason: str = ""
    """Why the member has no journal although the cluster is running, or "" if it has one or the cluster is new."""


def pack_snapshot(membership: Membership | None, state: bytes) -> bytes:
    """Return a snapshot's payload: the membership in effect at its end (None if it never changed), then the state."""
    if membership is None:
        return state
    members = membership.encode()
    return _SNAPSHOT_MAGIC + _LENGTH.pack(len(members)) + members + state


def unpack_snapshot(data: bytes) -> tuple[Membership | None, bytes]:
    """Reverse :func:`pack_snapshot`. Raises ``ValueError`` if the data is invalid."""
    if not data.startswith(_SNAPSHOT_MAGIC):
        return None, data
    start = len(_SNAPSHOT_MAGIC) + _LENGTH.size
    try:
        (length,) = _LENGTH.unpack_from(data, len(_SNAPSHOT_MAGIC))
        return Membership.decode(data[start : start + length]), data[start + length :]
    except (struct.error, DecodeError) as e:
        raise ValueError(
            msg(
                "raft_journal.snapshot_members_unreadable",
                "cannot read the members in the snapshot: {output}",
                output=e,
            )
        ) from None
