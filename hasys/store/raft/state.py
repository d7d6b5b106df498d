"""One member as all its parts see it: the time, its log, the members, role and term, and the messages that leave."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from hasys.model.timing import Timing
from hasys.store.port import ApplyResult, StateMachine
from hasys.store.raft.journal import FIRST_INDEX, Journal
from hasys.store.raft.library import PySyncObjAdapter
from hasys.store.raft.log import RaftLog
from hasys.store.raft.membership import Membership, MembershipTracker
from hasys.v1 import raft_pb2 as pb

MAX_HELD_MESSAGES = 4096
"""Messages that wait for the disk; when it hangs the oldest are dropped, as by a network."""


@dataclass(frozen=True, slots=True)
class OutgoingMessage:
    """A message that may leave now."""

    peer: str
    message: pb.Message
    network: int | None = None
    """Answer on the network on which the question came; None: on the best one."""
    all_networks: bool = False
    """On every network that is up."""
    bulk: bool = False
    """May wait behind others."""


class RaftState:
    """``seed``: the members until the log says otherwise; ``apply`` is called with each committed entry, in order."""

    def __init__(
        self, name: str, seed: Membership, timing: Timing, journal: Journal, machine: StateMachine, now: float,
        apply: Callable[[bytes], ApplyResult],
    ) -> None:  # fmt: skip
        self.name, self.timing, self.now, self.journal = name, timing, now, journal
        self.members = MembershipTracker(name, seed)
        self.log = RaftLog(journal, self.members, machine)
        self.raft = PySyncObjAdapter(name, journal, journal.snapshot.index if journal.snapshot else FIRST_INDEX, apply)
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
        """In force here: of the newest entry in the log that changes it, committed or not."""
        return self.members.current

    @property
    def is_voting(self) -> bool:
        return self.journal.voting

    @property
    def is_electable(self) -> bool:
        """May this member lead, as far as its log tells?"""
        return self.is_voting and self.name in self.voters

    @property
    def role(self) -> str:
        """Leader | Follower | Candidate | NonVoting."""
        if self.is_leader:
            return "Leader"
        if not self.is_electable:
            return "NonVoting"
        return "Candidate" if self.raft.is_candidate else "Follower"

    @property
    def explicit_membership(self) -> Membership | None:
        """The members that the log names; None: nothing but node.yaml names them yet."""
        return self.members.at_index(self.journal.last_index)

    def members_to_contact(self) -> Membership:
        """Whom to dial and to listen to: the members, and whoever another member knows while our log is behind."""
        current, hint = self.members.current, self.members.hint
        missing = [m for m in hint.members if current.get(m.name) is None] if hint is not None else []
        return replace(current, members=(*current.members, *missing)) if missing else current

    def log_identity(self) -> tuple[int, bool]:
        """The history that the log belongs to, and whether there is no log yet: see ``Membership.generation_id``."""
        return self.membership.generation_id, self.journal.last_index == FIRST_INDEX

    # ------------------------------------------------------------ messages
    def send(
        self, peer: str, *, network: int | None = None, all_networks: bool = False, bulk: bool = False, **body: Any
    ) -> None:
        """Queue a message; see :class:`OutgoingMessage`. It leaves once term, vote and standing, as they are now, are on disk:
        what a member has said it must still know after a power cut. (Entries have a rule of their own: see following,
        replication.)"""
        journal = self.journal
        message = pb.Message(term=self.term, incarnation=journal.incarnation, voting=journal.voting, **body)
        outgoing = OutgoingMessage(peer, message, network, all_networks, bulk)
        if journal.ballot_seq > journal.durable_seq:
            self._held.append((journal.ballot_seq, outgoing))
        else:
            self._outbox.append(outgoing)

    def broadcast(self, **body: Any) -> None:
        """To every member, on every network."""
        for peer in self.members.peers:
            self.send(peer, all_networks=True, **body)

    def release_held(self) -> None:
        """The disk has written: what waited for that may leave."""
        while self._held and self._held[0][0] <= self.journal.durable_seq:
            self._outbox.append(self._held.popleft()[1])

    def take_outgoing(self) -> list[OutgoingMessage]:
        """Messages that may leave now, in order."""
        messages, self._outbox = self._outbox, []
        return messages
