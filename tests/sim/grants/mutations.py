"""Mutations that each break one rule of the lease protocol.

The checker proves nothing unless it detects all of them.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from hasys.lease.assignments import GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect
from hasys.lease.wire import UNKNOWN_HEALTH, Grant, GuardHealth, KeepAlive
from hasys.model.timing import Timing
from hasys.store.interfaces import LeadershipProof
from tests.sim.grants.consensus import Store
from tests.sim.grants.kernel import MARGIN_SECONDS, FilterModel, LeaseExpired
from tests.sim.grants.simulation import Components

# ---------------------------------------------------------------------- Guard


class CountsFromReceipt(LeaseHolder):
    """Counts the lease from the arrival of the grant instead of from before the keep-alive was sent."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        sent = self.schedule.sent
        if grant.nonce in sent:
            sent[grant.nonce] = (now, sent[grant.nonce][1])
        return super().on_grant(grant, now)


class IgnoresAge(LeaseHolder):
    """Does not subtract the age of ``t_q`` from the lease."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        return super().on_grant(replace(grant, age=0.0), now)


class AcceptsAnyNonce(LeaseHolder):
    """Counts a grant from the newest keep-alive, whichever nonce it echoes, and so accepts a push with the wrong
    nonce.
    """

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        if self.schedule.sent:
            nonce, (_, seq) = next(reversed(self.schedule.sent.items()))
            grant = replace(grant, nonce=nonce, seq=seq)
        return super().on_grant(grant, now)


class AcceptsOlderGrants(LeaseHolder):
    """Uses a deposed leader's grant after one from a newer leader."""

    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        self._newest_grant = (-1, -1)
        return super().on_grant(grant, now)


class ForgetsReleasedEpochs(LeaseHolder):
    """Lets a grant that was in flight reactivate a group that the guard has released and reported as released."""

    _promised: dict[str, int]

    def on_released(self, group: str, epoch: int, now: float) -> list[Effect]:
        before = dict(self.epochs.released_epochs)
        effects = super().on_released(group, epoch, now)
        self._promised = {**getattr(self, "_promised", {}), **self.epochs.released_epochs}
        self.epochs.released_epochs = before
        return effects

    def make_keepalive(self, now: float, health: GuardHealth = UNKNOWN_HEALTH) -> tuple[KeepAlive, tuple[str, ...]]:
        message, targets = super().make_keepalive(now, health)
        return replace(message, released=tuple(getattr(self, "_promised", {}).items())), targets


# ---------------------------------------------------------------------- Address filter


class ChecksClockAfterwards(FilterModel):
    """Uses no fuse, but reads the clock again after the transaction and undoes a late one.

    A guard that is frozen both before and right after the transaction keeps the address active for too long.
    """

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
    """Refreshes with a plain add, which recreates an element that expired during a freeze."""

    def extend(self, group: str, epoch: int, until: float) -> Iterator[None]:
        yield from self.hold(group, epoch, until)


class NeverExpires(FilterModel):
    """Sets no kernel timeout, so the address stays active until the guard blocks it."""

    def put(self, group: str, epoch: int, until: float, *, create: bool) -> Iterator[None]:
        yield
        if create:
            self.kernel.put(group, epoch, 1e6)


# ---------------------------------------------------------------------- Leader


class IgnoresEarlierLeaders(Grantor):
    """Does not wait for the grants of earlier leaders to expire."""

    def _earlier_expiry(self, overrun: float) -> float:
        return float("-inf")


class ReleaseCancelsEarlierGrants(Grantor):
    """Lets a release that this leader received also cancel the grants that earlier leaders gave to other nodes."""

    def _earlier_expiry(self, overrun: float) -> float:
        if any(guard.last is not None and guard.last.released for guard in self._guards.values()):
            return float("-inf")
        return super()._earlier_expiry(overrun)


class ForgetsOwnGrants(Grantor):
    """Grants a new assignment immediately, regardless of earlier grants."""

    def grant_expiry_on_other_nodes(self, node: str, group: str, now: float, *, granted_only: bool = False) -> float:
        return float("-inf")


class ExpiresGrantsEarly(Grantor):
    """Treats a grant as expired after four fifths of its lifetime."""

    def _record_grant(self, group: str, node: str, boot: str, epoch: int, t_q: float) -> None:
        super()._record_grant(group, node, boot, epoch, t_q - 0.2 * self.timing.ttl)


class ExpiryFreesUnrevoked(Grantor):
    """Frees a group when the previous holder's grant expires, even though no revocation is committed.

    That holder reports the group as held to the next leader, which then keeps granting it.
    """

    def is_released_or_fenced(self, node: str, group: str, assignment: GroupAssignment) -> bool:
        return True


class ForgetsOldTtl(Grantor):
    """Considers only the current TTL after a timing change."""

    def set_timing(self, timing: Timing, ttl_max: float) -> None:
        self.timing = timing
        self.ttl_max = self.timing.ttl


# ---------------------------------------------------------------------- Stores


class SilenceBeyondUptime(Store):
    """A restarted voter that claims to have had no leader contact for longer than it has been up."""

    def time_since_leader(self) -> float:
        restarted = self.world.now > 1.0 and self.last_ack == self.started
        return self.time() - self.last_ack + (10.0 if restarted else 0.0)


class IgnoresOwnRounds(Store):
    """A former leader that does not count the rounds that it sent itself as leader contact."""

    def send_round(self) -> None:
        before = self.last_ack
        super().send_round()
        self.last_ack = before


class GrantsBeforeItsTerm(Store):
    """A leader that answers before an entry of its own term is applied, so its assignments may be stale."""

    def leadership_proof(self) -> LeadershipProof | None:
        leader_state = self.leading
        if leader_state is None:
            return None
        return LeadershipProof(
            self.disk.term, self.applied, max(leader_state.t_q, self.time() - 0.01), leader_state.silent_since
        )


class GrantsWithoutRounds(Store):
    """A leader that uses the current time as ``t_q``, without any acknowledgment."""

    def leadership_proof(self) -> LeadershipProof | None:
        proof = super().leadership_proof()
        return None if proof is None else replace(proof, t_q=self.time())


MUTATIONS: Mapping[str, Callable[[], Components]] = {
    "counts-from-receipt": lambda: Components(holder=CountsFromReceipt),
    "ignores-age": lambda: Components(holder=IgnoresAge),
    "any-nonce": lambda: Components(holder=AcceptsAnyNonce),
    "older-grants": lambda: Components(holder=AcceptsOlderGrants),
    "forgets-released-epochs": lambda: Components(holder=ForgetsReleasedEpochs),
    "looks-afterwards": lambda: Components(address_filter=ChecksClockAfterwards),
    "creates-first": lambda: Components(address_filter=RefreshCreates),
    "mutes-never": lambda: Components(address_filter=NeverExpires),
    "ignores-silence": lambda: Components(grantor=IgnoresEarlierLeaders),
    "release-frees-earlier": lambda: Components(grantor=ReleaseCancelsEarlierGrants),
    "forgets-own-grants": lambda: Components(grantor=ForgetsOwnGrants),
    "short-count": lambda: Components(grantor=ExpiresGrantsEarly),
    "end-frees-unrevoked": lambda: Components(grantor=ExpiryFreesUnrevoked),
    "forgets-old-ttl": lambda: Components(grantor=ForgetsOldTtl),
    "silence-beyond-uptime": lambda: Components(store=SilenceBeyondUptime),
    "silent-leader": lambda: Components(store=IgnoresOwnRounds),
    "grants-before-its-term": lambda: Components(store=GrantsBeforeItsTerm),
    "grants-without-rounds": lambda: Components(store=GrantsWithoutRounds),
}
