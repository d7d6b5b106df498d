"""Changes of the members, by the leader: one voter at a time, none that would lose the majority that lives.

A new member is a learner first: it copies the log and does not count. Once it has caught up and its journal is admitted
(see admission), the leader makes it a voter by a second entry. So adding a member costs no redundancy while it copies.
"""

from __future__ import annotations

from collections.abc import Callable

from hasys.config import Member
from hasys.model.errors import Refused, Unavailable
from hasys.store.raft.leading import Heartbeats
from hasys.store.raft.log import ENTRY_ADMISSION, ENTRY_MEMBERSHIP
from hasys.store.raft.membership import Membership
from hasys.store.raft.progress import Progress, ProgressTracker
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

CAUGHT_UP_ENTRIES = 256
"""A follower that lacks no more entries than these has caught up; under load it never has all."""
ADMISSION_RETRY_SECONDS = 2.0
"""Seconds after which an admission that did not work is proposed again."""


class MembershipChanger:
    """Adding, admitting, promoting, removing. ``append`` gives the index of a new entry, or None: not now."""

    def __init__(
        self,
        state: RaftState,
        followers: ProgressTracker,
        heartbeats: Heartbeats,
        append: Callable[[bytes], int | None],
    ) -> None:
        self._state, self._members, self._append = state, state.members, append
        self._followers, self._heartbeats = followers, heartbeats

    def is_committed(self) -> bool:
        """The newest change of the members is committed. It is in force before that, and may still be undone."""
        return self._members.changed_at <= self._state.commit_index

    # ------------------------------------------------------------ on request; refusals come before anything has changed
    def add(self, member: Member) -> int:
        """A new member, or other addresses. Returns the entry to wait for: the newest change, when there is nothing to
        do. Raises ``Refused`` with the reason, ``Unavailable`` without authority."""
        self._check_ready()
        members = self._members.current
        existing = members.get(member.name)
        if existing == member:
            return self._members.changed_at
        if existing is not None:
            existing.check_update(member)
            return self._append_change(members.with_addresses(member))
        if members.learners and member.is_voter:
            joining = ", ".join(sorted(members.learners))
            raise Refused(f"{joining} has not caught up yet: one change at a time (or remove it again)")
        return self._append_change(members.with_member(member))

    def remove(self, name: str) -> int:
        """As :meth:`add` does."""
        desired = self.plan_removal(name)
        if name == self._state.name:
            raise Unavailable(f"{name} leads: it hands over first")
        return self._append_change(desired)

    def plan_removal(self, name: str) -> Membership:
        """The members that are left. Raises what speaks against the removal, of the leader too: who hands over first,
        and is refused by the next leader, has moved the leadership for nothing, and lost the answer with it."""
        self._check_ready()
        if name not in self._members.current.names:
            raise Refused(f"{name} is no member of the store")
        desired = self._members.current.without(name)
        if name in self._members.current.voters:
            self._check_majority(desired, f"remove {name}")
        return desired

    def _check_ready(self) -> None:
        """Before an entry of the own term is committed, two leaders could each change the members of an old state."""
        if self._heartbeats.leadership_proof() is None:
            raise Unavailable(f"{self._state.name} does not lead with a majority")
        if not self.is_committed():
            raise Unavailable("another change of the members is not committed yet: one at a time")

    def _check_majority(self, desired: Membership, action: str) -> None:
        if not desired.voters:
            raise Refused(f"cannot {action}: it is the only voter")
        alive = sorted(self._heartbeats.live_voters() & set(desired.voters))
        if len(alive) < desired.majority:
            answering = f"only {', '.join(alive)} answer" if alive else "none answers"
            raise Refused(
                f"cannot {action}: of the voters {', '.join(desired.voters)} that remain {answering},"
                f" and a majority of {desired.majority} is needed"
            )

    def _append_change(self, desired: Membership) -> int:
        index = self._append(ENTRY_MEMBERSHIP + desired.encode())
        if index is None:
            raise Unavailable(
                f"{self._state.name} takes no changes now: it hands over, or its followers are far behind"
            )
        return index

    # ------------------------------------------------------------ by itself
    def admit_followers(self) -> None:
        """Propose the admission of followers that do not vote, once they have caught up."""
        for peer, progress in self._followers.progress.items():
            if progress.voting or not progress.incarnation or not self._is_caught_up(progress):
                continue
            if self._state.now < progress.admit_at:
                continue
            admission = pb.Admission(name=peer, incarnation=progress.incarnation)
            if self._append(ENTRY_ADMISSION + admission.SerializeToString()) is not None:
                progress.admit_at = self._state.now + ADMISSION_RETRY_SECONDS

    def promote_learner(self) -> None:
        """A learner that has caught up, and whose journal is admitted, becomes a voter."""
        if not self._members.current.learners or not self.is_committed() or self._heartbeats.leadership_proof() is None:
            return
        live = self._heartbeats.live_voters()
        for name in sorted(self._members.current.learners & live):
            desired = self._members.current.with_voter(name)
            if (
                self._is_caught_up(self._followers.progress[name])
                and len(live & set(desired.voters)) >= desired.majority
            ):
                self._append(ENTRY_MEMBERSHIP + desired.encode())
                return

    def _is_caught_up(self, progress: Progress) -> bool:
        return progress.match_index + CAUGHT_UP_ENTRIES >= self._state.commit_index
