"""Seeded faults: each breaks one rule of the lease protocol. The checker must catch every one, or it proves nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from hasys.lease.assignments import GroupAssignment
from hasys.lease.effects import Effect
from hasys.lease.granting import Grantor
from hasys.lease.keeping import LeaseHolder
from hasys.lease.wire import UNKNOWN_HEALTH, Grant, GuardHealth, KeepAlive
from hasys.model.timing import Timing
from hasys.store.port import LeadershipProof
from tests.sim.grants.consensus import Store
from tests.sim.grants.history import Components
from tests.sim.grants.kernel import MARGIN_SECONDS, FilterModel, LeaseExpired

# ---------------------------------------------------------------------- the guard


class CountsFromReceipt(LeaseHolder):
    """The lease counts from when the grant arrived, not from before the keep-alive was sent."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        sent = self.schedule.sent
        if grant.nonce in sent:
            sent[grant.nonce] = (now, sent[grant.nonce][1])
        return super().on_grant(grant, now)


class IgnoresAge(LeaseHolder):
    """The age of ``t_q`` is not taken off."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        return super().on_grant(replace(grant, age=0.0), now)


class AcceptsAnyNonce(LeaseHolder):
    """A grant is counted from the newest keep-alive, whichever it echoes (a push with the wrong nonce is taken)."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        if self.schedule.sent:
            nonce, (_, seq) = next(reversed(self.schedule.sent.items()))
            grant = replace(grant, nonce=nonce, seq=seq)
        return super().on_grant(grant, now)


class AcceptsOlderGrants(LeaseHolder):
    """A deposed leader's grant is used after a newer leader's."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        self._newest_grant = (-1, -1)
        return super().on_grant(grant, now)


class ForgetsMinEpochs(LeaseHolder):
    """What was released, and said so, can be taken up again by a grant that was on its way."""

    _promised: dict[str, int]

    def on_released(self, group: str, epoch: int, now: float) -> list[Effect]:
        before = dict(self.epochs.min_epochs)
        effects = super().on_released(group, epoch, now)
        self._promised = {**getattr(self, "_promised", {}), **self.epochs.min_epochs}
        self.epochs.min_epochs = before
        return effects

    def make_keepalive(self, now: float, health: GuardHealth = UNKNOWN_HEALTH) -> tuple[KeepAlive, tuple[str, ...]]:
        message, targets = super().make_keepalive(now, health)
        return replace(message, released=tuple(getattr(self, "_promised", {}).items())), targets


# ---------------------------------------------------------------------- the gate


class ChecksClockAfterwards(FilterModel):
    """No fuse: the clock is read again after the transaction, and a late one is undone. Frozen before it and again
    right after it, the guard lets the address speak for too long."""

    def put(self, group: str, epoch: int, until: float, *, create: bool) -> Iterator[None]:
        kernel = self.kernel
        started = self.now()
        remaining = until - started - MARGIN_SECONDS
        if remaining <= 0:
            raise LeaseExpired
        yield
        if not create and not kernel.is_active(group):
            raise LeaseExpired
        kernel.put(group, epoch, remaining)
        yield
        if self.now() - started > MARGIN_SECONDS:
            kernel.delete(group)
            raise LeaseExpired


class RefreshCreates(ChecksClockAfterwards):
    """A refresh is a plain add: it creates what had expired during a freeze."""

    def extend(self, group: str, epoch: int, until: float) -> Iterator[None]:
        yield from self.hold(group, epoch, until)


class NeverExpires(FilterModel):
    """The kernel has no timer of its own: the address speaks until the guard says otherwise."""

    def put(self, group: str, epoch: int, until: float, *, create: bool) -> Iterator[None]:
        yield
        if create:
            self.kernel.put(group, epoch, 1e6)


# ---------------------------------------------------------------------- the leader


class IgnoresEarlierLeaders(Grantor):
    """A new leader does not wait for the grants of earlier ones."""

    def _earlier_expiry(self, overrun: float) -> float:
        return float("-inf")


class ReleaseCancelsEarlierGrants(Grantor):
    """A release that this leader heard also counts against what earlier leaders granted to others."""

    def _earlier_expiry(self, overrun: float) -> float:
        if any(guard.last is not None and guard.last.released for guard in self._guards.values()):
            return float("-inf")
        return super()._earlier_expiry(overrun)


class ForgetsOwnGrants(Grantor):
    """An assignment is named at once, whatever was granted before."""

    def _others_expiry(self, node: str, group: str, now: float, *, granted_only: bool = False) -> float:
        return float("-inf")


class ExpiresGrantsEarly(Grantor):
    """The leader counts a grant as over when four fifths of it have passed."""

    def _record_grant(self, group: str, node: str, boot: str, epoch: int, t_q: float) -> None:
        super()._record_grant(group, node, boot, epoch, t_q - 0.2 * self.timing.ttl)


class ExpiryFreesUnrevoked(Grantor):
    """The end of the previous holder's grant frees the group although its revocation is not committed, so that the
    next leader, to whom it reports the group held, goes on naming it."""

    def _is_released(self, node: str, group: str, assignment: GroupAssignment) -> bool:
        return True


class ForgetsOldTtl(Grantor):
    """Only the present TTL counts after a change of timings."""

    def set_timing(self, timing: Timing, ttl_max: float) -> None:
        self.timing = timing
        self.ttl_max = self.timing.ttl


# ---------------------------------------------------------------------- the stores


class SilenceBeyondUptime(Store):
    """A voter that restarted claims a silence longer than it has been up."""

    def time_since_leader(self) -> float:
        restarted = self.world.now > 1.0 and self.last_ack == self.started
        return self.time() - self.last_ack + (10.0 if restarted else 0.0)


class IgnoresOwnRounds(Store):
    """A former leader does not count the rounds that it sent itself."""

    def send_round(self) -> None:
        before = self.last_ack
        super().send_round()
        self.last_ack = before


class GrantsBeforeItsTerm(Store):
    """A leader answers before an entry of its own term is applied: its assignments may be old."""

    def leadership_proof(self) -> LeadershipProof | None:
        leader_state = self.leading
        if leader_state is None:
            return None
        return LeadershipProof(
            self.disk.term, self.applied, max(leader_state.t_q, self.time() - 0.01), leader_state.silent_since
        )


class GrantsWithoutRounds(Store):
    """A leader takes now for ``t_q``: nobody had to acknowledge it."""

    def leadership_proof(self) -> LeadershipProof | None:
        proof = super().leadership_proof()
        return None if proof is None else replace(proof, t_q=self.time())


MUTATIONS: Mapping[str, Callable[[], Components]] = {
    "counts-from-receipt": lambda: Components(keeper=CountsFromReceipt),
    "ignores-age": lambda: Components(keeper=IgnoresAge),
    "any-nonce": lambda: Components(keeper=AcceptsAnyNonce),
    "older-grants": lambda: Components(keeper=AcceptsOlderGrants),
    "forgets-floors": lambda: Components(keeper=ForgetsMinEpochs),
    "looks-afterwards": lambda: Components(gate=ChecksClockAfterwards),
    "creates-first": lambda: Components(gate=RefreshCreates),
    "mutes-never": lambda: Components(gate=NeverExpires),
    "ignores-silence": lambda: Components(granter=IgnoresEarlierLeaders),
    "release-frees-earlier": lambda: Components(granter=ReleaseCancelsEarlierGrants),
    "forgets-own-grants": lambda: Components(granter=ForgetsOwnGrants),
    "short-count": lambda: Components(granter=ExpiresGrantsEarly),
    "end-frees-unrevoked": lambda: Components(granter=ExpiryFreesUnrevoked),
    "forgets-old-ttl": lambda: Components(granter=ForgetsOldTtl),
    "silence-beyond-uptime": lambda: Components(store=SilenceBeyondUptime),
    "silent-leader": lambda: Components(store=IgnoresOwnRounds),
    "grants-before-its-term": lambda: Components(store=GrantsBeforeItsTerm),
    "grants-without-rounds": lambda: Components(store=GrantsWithoutRounds),
}
