"""Membership changes on the leader: one voter at a time, and never a change that would lose the live majority.

A new member starts as a learner, which replicates the log but does not count. Once it has caught up and its journal is
admitted (see :mod:`hasys.store.raft.empty_log_vote_check`), the leader promotes it to a voter with a second entry.
Adding a member therefore costs no redundancy while the member catches up.
"""

from collections.abc import Callable

from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable
from hasys.store.log.membership import Membership
from hasys.store.raft.leader import Heartbeats
from hasys.store.raft.log import ENTRY_ADMISSION, ENTRY_MEMBERSHIP
from hasys.store.raft.progress import FollowerProgress, ProgressTracker
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

CAUGHT_UP_ENTRIES = 256
"""A follower that lacks at most this many entries counts as caught up. Under load, it never has all entries."""
ADMISSION_RETRY_SECONDS = 2.0
"""Delay before an admission that has not taken effect is proposed again."""


class MembershipChanger:
    """Adds, admits, promotes and removes members.

    ``append`` appends an entry and returns its index, or None if no entry can be accepted now.
    """

    def __init__(
        self,
        state: RaftState,
        followers: ProgressTracker,
        heartbeats: Heartbeats,
        append: Callable[[bytes], int | None],
    ) -> None:
        self._state, self._members, self._append = state, state.members, append
        self._followers, self._heartbeats = followers, heartbeats
        self.may_promote: Callable[[str], bool] = lambda name: True
        """Returns whether the applied state allows the named learner to vote."""

    def is_latest_change_committed(self) -> bool:
        """Return whether the latest membership change is committed.

        Before that, it is in effect but can still be undone.
        """
        return self._members.changed_at <= self._state.commit_index

    # ------------------------------------------------------------ requested changes (refused before anything changes)
    def add(self, member: Member) -> int:
        """Add a member or update its addresses, and return the index of the entry to wait for.

        If there is nothing to change, that is the latest membership change. Raises ``Refused`` with the reason, or
        ``Unavailable`` without a leadership proof.
        """
        self._require_safe_to_change()
        members = self._members.current
        existing = members.get(member.name)
        if existing == member:
            return self._members.changed_at
        if existing is not None:
            existing.check_role_and_site_unchanged(member)
            return self._append_change(members.with_addresses(member))
        # A restore or site takeover turns dead voters into learners, which must not block their own replacements.
        learners = members.learners & self._heartbeats.live_voters() if members.generation else members.learners
        if learners and member.is_voter:
            joining = ", ".join(sorted(learners))
            raise Refused(
                msg(
                    "raft.learner_behind",
                    "{names} has not caught up yet, and members are added one at a time; wait, or remove it again",
                    names=joining,
                )
            )
        return self._append_change(members.with_member(member))

    def remove(self, name: str) -> int:
        """Remove a member. The result and the errors are those of :meth:`add`."""
        desired = self.plan_removal(name)
        if name == self._state.name:
            raise Unavailable(
                msg(
                    "consensus.leader_must_transfer",
                    "{node} is the leader and must transfer leadership first",
                    node=name,
                )
            )
        return self._append_change(desired)

    def plan_removal(self, name: str) -> Membership:
        """Return the membership without the named member, or raise the error that prevents its removal.

        The check also works for the leader itself. A leader that transferred the leadership first and was then refused
        by its successor would have caused a needless election and lost the response.
        """
        self._require_safe_to_change()
        if name not in self._members.current.names:
            raise Refused(msg("consensus.unknown_member", "{node} is not a member of the store", node=name))
        desired = self._members.current.without_member(name)
        if name in self._members.current.voters:
            self._require_live_majority(desired, msg("raft.action_remove", "remove {node}", node=name))
        return desired

    def _require_safe_to_change(self) -> None:
        """Raise ``Unavailable`` unless a membership change is safe now.

        Until an entry of the current term is committed, two leaders could each change the same old membership.
        """
        if self._heartbeats.leadership_proof() is None:
            raise Unavailable(
                msg("raft.not_leader_with_quorum", "{node} is not a leader with quorum", node=self._state.name)
            )
        if not self.is_latest_change_committed():
            raise Unavailable(
                msg(
                    "raft.membership_change_pending",
                    "another membership change is not committed yet; make one change at a time",
                )
            )

    def _require_live_majority(self, desired: Membership, action: str) -> None:
        """Raise ``Refused`` unless a majority of the voters in ``desired`` is alive."""
        if not desired.voters:
            raise Refused(msg("raft.only_voter", t"cannot {action}: it is the only voter"))
        alive = sorted(self._heartbeats.live_voters() & set(desired.voters))
        if len(alive) < desired.majority:
            answering = (
                msg("raft.only_reachable", "only {names} can be reached", names=", ".join(alive))
                if alive
                else msg("raft.none_reachable", "none can be reached")
            )
            raise Refused(
                msg(
                    "raft.would_lose_quorum",
                    "cannot {action}: of the remaining voters {names}, {cause}, but quorum requires {count}",
                    action=action,
                    names=", ".join(desired.voters),
                    cause=answering,
                    count=desired.majority,
                )
            )

    def _append_change(self, desired: Membership) -> int:
        index = self._append(ENTRY_MEMBERSHIP + desired.encode())
        if index is None:
            raise Unavailable(
                msg(
                    "raft.not_accepting_changes",
                    "{node} is not accepting changes: it is transferring leadership, or its followers are far behind",
                    node=self._state.name,
                )
            )
        return index

    # ------------------------------------------------------------ automatic changes
    def propose_voting_admissions(self) -> None:
        """Propose an entry that lets a follower vote, for each one that started with an empty log and has caught up."""
        for peer, progress in self._followers.progress.items():
            if progress.voting or not progress.incarnation or not self._is_caught_up(progress):
                continue
            if self._state.now < progress.admit_at:
                continue
            admission = pb.Admission(name=peer, incarnation=progress.incarnation)
            if self._append(ENTRY_ADMISSION + admission.SerializeToString()) is not None:
                progress.admit_at = self._state.now + ADMISSION_RETRY_SECONDS

    def promote_learner(self) -> None:
        """Promote one learner to a voter if it has caught up and an admission entry has allowed it to vote."""
        if (
            not self._members.current.learners
            or not self.is_latest_change_committed()
            or self._heartbeats.leadership_proof() is None
        ):
            return
        live = self._heartbeats.live_voters()
        ready = [
            name
            for name in sorted(self._members.current.learners & live)
            if self._is_caught_up(self._followers.progress[name]) and self.may_promote(name)
        ]
        left_behind = self._members.current.left_behind
        if len(self._members.voters) == len(ready) == 1 and {*ready} < left_behind:
            return  # With two of three voters, the next failure of the returning member would stop the survivor.
        for name in ready:
            desired = self._members.current.with_learner_promoted(name)
            if len(live & set(desired.voters)) >= desired.majority:
                self._append(ENTRY_MEMBERSHIP + desired.encode())
                return

    def _is_caught_up(self, progress: FollowerProgress) -> bool:
        return progress.match_index + CAUGHT_UP_ENTRIES >= self._state.commit_index
