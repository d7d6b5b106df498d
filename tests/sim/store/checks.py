"""The invariants that must hold after every step. Each check raises :class:`Violation` with the details.

The invariants are named as in figure 3 of the Raft paper (Ongaro and Ousterhout, 2014) where it has a name for them.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from hasys.api.schema.kinds import Ref
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import Journal, OpenedJournal
from hasys.store.raft.state import OutgoingMessage
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1.api_pb2 import WatchResponse

CHECKED_ENTRIES = 60
"""The number of most recent committed entries that are looked up in the log of a new leader."""


class Violation(AssertionError):
    """An invariant of the store was violated."""


@dataclass(frozen=True, slots=True)
class LogView:
    """A member's log, both as it is in memory and as it would be after a power loss now."""

    journal: Journal
    running: bool

    def is_durable(self, index: int, term: int) -> bool:
        """Return whether the committed entry is durable on this member."""
        journal = self.journal
        if journal.first_index >= index:
            return True
        # Until the journal is rewritten, the member announces what it found on disk.
        is_as_opened = not self.running or not journal.durable_seq
        durable = journal.last_index if is_as_opened else journal.durable_index
        return durable >= index and journal.term_at(index) == term

    def contains(self, index: int, term: int) -> bool:
        """Return whether the entry is in the log."""
        journal = self.journal
        return journal.first_index >= index or (journal.last_index >= index and journal.term_at(index) == term)

    @property
    def last_position(self) -> tuple[int, int]:
        return (self.journal.last_term, self.journal.last_index)


GetLogViews = Callable[[tuple[str, ...]], dict[str, LogView]]
"""Returns the logs of the voters among the given members."""


class ReferenceModel:
    """A state machine that receives the first command applied at each index. Every member must agree with it."""

    def __init__(self) -> None:
        self.machine = ClusterStateMachine()
        self.commands: dict[int, bytes] = {}
        self.responses: dict[int, bytes] = {}
        self.changes: list[tuple[int, ObjectChange]] = []
        self._versions: dict[Ref, list[tuple[int, int | None]]] = defaultdict(list)
        """For each object, pairs of a log index and its resource version from then on. ``None`` means deleted."""
        self._snapshots: dict[int, bytes] = {}
        self.machine.subscribe(self._on_change)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        for change in changes:
            self.changes.append((index, change))
            is_deleted = change.type == WatchResponse.DELETED
            self._versions[change.ref].append((index, None if is_deleted else index))

    def expected_response(self, index: int, command: bytes) -> bytes:
        """Return the response that a member must give, and check that all members apply the same command at
        ``index``.
        """
        first_command = self.commands.setdefault(index, command)
        if first_command != command:
            raise Violation(f"state-machine safety: two commands were applied as entry {index}")
        if index not in self.responses:
            if index < self.machine.revision:
                raise Violation(f"state-machine safety: entry {index} was applied, others went on without it")
            self.responses[index] = self.machine.apply(index, command)
        return self.responses[index]

    def check_snapshot(self, index: int, data: bytes) -> None:
        """Check that all snapshots at the same index are identical."""
        if self._snapshots.setdefault(index, data) != data:
            raise Violation(f"state-machine safety: two snapshots after entry {index} differ")

    def state_at(self, version: int) -> dict[Ref, int]:
        """Return the resource version of each object after the entry ``version``."""
        state = {}
        for ref, versions in self._versions.items():
            position = bisect_left(versions, (version + 1,)) - 1
            if position >= 0 and (resource_version := versions[position][1]) is not None:
                state[ref] = resource_version
        return state

    def position_after(self, version: int) -> int:
        """Return the position in ``changes`` of the first change after ``version``."""
        return bisect_left(self.changes, version + 1, key=lambda item: item[0])


class RaftChecker:
    """Observes every member from outside: its messages, its log, and its state after a restart."""

    def __init__(self) -> None:
        self.reference = ReferenceModel()
        self.committed: dict[int, tuple[int, bytes]] = {}
        """The term and the contents of each committed entry, by log index."""
        self.commit_index = 0
        self.leaders: dict[int, str] = {}
        self.votes: dict[tuple[str, int, int], str] = {}
        """The votes that were sent: the candidate for each voter, incarnation and term."""
        self.ballots: dict[int, set[str]] = defaultdict(set)
        """For each term, the voters that have sent a vote or a vote request in it."""
        self._sent_terms: dict[str, int] = {}
        self._acknowledged_matches: dict[str, dict[int, int]] = {}
        """For each member, the term of each log index that it reported as durable."""
        self._commits: dict[str, int] = {}
        self.acknowledged = 0
        """The highest log index whose write was acknowledged to a client."""

    # ------------------------------------------------------------ Messages
    def on_sent(self, name: str, journal: Journal, out: OutgoingMessage) -> None:
        """Record what an outgoing message guarantees. The member must still know it after any power loss."""
        message, incarnation = out.message, out.message.incarnation
        self._sent_terms[name] = max(self._sent_terms.get(name, 0), message.term)
        kind = message.WhichOneof("body")
        if kind in ("vote", "vote_request"):
            candidate = out.peer if kind == "vote" else name
            earlier = self.votes.setdefault((name, incarnation, message.term), candidate)
            if earlier != candidate:
                raise Violation(f"election safety: {name} voted for {earlier} and {candidate} in term {message.term}")
            self.ballots[message.term].add(name)
        elif kind == "append_answer" and not message.append_answer.refused:
            self._record_match(name, journal, message.append_answer.match)
        elif kind == "heartbeat_answer":
            self._record_match(name, journal, message.heartbeat_answer.match)

    def _record_match(self, name: str, journal: Journal, match: int) -> None:
        """Record that the member reported its log as durable up to ``match``."""
        if journal.first_index <= match <= journal.last_index:
            matches = self._acknowledged_matches.setdefault(name, {})
            matches[match] = journal.term_at(match)
            if len(matches) > CHECKED_ENTRIES:
                del matches[min(matches)]

    def on_wiped(self, name: str) -> None:
        """Forget the member's guarantees, because its disk was replaced and it has a new incarnation."""
        self._sent_terms.pop(name, None)
        self._acknowledged_matches.pop(name, None)
        self._commits.pop(name, None)

    def on_restarted(self, name: str, opened: OpenedJournal) -> None:
        """Check that a restarted member still knows everything that its messages guaranteed."""
        journal = opened.journal
        if opened.loss_reason and name in self._sent_terms:
            raise Violation(f"durability: {name} lost its journal: {opened.loss_reason}")
        if journal.term < self._sent_terms.get(name, 0):
            raise Violation(f"durability: {name} spoke in term {self._sent_terms[name]}, came back in {journal.term}")
        vote = self.votes.get((name, journal.incarnation, journal.term))
        if vote is not None and journal.voted_for != vote:
            raise Violation(f"durability: {name} voted for {vote} in term {journal.term} and forgot it")
        view = LogView(journal, running=False)
        for index, term in self._acknowledged_matches.get(name, {}).items():
            if index in self.committed and self.committed[index][0] == term and not view.contains(index, term):
                raise Violation(f"durability: {name} acknowledged entry {index} and forgot it")
        self._commits.pop(name, None)

    # ------------------------------------------------------------ Member state
    def check_member(self, name: str, core: RaftCore, views: GetLogViews) -> None:
        """Check a member after each of its steps."""
        if core.is_leader and self.leaders.get(core.term) != name:
            self._check_elected(name, core)
        if core.commit_index != self._commits.get(name, 0):
            self._check_committed(name, core, views)

    def _check_elected(self, name: str, core: RaftCore) -> None:
        term = core.term
        holder = self.leaders.setdefault(term, name)
        if holder != name:
            raise Violation(f"election safety: {holder} and {name} both lead in term {term}")
        voters = {v for v in self.ballots[term] if v in core.voters and name in self._votes_of(v, term)} | {name}
        if len(voters) < core.members.majority:
            raise Violation(f"election safety: {name} leads term {term} with the votes of {sorted(voters)} alone")
        journal = core.journal
        for index in range(max(journal.first_index + 1, self.commit_index - CHECKED_ENTRIES), self.commit_index + 1):
            entry = self.committed.get(index)
            # The entry is from a later term, which this leader does not know about yet.
            if entry is None or entry[0] >= term:
                continue
            if index > journal.last_index or journal.term_at(index) != entry[0]:
                raise Violation(f"leader completeness: {name} leads term {term} without committed entry {index}")

    def _votes_of(self, voter: str, term: int) -> set[str]:
        return {c for (v, _, t), c in self.votes.items() if v == voter and t == term}

    def _check_committed(self, name: str, core: RaftCore, views: GetLogViews) -> None:
        journal = core.journal
        if journal.last_index < core.commit_index:
            raise Violation(f"{name} cut its log at {journal.last_index}, entry {core.commit_index} is committed")
        start = max(self._commits.get(name, 0), journal.first_index) + 1
        for _, index, term in journal.items[start - journal.first_index : core.commit_index + 1 - journal.first_index]:
            entry = (term, journal.items[index - journal.first_index][0])
            if self.committed.setdefault(index, entry) != entry:
                raise Violation(f"log matching: {name} has another committed entry {index}")
        self._commits[name] = core.commit_index
        if core.commit_index > self.commit_index:
            self.commit_index = core.commit_index
            self._check_commit_durable(core, views(core.voters))

    def _check_commit_durable(self, core: RaftCore, views: dict[str, LogView]) -> None:
        """Check that no member without the newest committed entry could win an election, even if all members lose
        power.
        """
        index = self.commit_index
        term = self.committed[index][0] if index in self.committed else core.term
        lacking = {n: v for n, v in views.items() if not v.contains(index, term)}
        durable_on = {n for n, v in views.items() if v.is_durable(index, term)}
        for name, view in lacking.items():
            backing = [n for n, v in views.items() if n not in durable_on or v.last_position <= view.last_position]
            if len(backing) >= core.members.majority:
                raise Violation(
                    f"durability: entry {index} was committed, {name} has not got it and could lead with {backing}"
                )

    # ------------------------------------------------------------ Client results
    def on_acknowledged(self, index: int, response: bytes, command: bytes) -> None:
        """Check an acknowledged write against the reference model."""
        if self.reference.commands.get(index) != command or self.reference.responses.get(index) != response:
            raise Violation(f"a client's write was acknowledged as entry {index}, where another command is")
        self.acknowledged = max(self.acknowledged, index)

    def check_read(self, revision: int, acknowledged_before: int, name: str) -> None:
        """Check that a read is linearizable: it sees every write that was acknowledged before it began."""
        if revision < acknowledged_before:
            raise Violation(
                f"stale read: {name} answered with version {revision}, {acknowledged_before} was acknowledged before"
            )


class LeaseChecker:
    """Checks that no two guards hold a group at the same true time."""

    def __init__(self) -> None:
        self._live: dict[str, dict[str, tuple[float, int]]] = defaultdict(dict)
        self.handovers = 0

    def on_held(self, group: str, node: str, now: float, until: float, epoch: int) -> None:
        holders = self._live[group]
        for other, (end, other_epoch) in holders.items():
            if other != node and end > now and until > now:
                raise Violation(
                    f"leases: {node} holds {group} (epoch {epoch}) until {until:.4f}, "
                    f"{other} (epoch {other_epoch}) until {end:.4f}"
                )
        if node not in holders or holders[node][1] != epoch:
            self.handovers += 1
        holders[node] = (until, epoch)

    def on_released(self, group: str, node: str) -> None:
        self._live[group].pop(node, None)

    def on_power_off(self, node: str) -> None:
        """Drop all leases of a machine that has lost power."""
        for holders in self._live.values():
            holders.pop(node, None)


def filter_by_kinds(
    changes: Iterable[tuple[int, ObjectChange]], kinds: Sequence[str]
) -> list[tuple[int, ObjectChange]]:
    """Return the changes that a watcher of ``kinds`` must see."""
    return [(index, change) for index, change in changes if not kinds or change.ref.kind in kinds]
