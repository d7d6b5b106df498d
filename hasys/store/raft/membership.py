"""Who belongs to the log: voters, learners that copy it and do not count yet, and members that only ever copy it, to
another site.

A change of the members is an entry of the log. It is in force on a member from the moment it is in that member's log,
committed or not (Ongaro's thesis, 4.1), and one change adds or removes at most one voter: any majority before it then
shares a member with any majority after it. A log without such an entry has the members of node.yaml.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass, replace

from google.protobuf.message import DecodeError

from hasys.config import Member
from hasys.config.members import member_from
from hasys.v1 import raft_pb2 as pb

_SNAPSHOT_MAGIC = b"hasys members 1\n"
_LENGTH = struct.Struct(">I")


@dataclass(frozen=True, slots=True)
class Membership:
    """One state of the members; every change gives another."""

    members: tuple[Member, ...]
    learners: frozenset[str] = frozenset()
    generation_id: int = 0
    """Another one after a restore from backup: logs of two histories never mix."""
    generation: int = 0
    """How many restores, and takeovers by another site, led to this history."""

    @property
    def voters(self) -> tuple[str, ...]:
        """Names of those that count, sorted."""
        return tuple(sorted(m.name for m in self.members if m.is_voter and m.name not in self.learners))

    @property
    def names(self) -> tuple[str, ...]:
        """Names of all, sorted."""
        return tuple(sorted(m.name for m in self.members))

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1

    def get(self, name: str) -> Member | None:
        return next((m for m in self.members if m.name == name), None)

    def with_member(self, member: Member) -> Membership:
        """It learns first, if it is to vote."""
        learners = self.learners | {member.name} if member.is_voter else self.learners
        return replace(self, members=(*self.members, member), learners=learners)

    def with_voter(self, name: str) -> Membership:
        """The learner of that name counts from now on."""
        return replace(self, learners=self.learners - {name})

    def with_addresses(self, member: Member) -> Membership:
        """The same member is reached elsewhere."""
        return replace(self, members=tuple(member if m.name == member.name else m for m in self.members))

    def without_votes(self) -> Membership:
        """The same members, of whom nobody votes: another history will name them."""
        return Membership(tuple(replace(member, copies=True) for member in self.members))

    def without(self, name: str) -> Membership:
        return replace(self, members=tuple(m for m in self.members if m.name != name), learners=self.learners - {name})

    # ------------------------------------------------------------ bytes
    def encode(self) -> bytes:
        message = pb.Membership(history=self.generation_id, number=self.generation)
        for m in self.members:
            message.members.add(
                name=m.name, role=m.role, learner=m.name in self.learners, addresses=m.addresses,
                api_port=m.api_port, raft_port=m.raft_port, lease_port=m.lease_port, site=m.site, copies=m.copies,
            )  # fmt: skip
        return message.SerializeToString(deterministic=True)

    @classmethod
    def from_message(cls, message: pb.Membership) -> Membership:
        members = tuple(member_from(peer.name, peer) for peer in message.members)
        return cls(
            members, frozenset(peer.name for peer in message.members if peer.learner), message.history, message.number
        )

    @classmethod
    def decode(cls, data: bytes) -> Membership:
        """Raises DecodeError."""
        return cls.from_message(pb.Membership.FromString(data))


class MembershipTracker:
    """The members as this member's log tells them, by the entries that changed them. ``seed``: until one did."""

    def __init__(self, name: str, seed: Membership) -> None:
        self.name = name
        self._seed = seed
        self._set_changes([(0, seed)])

    def _set_changes(self, changes: list[tuple[int, Membership]]) -> None:
        self._changes = changes
        """(index of the entry, members from there on), in order."""
        self.changed_at, self.current = changes[-1]
        """In force: the newest change in the log, committed or not."""
        self.voters = self.current.voters
        self.majority = self.current.majority
        self.peers = tuple(name for name in self.current.names if name != self.name)
        self.hint: Membership | None = None
        """Members that another one knows while our log is behind: to be reached and heard, never to be counted."""

    def on_append(self, index: int, membership: Membership) -> None:
        """That entry is in the log now."""
        self._set_changes([*self._changes, (index, membership)])

    def on_truncate(self, index: int) -> None:
        """The log was cut in front of that entry."""
        if self.changed_at >= index:
            self._set_changes([change for change in self._changes if change[0] < index])

    def on_restore(self, index: int, membership: Membership | None) -> None:
        """The log begins with a snapshot after that entry, and these are its members; None: still those of the seed."""
        self._set_changes([(index, membership) if membership is not None else (0, self._seed)])

    def at_index(self, index: int) -> Membership | None:
        """In force after that entry; None: still the seed."""
        changed_at, membership = [change for change in self._changes if change[0] <= index][-1]
        return membership if changed_at else None


@dataclass(frozen=True, slots=True)
class StartupInfo:
    """What a member has to know beside its journal when it starts."""

    members: Membership | None = None
    """Until the log names them; None: those of node.yaml."""
    join_reason: str = ""
    """Why it has no journal though the cluster runs; empty: it has one, or the cluster is new."""


def pack_snapshot(membership: Membership | None, state: bytes) -> bytes:
    """What a snapshot holds: the members in force at its end (None: they never changed), then the state."""
    if membership is None:
        return state
    members = membership.encode()
    return _SNAPSHOT_MAGIC + _LENGTH.pack(len(members)) + members + state


def unpack_snapshot(data: bytes) -> tuple[Membership | None, bytes]:
    """The reverse of :func:`pack_snapshot`. Raises ValueError when it cannot be read."""
    if not data.startswith(_SNAPSHOT_MAGIC):
        return None, data
    start = len(_SNAPSHOT_MAGIC) + _LENGTH.size
    try:
        (length,) = _LENGTH.unpack_from(data, len(_SNAPSHOT_MAGIC))
        return Membership.decode(data[start : start + length]), data[start + length :]
    except (struct.error, DecodeError) as e:
        raise ValueError(f"the members in a snapshot cannot be read: {e}") from None
