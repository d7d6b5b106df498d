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
class Leader:
    """What the key says."""

    term: int
    name: str
    """Empty: the last one has let go."""
    token: str
    """Of one election: no two values of the key are equal."""
    to: str = ""
    """Who shall lead now."""

    def encode(self) -> bytes:
        return json.dumps({"term": self.term, "name": self.name, "to": self.to, "token": self.token}).encode()

    @classmethod
    def decode(cls, value: bytes) -> Leader:
        """Raises ValueError when nobody can have written that."""
        try:
            said = json.loads(value)
            return cls(int(said["term"]), str(said["name"]), str(said["token"]), str(said.get("to", "")))
        except (KeyError, TypeError, AttributeError) as e:
            raise ValueError(f"the key of the leader has {value[:80]!r}") from e


class Kind(Enum):
    """What etcd is asked for. All but LOOK and CLAIM only if the key has our value."""

    WRITE = "write the key"
    MARK = "write the key and the mark"
    READ = "read, if there is no mark"
    UNMARK = "delete the mark"
    CLAIM = "write key and mark, if the key has the revision that we know"
    LOOK = "read the key"
    LET_GO = "write that nobody leads"


@dataclass(frozen=True, slots=True, eq=False)
class Ask:
    """One transaction."""

    kind: Kind
    sent: float
    """Own clock, before it left."""
    leader: Leader
    """What the key has to say now; of a claim and of letting go: shall say."""
    revision: int = 0
    """Claim: of the key as it is known."""
    silent_since: float = 0.0
    """Claim: when that was seen first."""
    ours: Leader | None = None
    """Letting go: what the key has to say now."""


NOBODY = Leader(0, "", "")


class Leadership:
    """One member's view. Times are seconds of its monotonic clock."""

    def __init__(self, name: str, timing: Timing, token: Callable[[], str], floor: int = 0) -> None:
        self.name, self.timing = name, timing
        self.yields: Callable[[], bool] = lambda: False
        """Shall others lead rather than this member?"""
        self.gone: Callable[[str], bool] = lambda name: False
        """Is that member not heard here, whatever etcd does? Then it needs no turn before others."""
        self.cut_off: Callable[[str], bool] = lambda name: False
        """Does that member reach etcd, and not those whom it should lead? Then its writes keep nobody waiting."""
        self._token, self._floor = token, floor
        self.revision = -1
        """Of the key, as seen last; 0: nobody ever led; -1: not seen yet."""
        self.leader = NOBODY
        self.seen = float("-inf")
        """When that revision was seen first."""
        self._mine: Leader | None = None
        self._begins = 0
        """Revision from which on we lead: what was written before must be applied first."""
        self.t_q = self.silent_since = float("-inf")
        self._claim: Ask | None = None
        self._next = self._not_before = float("-inf")
        self._answering, self._looked = float("inf"), float("-inf")
        """Since when etcd has answered looks without a gap, and when it did last."""
        self.full = False
        """etcd takes no writes."""
        self._marked = True
        self._try_write = float("-inf")
        self._unheard: deque[tuple[int, float]] = deque()
        """Own writes that the stream has not brought yet: revision, and when etcd answered."""
        self._followed = 0
        self._answered = float("-inf")
        """When etcd did last."""

    # ------------------------------------------------------------ how it stands
    @property
    def leading(self) -> bool:
        """The key is ours, as far as we know. Permits nothing."""
        return self._mine is not None

    @property
    def term(self) -> int:
        return max(self.leader.term, self._floor)

    def proves(self, now: float, followed: int) -> bool:
        """Is there evidence that a grant could still use? ``followed``: the revision up to which all is applied."""
        self._end(now)
        return self._mine is not None and followed >= self._begins

    def _end(self, now: float) -> None:
        """Without evidence a term is over for good: who asked meanwhile has forgotten what it granted in it."""
        if now >= self.t_q + self.timing.ttl - self.timing.fence_budget:
            self._mine = None

    def hears(self, now: float) -> bool:
        """Does somebody lead, as its writes tell? While etcd is full there are none, and nobody can take over."""
        last = self.t_q if self._mine is not None else self.seen
        held = self.full and now - self._looked < self.timing.election_max
        return bool(self.leader.name) and (held or now - last < self.timing.election_max)

    def retime(self, now: float, timing: Timing) -> None:
        self._end(now)
        self.timing = timing

    # ------------------------------------------------------------ what is seen
    def saw(self, now: float, revision: int, leader: Leader) -> None:
        """The key as etcd told it, by whatever way; older news change nothing."""
        if revision <= self.revision:
            return
        self.revision, self.leader, self.seen, self.full = revision, leader, now, False
        if self._mine is not None and leader != self._mine:
            self._mine = None
        if self._claim is not None and self._claim.leader != leader:
            self._claim = None

    def followed(self, revision: int) -> None:
        """The stream has brought everything up to this revision."""
        self._followed = revision
        while self._unheard and self._unheard[0][0] <= revision:
            self._unheard.popleft()

    # ------------------------------------------------------------ what to ask for
    def due(self, now: float) -> list[Ask]:
        """What to send now."""
        self._end(now)
        if self.revision < 0 or now < self._next:
            return []
        if self._mine is not None:
            return self._prove(now, self._mine)
        return self._seek(now)

    def next_due(self, now: float) -> float:
        """When to call :meth:`due` again, if nothing is seen before."""
        if self._mine is not None or self.revision < 0:
            return max(self._next, now)
        return max(self._next, self._patient_until() - 3 * self.timing.heartbeat)

    def _prove(self, now: float, mine: Leader) -> list[Ask]:
        self._next = now + self.timing.heartbeat
        if self._unheard and now - self._unheard[0][1] > self.timing.leader_fallback:
            return []  # we would decide by an old state: somebody else shall lead
        if now - self._answered > self.timing.leader_fallback:
            return [Ask(Kind.LOOK, now, mine)]  # our writes may arrive though no answer does: others shall notice
        if not self.full:
            return [Ask(Kind.WRITE if self._marked else Kind.MARK, now, mine)]
        self._marked = False
        asks = [Ask(Kind.UNMARK, now, mine), Ask(Kind.READ, now, mine)]
        if now >= self._try_write:
            self._try_write = now + self.timing.leader_fallback
            asks.append(Ask(Kind.MARK, now, mine))
        return asks

    def _patient_until(self) -> float:
        if self.leader.name == self.name or (not self.leader.name and self.leader.to in ("", self.name)):
            return float("-inf")
        return self.seen + (self.timing.election_max if self.yields() else self.timing.election_min)

    def _seek(self, now: float) -> list[Ask]:
        """Silence counts only while etcd answers: after an outage of etcd a living leader must have had its turn."""
        until, beat = self._patient_until(), self.timing.heartbeat
        if self.leader.name not in ("", self.name) and now >= self._not_before and self.cut_off(self.leader.name):
            self._next = now + beat / 2
            return [self.claim(now)]
        if now < until - 3 * beat:
            return []
        self._next = min(now + beat / 2, until) if until > now else now + beat / 2
        steady = now - self._looked <= 3 * beat and now - self._answering >= 2 * beat
        free = until == float("-inf") or (now >= until and (steady or self.gone(self.leader.name)))
        if now < self._not_before or not free:
            return [Ask(Kind.LOOK, now, self.leader)]
        return [self.claim(now)]

    def claim(self, now: float) -> Ask:
        """Take over from whoever leads. The same claim again and again, since its answer may be lost: whichever comes
        to etcd first is carried out. Not for long, because its proof counts from the first."""
        claim = self._claim
        stands = claim is not None and (claim.revision == self.revision or claim.leader == self.leader)
        if claim is None or not stands or now - claim.sent > self.timing.leader_fallback:
            wanted = Leader(self.term + 1, self.name, self._token())
            claim = self._claim = Ask(Kind.CLAIM, now, wanted, self.revision, self.seen)
        return claim

    def let_go(self, now: float, to: str = "") -> Ask | None:
        """Have somebody else lead; None when we do not. From now on no new evidence is taken."""
        mine, self._mine = self._mine, None
        if mine is None:
            return None
        return Ask(Kind.LET_GO, now, Leader(mine.term, "", self._token(), to), ours=mine)

    # ------------------------------------------------------------ what became of it
    def done(self, now: float, ask: Ask, revision: int, *, marked: bool = True) -> None:
        """The transaction was carried out, at this revision of the key; ``marked``: a claim found the mark. Also when
        one copy of a claim finds that another one was."""
        self._end(now)
        self._answered = now
        match ask.kind:
            case Kind.CLAIM:
                if self._claim is ask:
                    self._lead(ask, revision, ask.silent_since if marked and ask.revision else now)
                self.saw(now, revision, ask.leader)
            case Kind.LOOK:
                if now - self._looked > 3 * self.timing.heartbeat:
                    self._answering = ask.sent
                self._looked = now
            case Kind.WRITE | Kind.MARK:
                self.full, self._marked = False, self._marked or ask.kind is Kind.MARK
                self.saw(now, revision, ask.leader)
                if revision > self._followed:
                    self._unheard.append((revision, now))
                self._prove_by(ask)
            case Kind.READ:
                self._prove_by(ask)
            case Kind.LET_GO:
                self.saw(now, revision, ask.leader)
            case Kind.UNMARK:
                pass

    def lost(self, now: float, ask: Ask, *, full: bool = False) -> None:
        """No answer, or etcd could not; ``full``: it has no space."""
        self.full = self.full or full
        if ask is self._claim and full:
            self._claim = None
            self._not_before = now + 2 * self.timing.election_max  # when there is room, the leader shall write first

    def _lead(self, claim: Ask, revision: int, silent_since: float) -> None:
        self._claim, self._mine, self._begins = None, claim.leader, revision
        self.t_q, self.silent_since, self.full, self._marked = claim.sent, silent_since, False, True
        self._next, self._try_write = claim.sent, float("-inf")
        self._unheard.clear()

    def _prove_by(self, ask: Ask) -> None:
        if self._mine is not None and ask.leader == self._mine:
            self.t_q = max(self.t_q, ask.sent)
