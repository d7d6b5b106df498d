"""Leader election through a single etcd key. The module does no I/O.

The caller passes in the time and sends the requested transactions to etcd. The leader rewrites the key periodically,
which shows the other members that it is alive and provides its leadership proof. Safety rests on two rules;
tests/sim/grants/etcd.py tests them, and docs/development/architecture/consensus.md has the further ones:

1. ``t_q`` is the *send* time of a transaction that succeeded because this member owned the key.
2. A member becomes leader only through a transaction that finds the key at the last seen revision R. No write of an
   earlier leader followed R, so each one was sent before R was seen here. That moment is ``silent_since``.

A full etcd accepts no writes. The leader then proves its leadership with reads, which other members cannot observe.
Before the first such read it deletes the *mark*, a second key that is recreated only together with a write of the
leader key. A read counts only while the mark is absent. A new leader that finds no mark counts ``silent_since`` from
the response to its own claim instead.
"""

import json
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from hasys.model.coded_messages import msg
from hasys.model.timing import Timing


@dataclass(frozen=True, slots=True)
class LeaderRecord:
    """The value of the leader key."""

    term: int
    name: str
    """The leader's name, or "" if the last leader has resigned."""
    token: str
    """A random value per election, so that no two records are equal."""
    successor: str = ""
    """The member that should lead next after a resignation."""

    def encode(self) -> bytes:
        return json.dumps({"term": self.term, "name": self.name, "to": self.successor, "token": self.token}).encode()

    @classmethod
    def decode(cls, value: bytes) -> LeaderRecord:
        """Parse the value of the key. Raises ``ValueError`` if no member can have written it."""
        try:
            data = json.loads(value)
            return cls(int(data["term"]), str(data["name"]), str(data["token"]), str(data.get("to", "")))
        except (KeyError, TypeError, AttributeError) as e:
            raise ValueError(
                msg("etcd_log.invalid_leader_key", "invalid leader key: {output!r}", output=value[:80])
            ) from e


class TxnKind(Enum):
    """The kinds of election transactions. All except POLL and CLAIM require that this member owns the key."""

    WRITE = "write the key"
    MARK = "write the key and the mark"
    READ = "read the key if the mark is absent"
    UNMARK = "delete the mark"
    CLAIM = "write the key and the mark if the key's revision is unchanged"
    POLL = "read the key"
    RESIGN = "record that there is no leader"


@dataclass(frozen=True, slots=True, eq=False)
class ElectionTxn:
    """One transaction that the election wants sent to etcd."""

    kind: TxnKind
    sent_at: float
    """The local time just before the transaction was sent."""
    leader: LeaderRecord
    """The value that the key must have. For CLAIM and RESIGN, the value to write."""
    revision: int = 0
    """For CLAIM: the last seen revision of the key."""
    silent_since: float = 0.0
    """For CLAIM: the time at which that revision was first seen."""
    expected: LeaderRecord | None = None
    """For RESIGN: the value that the key must have."""


NO_LEADER = LeaderRecord(0, "", "")


class Election:
    """One member's state in the leader election. Times are seconds on its monotonic clock."""

    def __init__(self, name: str, timing: Timing, new_token: Callable[[], str], min_term: int = 0) -> None:
        self.name, self.timing = name, timing
        self.is_low_priority: Callable[[], bool] = lambda: False
        """Returns whether other members should lead in preference to this one."""
        self.is_unreachable: Callable[[str], bool] = lambda name: False
        """Returns whether a member is unreachable from here, regardless of etcd. Such a leader gets no grace period."""
        self.is_partitioned: Callable[[str], bool] = lambda name: False
        """Returns whether a leader reaches etcd but not the members that it should lead.

        Its writes then delay no claim.
        """
        self._new_token, self._min_term = new_token, min_term
        self.revision = -1
        """The last seen revision of the key: 0 if no member has ever led, -1 before the first read."""
        self.leader = NO_LEADER
        self.seen_at = float("-inf")
        """The time at which that revision was first seen."""
        self._own_record: LeaderRecord | None = None
        self._start_revision = 0
        """The revision at which this member became leader. All earlier writes must be applied before it acts."""
        self.t_q = self.silent_since = float("-inf")
        self._claim: ElectionTxn | None = None
        self._next_txn_at = self._no_claim_before = float("-inf")
        self._responsive_since, self._last_poll_at = float("inf"), float("-inf")
        """Since when etcd has answered polls without a gap, and when it answered the last one."""
        self.is_full = False
        """Whether etcd refuses writes because it has reached its quota."""
        self._marked = True
        self._retry_write_at = float("-inf")
        self._unwatched_writes: deque[tuple[int, float]] = deque()
        """This member's writes that the watch has not delivered yet, as (revision, response time)."""
        self._watched_revision = 0
        self._last_response_at = float("-inf")
        """The time of etcd's last response."""

    # ------------------------------------------------------------ state
    @property
    def is_leader(self) -> bool:
        """Whether this member owns the leader key in etcd, as far as it knows. This alone authorizes nothing."""
        return self._own_record is not None

    @property
    def term(self) -> int:
        return max(self.leader.term, self._min_term)

    def has_proof(self, now: float, applied_revision: int) -> bool:
        """Return whether etcd has confirmed this member's leadership recently enough for it to grant leases.

        ``applied_revision`` is the revision up to which all entries are applied.
        """
        self._expire_term(now)
        return self._own_record is not None and applied_revision >= self._start_revision

    def _expire_term(self, now: float) -> None:
        """End this member's term as leader for good once etcd has not confirmed its leadership for too long.

        A caller that found no proof in the meantime has discarded its record of the term's grants.
        """
        if now >= self.t_q + self.timing.ttl - self.timing.fence_budget:
            self._own_record = None

    def has_leader(self, now: float) -> bool:
        """Return whether a leader is alive, judging by its writes.

        While etcd is full there are no writes, but no other member can take over either.
        """
        last_write_at = self.t_q if self._own_record is not None else self.seen_at
        frozen = self.is_full and now - self._last_poll_at < self.timing.election_max
        return bool(self.leader.name) and (frozen or now - last_write_at < self.timing.election_max)

    def set_timing(self, now: float, timing: Timing) -> None:
        self._expire_term(now)
        self.timing = timing

    # ------------------------------------------------------------ observations
    def on_leader_key(self, now: float, revision: int, leader: LeaderRecord) -> None:
        """Record the leader key's value from a watch or a response. Revisions that are already known are ignored."""
        if revision <= self.revision:
            return
        self.revision, self.leader, self.seen_at, self.is_full = revision, leader, now, False
        if self._own_record is not None and leader != self._own_record:
            self._own_record = None
        if self._claim is not None and self._claim.leader != leader:
            self._claim = None

    def on_watch_progress(self, revision: int) -> None:
        """Record that the watch has delivered all changes up to this revision."""
        self._watched_revision = revision
        while self._unwatched_writes and self._unwatched_writes[0][0] <= revision:
            self._unwatched_writes.popleft()

    # ------------------------------------------------------------ transactions to send
    def due_txns(self, now: float) -> list[ElectionTxn]:
        """Return the transactions to send now."""
        self._expire_term(now)
        if self.revision < 0 or now < self._next_txn_at:
            return []
        if self._own_record is not None:
            return self._due_leader_txns(now, self._own_record)
        return self._due_follower_txns(now)

    def next_deadline(self, now: float) -> float:
        """Return when :meth:`due_txns` must be called again, unless a change is observed first."""
        if self._own_record is not None or self.revision < 0:
            return max(self._next_txn_at, now)
        return max(self._next_txn_at, self._election_deadline() - 3 * self.timing.heartbeat)

    def _due_leader_txns(self, now: float, record: LeaderRecord) -> list[ElectionTxn]:
        """Return the leader's next transactions: a write of the key, or reads while etcd is full."""
        self._next_txn_at = now + self.timing.heartbeat
        if self._unwatched_writes and now - self._unwatched_writes[0][1] > self.timing.leader_fallback:
            return []  # the applied state is stale: let another member lead
        if now - self._last_response_at > self.timing.leader_fallback:
            return [ElectionTxn(TxnKind.POLL, now, record)]  # writes without responses would hide the fault from others
        if not self.is_full:
            return [ElectionTxn(TxnKind.WRITE if self._marked else TxnKind.MARK, now, record)]
        self._marked = False
        txns = [ElectionTxn(TxnKind.UNMARK, now, record), ElectionTxn(TxnKind.READ, now, record)]
        if now >= self._retry_write_at:
            self._retry_write_at = now + self.timing.leader_fallback
            txns.append(ElectionTxn(TxnKind.MARK, now, record))
        return txns

    def _election_deadline(self) -> float:
        """Return the time at which this member may claim the key if the leader does not write it again."""
        if self.leader.name == self.name or (not self.leader.name and self.leader.successor in ("", self.name)):
            return float("-inf")
        return self.seen_at + (self.timing.election_max if self.is_low_priority() else self.timing.election_min)

    def _due_follower_txns(self, now: float) -> list[ElectionTxn]:
        """Return a follower's next transactions: a poll, or a claim once the leader is overdue.

        The leader's silence counts only while etcd responds. After an etcd outage, a live leader gets a chance to write
        first.
        """
        deadline, heartbeat = self._election_deadline(), self.timing.heartbeat
        if (
            self.leader.name not in ("", self.name)
            and now >= self._no_claim_before
            and self.is_partitioned(self.leader.name)
        ):
            self._next_txn_at = now + heartbeat / 2
            return [self.build_claim_txn(now)]
        if now < deadline - 3 * heartbeat:
            return []
        self._next_txn_at = min(now + heartbeat / 2, deadline) if deadline > now else now + heartbeat / 2
        etcd_is_stable = now - self._last_poll_at <= 3 * heartbeat and now - self._responsive_since >= 2 * heartbeat
        may_claim = deadline == float("-inf") or (
            now >= deadline and (etcd_is_stable or self.is_unreachable(self.leader.name))
        )
        if now < self._no_claim_before or not may_claim:
            return [ElectionTxn(TxnKind.POLL, now, self.leader)]
        return [self.build_claim_txn(now)]

    def build_claim_txn(self, now: float) -> ElectionTxn:
        """Return the transaction that takes over from the current leader.

        The same claim is resent because its response can be lost, and the first copy to reach etcd is applied. It is
        soon replaced by a new claim, because its proof counts from the first transmission.
        """
        claim = self._claim
        is_current = claim is not None and (claim.revision == self.revision or claim.leader == self.leader)
        if claim is None or not is_current or now - claim.sent_at > self.timing.leader_fallback:
            record = LeaderRecord(self.term + 1, self.name, self._new_token())
            claim = self._claim = ElectionTxn(TxnKind.CLAIM, now, record, self.revision, self.seen_at)
        return claim

    def resign(self, now: float, successor: str = "") -> ElectionTxn | None:
        """Give up the leadership and return the transaction that announces it, or None if this member does not lead.

        No new leadership proof is accepted after this call.
        """
        record, self._own_record = self._own_record, None
        if record is None:
            return None
        return ElectionTxn(
            TxnKind.RESIGN, now, LeaderRecord(record.term, "", self._new_token(), successor), expected=record
        )

    # ------------------------------------------------------------ transaction outcomes
    def on_success(self, now: float, txn: ElectionTxn, revision: int, *, marked: bool = True) -> None:
        """Handle a transaction that etcd applied, with ``revision`` as the revision of the key.

        ``marked`` tells whether a claim found the mark. This is also called when a resent claim finds that an earlier
        copy was applied.
        """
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
                self._extend_leadership_proof(txn)
            case TxnKind.READ:
                self._extend_leadership_proof(txn)
            case TxnKind.RESIGN:
                self.on_leader_key(now, revision, txn.leader)
            case TxnKind.UNMARK:
                pass

    def on_txn_failure(self, now: float, txn: ElectionTxn, *, full: bool = False) -> None:
        """Handle a transaction that failed or got no response. ``full`` means that etcd has reached its quota."""
        self.is_full = self.is_full or full
        if txn is self._claim and full:
            self._claim = None
            self._no_claim_before = now + 2 * self.timing.election_max  # let the leader write first once space is freed

    def _become_leader(self, claim: ElectionTxn, revision: int, silent_since: float) -> None:
        self._claim, self._own_record, self._start_revision = None, claim.leader, revision
        self.t_q, self.silent_since, self.is_full, self._marked = claim.sent_at, silent_since, False, True
        self._next_txn_at, self._retry_write_at = claim.sent_at, float("-inf")
        self._unwatched_writes.clear()

    def _extend_leadership_proof(self, txn: ElectionTxn) -> None:
        if self._own_record is not None and txn.leader == self._own_record:
            self.t_q = max(self.t_q, txn.sent_at)
