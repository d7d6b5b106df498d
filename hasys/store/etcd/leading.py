"""Who leads, by one key of etcd. Pure: the caller passes the time, and sends to etcd what is asked for.

A leader writes its key again and again: that tells the others that it lives, and proves its authority. Two rules carry
all of safety (docs/decisions/0036 has the argument, tests/sim/grants/etcd.py attacks it):

1.  ``t_q`` is when a transaction was *sent* that succeeded because the key was ours.
2.  Nobody becomes leader but by a transaction that finds the key as it was last seen, at revision R. So no write of an
    earlier leader came after R, and each was sent before R was seen here: that moment is ``silent_since``.

A full etcd takes no writes. Then the leader proves itself by reads, which leave no trace. Before the first it deletes
the *mark*, which comes back only together with a write of the key, and a read counts only while there is none. Who
takes over and finds no mark counts from the answer to its own transaction instead.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from hasys.model.timing import Timing


@dataclass(frozen=True, slots=True)
class LeaderRecord:
    """What the key says."""

    term: int
    name: str
    """Empty: the last one has let go."""
    token: str
    """Of one election: no two values of the key are equal."""
    successor: str = ""
    """Who shall lead now."""

    def encode(self) -> bytes:
        return json.dumps({"term": self.term, "name": self.name, "to": self.successor, "token": self.token}).encode()

    @classmethod
    def decode(cls, value: bytes) -> LeaderRecord:
        """Raises ValueError when nobody can have written that."""
        try:
            data = json.loads(value)
            return cls(int(data["term"]), str(data["name"]), str(data["token"]), str(data.get("to", "")))
        except (KeyError, TypeError, AttributeError) as e:
            raise ValueError(f"the key of the leader has {value[:80]!r}") from e


class TxnKind(Enum):
    """What etcd is asked for. All but LOOK and CLAIM only if the key has our value."""

    WRITE = "write the key"
    MARK = "write the key and the mark"
    READ = "read, if there is no mark"
    UNMARK = "delete the mark"
    CLAIM = "write key and mark, if the key has the revision that we know"
    POLL = "read the key"
    RESIGN = "write that nobody leads"


@dataclass(frozen=True, slots=True, eq=False)
class ElectionTxn:
    """One transaction."""

    kind: TxnKind
    sent_at: float
    """Own clock, before it left."""
    leader: LeaderRecord
    """What the key has to say now; of a claim and of letting go: shall say."""
    revision: int = 0
    """Claim: of the key as it is known."""
    silent_since: float = 0.0
    """Claim: when that was seen first."""
    expected: LeaderRecord | None = None
    """Letting go: what the key has to say now."""


NO_LEADER = LeaderRecord(0, "", "")


class Election:
    """One member's view. Times are seconds of its monotonic clock."""

    def __init__(self, name: str, timing: Timing, new_token: Callable[[], str], min_term: int = 0) -> None:
        self.name, self.timing = name, timing
        self.is_low_priority: Callable[[], bool] = lambda: False
        """Shall others lead rather than this member?"""
        self.is_unreachable: Callable[[str], bool] = lambda name: False
        """Is that member not heard here, whatever etcd does? Then it needs no turn before others."""
        self.is_partitioned: Callable[[str], bool] = lambda name: False
        """Does that member reach etcd, and not those whom it should lead? Then its writes keep nobody waiting."""
        self._new_token, self._min_term = new_token, min_term
        self.revision = -1
        """Of the key, as seen last; 0: nobody ever led; -1: not seen yet."""
        self.leader = NO_LEADER
        self.seen_at = float("-inf")
        """When that revision was seen first."""
        self._own_record: LeaderRecord | None = None
        self._start_revision = 0
        """Revision from which on we lead: what was written before must be applied first."""
        self.t_q = self.silent_since = float("-inf")
        self._claim: ElectionTxn | None = None
        self._next_txn_at = self._no_claim_before = float("-inf")
        self._responsive_since, self._last_poll_at = float("inf"), float("-inf")
        """Since when etcd has answered looks without a gap, and when it did last."""
        self.is_full = False
        """etcd takes no writes."""
        self._marked = True
        self._retry_write_at = float("-inf")
        self._unwatched_writes: deque[tuple[int, float]] = deque()
        """Own writes that the stream has not brought yet: revision, and when etcd answered."""
        self._watched_revision = 0
        self._last_response_at = float("-inf")
        """When etcd did last."""

    # ------------------------------------------------------------ how it stands
    @property
    def is_leader(self) -> bool:
        """The key is ours, as far as we know. Permits nothing."""
        return self._own_record is not None

    @property
    def term(self) -> int:
        return max(self.leader.term, self._min_term)

    def has_proof(self, now: float, applied_revision: int) -> bool:
        """Is there evidence that a grant could still use? ``applied_revision``: the revision up to which all is applied."""
        self._expire_term(now)
        return self._own_record is not None and applied_revision >= self._start_revision

    def _expire_term(self, now: float) -> None:
        """Without evidence a term is over for good: who asked meanwhile has forgotten what it granted in it."""
        if now >= self.t_q + self.timing.ttl - self.timing.fence_budget:
            self._own_record = None

    def has_leader(self, now: float) -> bool:
        """Does somebody lead, as its writes tell? While etcd is full there are none, and nobody can take over."""
        last_write_at = self.t_q if self._own_record is not None else self.seen_at
        frozen = self.is_full and now - self._last_poll_at < self.timing.election_max
        return bool(self.leader.name) and (frozen or now - last_write_at < self.timing.election_max)

    def set_timing(self, now: float, timing: Timing) -> None:
        self._expire_term(now)
        self.timing = timing

    # ------------------------------------------------------------ what is seen
    def on_leader_key(self, now: float, revision: int, leader: LeaderRecord) -> None:
        """The key as etcd told it, by whatever way; older news change nothing."""
        if revision <= self.revision:
            return
        self.revision, self.leader, self.seen_at, self.is_full = revision, leader, now, False
        if self._own_record is not None and leader != self._own_record:
            self._own_record = None
        if self._claim is not None and self._claim.leader != leader:
            self._claim = None

    def on_watch_progress(self, revision: int) -> None:
        """The stream has brought everything up to this revision."""
        self._watched_revision = revision
        while self._unwatched_writes and self._unwatched_writes[0][0] <= revision:
            self._unwatched_writes.popleft()

    # ------------------------------------------------------------ what to ask for
    def due_txns(self, now: float) -> list[ElectionTxn]:
        """What to send now."""
        self._expire_term(now)
        if self.revision < 0 or now < self._next_txn_at:
            return []
        if self._own_record is not None:
            return self._renew_proof(now, self._own_record)
        return self._campaign(now)

    def next_deadline(self, now: float) -> float:
        """When to call :meth:`due_txns` again, if nothing is seen before."""
        if self._own_record is not None or self.revision < 0:
            return max(self._next_txn_at, now)
        return max(self._next_txn_at, self._election_deadline() - 3 * self.timing.heartbeat)

    def _renew_proof(self, now: float, record: LeaderRecord) -> list[ElectionTxn]:
        self._next_txn_at = now + self.timing.heartbeat
        if self._unwatched_writes and now - self._unwatched_writes[0][1] > self.timing.leader_fallback:
            return []  # we would decide by an old state: somebody else shall lead
        if now - self._last_response_at > self.timing.leader_fallback:
            return [
                ElectionTxn(TxnKind.POLL, now, record)
            ]  # our writes may arrive though no answer does: others shall notice
        if not self.is_full:
            return [ElectionTxn(TxnKind.WRITE if self._marked else TxnKind.MARK, now, record)]
        self._marked = False
        txns = [ElectionTxn(TxnKind.UNMARK, now, record), ElectionTxn(TxnKind.READ, now, record)]
        if now >= self._retry_write_at:
            self._retry_write_at = now + self.timing.leader_fallback
            txns.append(ElectionTxn(TxnKind.MARK, now, record))
        return txns

    def _election_deadline(self) -> float:
        if self.leader.name == self.name or (not self.leader.name and self.leader.successor in ("", self.name)):
            return float("-inf")
        return self.seen_at + (self.timing.election_max if self.is_low_priority() else self.timing.election_min)

    def _campaign(self, now: float) -> list[ElectionTxn]:
        """Silence counts only while etcd answers: after an outage of etcd a living leader must have had its turn."""
        deadline, heartbeat = self._election_deadline(), self.timing.heartbeat
        if (
            self.leader.name not in ("", self.name)
            and now >= self._no_claim_before
            and self.is_partitioned(self.leader.name)
        ):
            self._next_txn_at = now + heartbeat / 2
            return [self.claim(now)]
        if now < deadline - 3 * heartbeat:
            return []
        self._next_txn_at = min(now + heartbeat / 2, deadline) if deadline > now else now + heartbeat / 2
        etcd_is_stable = now - self._last_poll_at <= 3 * heartbeat and now - self._responsive_since >= 2 * heartbeat
        may_claim = deadline == float("-inf") or (
            now >= deadline and (etcd_is_stable or self.is_unreachable(self.leader.name))
        )
        if now < self._no_claim_before or not may_claim:
            return [ElectionTxn(TxnKind.POLL, now, self.leader)]
        return [self.claim(now)]

    def claim(self, now: float) -> ElectionTxn:
        """Take over from whoever leads. The same claim again and again, since its answer may be lost: whichever comes
        to etcd first is carried out. Not for long, because its proof counts from the first."""
        claim = self._claim
        is_current = claim is not None and (claim.revision == self.revision or claim.leader == self.leader)
        if claim is None or not is_current or now - claim.sent_at > self.timing.leader_fallback:
            record = LeaderRecord(self.term + 1, self.name, self._new_token())
            claim = self._claim = ElectionTxn(TxnKind.CLAIM, now, record, self.revision, self.seen_at)
        return claim

    def resign(self, now: float, successor: str = "") -> ElectionTxn | None:
        """Have somebody else lead; None when we do not. From now on no new evidence is taken."""
        record, self._own_record = self._own_record, None
        if record is None:
            return None
        return ElectionTxn(
            TxnKind.RESIGN, now, LeaderRecord(record.term, "", self._new_token(), successor), expected=record
        )

    # ------------------------------------------------------------ what became of it
    def on_success(self, now: float, txn: ElectionTxn, revision: int, *, marked: bool = True) -> None:
        """The transaction was carried out, at this revision of the key; ``marked``: a claim found the mark. Also when
        one copy of a claim finds that another one was."""
        self._expire_term(now)
        self._last_response_at = now
        match txn.kind:
            case TxnKind.CLAIM:
                if self._claim is txn:
                    self._become_leader(txn, revision, txn.silent_since if marked and txn.revision else now)
                self.on_leader_key(now, revision, txn.leader)
            case TxnKind.POLL:
                if now - self._last_poll_at > 3 * self.timing.heartbeat:
                    self._responsive_since = txn.sent_at
                self._last_poll_at = now
            case TxnKind.WRITE | TxnKind.MARK:
                self.is_full, self._marked = False, self._marked or txn.kind is TxnKind.MARK
                self.on_leader_key(now, revision, txn.leader)
                if revision > self._watched_revision:
                    self._unwatched_writes.append((revision, now))
                self._extend_proof(txn)
            case TxnKind.READ:
                self._extend_proof(txn)
            case TxnKind.RESIGN:
                self.on_leader_key(now, revision, txn.leader)
            case TxnKind.UNMARK:
                pass

    def on_failure(self, now: float, txn: ElectionTxn, *, full: bool = False) -> None:
        """No answer, or etcd could not; ``full``: it has no space."""
        self.is_full = self.is_full or full
        if txn is self._claim and full:
            self._claim = None
            self._no_claim_before = (
                now + 2 * self.timing.election_max
            )  # when there is room, the leader shall write first

    def _become_leader(self, claim: ElectionTxn, revision: int, silent_since: float) -> None:
        self._claim, self._own_record, self._start_revision = None, claim.leader, revision
        self.t_q, self.silent_since, self.is_full, self._marked = claim.sent_at, silent_since, False, True
        self._next_txn_at, self._retry_write_at = claim.sent_at, float("-inf")
        self._unwatched_writes.clear()

    def _extend_proof(self, txn: ElectionTxn) -> None:
        if self._own_record is not None and txn.leader == self._own_record:
            self.t_q = max(self.t_q, txn.sent_at)
