"""The state that all components of a Raft member share: time, log, membership, role, term and outgoing messages."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from hasys.config import Member
from hasys.model.timing import Timing
from hasys.store.interfaces import ApplyResult, StateMachine
from hasys.store.log.membership import Membership, MembershipTracker
from hasys.store.raft.journal import FIRST_INDEX, Journal
from hasys.store.raft.log import RaftLog
from hasys.store.raft.pysyncobj_adapter import PySyncObjAdapter
from hasys.v1 import raft_pb2 as pb

MAX_HELD_MESSAGES = 4096
"""Number of messages that may wait for the disk. If the disk hangs, the oldest are dropped, as a network might."""


@dataclass(frozen=True, slots=True)
class OutgoingMessage:
    """A message that is ready to be sent."""

    peer: str
    message: pb.Message
    network: int | None = None
    """The network to use, so that a response follows its request. None selects the best network."""
    all_networks: bool = False
    """Whether to send the message on every network that is up."""
    bulk: bool = False
    """Whether the message may queue behind others."""


class RaftState:
    """The shared state of one Raft member.

    ``seed`` is the membership that applies until the log defines one. ``apply`` is called with each committed entry, in
    order.
    """

    def __init__(
        self, name: str, seed: Membership, timing: Timing, journal: Journal, machine: StateMachine, now: float,
        apply: Callable[[bytes], ApplyResult],
    ) -> None:  # fmt: skip
        self.name, self.timing, self.now, self.journal = name, timing, now, journal
        self.members = MembershipTracker(name, seed)
        self.log = RaftLog(journal, self.members, machine)
        self.raft = PySyncObjAdapter(name, journal, journal.snapshot.index if journal.snapshot else FIRST_INDEX, apply)
        self._followed: Member | None = None
        """The leader that this member last followed, with its addresses."""
        self._outbox: list[OutgoingMessage] = []
        self._held: deque[tuple[int, OutgoingMessage]] = deque(maxlen=MAX_HELD_MESSAGES)

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def is_leader(self) -> bool:
        return self.raft.is_leader

    @property
    def leader(self) -> str | None:
        return self.raft.leader

    @property
    def commit_index(self) -> int:
        return self.raft.commit_index

    @property
    def applied_index(self) -> int:
        return self.raft.applied_index

    @property
    def voters(self) -> tuple[str, ...]:
        return self.members.voters

    @property
    def membership(self) -> Membership:
        """The membership in effect: that of the newest change in the log, whether committed or not."""
        return self.members.current

    @property
    def is_voting(self) -> bool:
        return self.journal.voting

    def relies_on(self, peer: str) -> bool:
        """Return whether this member has lost its log, and still counts for the only other voter, ``peer``."""
        mark = self.journal.pair
        return mark is not None and mark.is_log_lost and mark.peer == peer and not self.is_voting

    @property
    def is_electable(self) -> bool:
        """Whether this member may become leader, according to its own log."""
        return self.is_voting and self.name in self.voters

    @property
    def role(self) -> str:
        """The role for display: Leader, Follower, Candidate or NonVoting."""
        if self.is_leader:
            return "Leader"
        if not self.is_electable:
            return "NonVoting"
        return "Candidate" if self.raft.is_candidate else "Follower"

    @property
    def membership_stored_in_log(self) -> Membership | None:
        """The membership that the log defines, or None while only node.yaml defines it."""
        return self.members.at_index(self.journal.last_index)

    def members_to_contact(self) -> Membership:
        """Return the members to dial and accept: the current ones, plus those that a lagging log may not name yet.

        The additional members are never counted in a quorum. They are:

        - the members that a peer reported;
        - the leader that this member follows. A leader never removes itself, so a membership without it is outdated;
        - the members in node.yaml, while a joining member has not replayed the log up to its own addition.
        """
        current, hint = self.members.current, self.members.hint
        others = list(hint.members) if hint is not None else []
        if self._followed is not None and self._followed.name == self.leader:
            others.append(self._followed)
        if not self.is_voting and current.get(self.name) is None:
            others.extend(self.members.seed.members)
        for member in others:
            if current.get(member.name) is None:
                current = replace(current, members=(*current.members, member))
        return current

    def follow(self, leader: str) -> None:
        """Record ``leader`` as the leader of the current term."""
        self._followed = self.members_to_contact().get(leader)
        self.raft.leader = leader

    def log_identity(self) -> tuple[int, bool]:
        """Return the log's ``Membership.generation_id``, and whether the log is still empty."""
        return self.membership.generation_id, self.journal.last_index == FIRST_INDEX

    # ------------------------------------------------------------ messages
    def send(
        self, peer: str, *, network: int | None = None, all_networks: bool = False, bulk: bool = False, **body: Any
    ) -> None:
        """Queue a message; see :class:`OutgoingMessage`.

        The message is held until the current term, vote and voting status are on disk, because a member must still know
        after a power failure what it has told others. Entries have their own durability rule; see
        :mod:`hasys.store.raft.follower` and :mod:`hasys.store.raft.leader`.
        """
        journal = self.journal
        voting = journal.voting or self.relies_on(peer)
        message = pb.Message(term=self.term, incarnation=journal.incarnation, voting=voting, **body)
        outgoing = OutgoingMessage(peer, message, network, all_networks, bulk)
        if journal.ballot_seq > journal.durable_seq:
            self._held.append((journal.ballot_seq, outgoing))
        else:
            self._outbox.append(outgoing)

    def broadcast(self, **body: Any) -> None:
        """Queue a message to every peer, on every network."""
        for peer in self.members.peers:
            self.send(peer, all_networks=True, **body)

    def release_messages_after_sync(self) -> None:
        """Release the messages that waited for records that are now durable."""
        while self._held and self._held[0][0] <= self.journal.durable_seq:
            self._outbox.append(self._held.popleft()[1])

    def take_outgoing_messages(self) -> list[OutgoingMessage]:
        """Return the messages that are ready to be sent, in order, and clear the outbox."""
        messages, self._outbox = self._outbox, []
        return messages
