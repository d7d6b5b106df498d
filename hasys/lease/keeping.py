"""The guard's side of grants: what this node may act for now, and what must be given up. Pure; time is passed in.

The guard's shell calls :meth:`Keeper.expire` at each wake-up (:meth:`Keeper.next_wakeup`), :meth:`Keeper.keepalive`
when one is due, :meth:`Keeper.received` for each verified grant, and carries out the effects in the order given. Every
method that can extend anything first gives up what ended meanwhile, so that a process which overslept never acts on
what it believed before it slept. Source of the counting: Gray and Cheriton, "Leases" (SOSP 1989).

A group is held by one :class:`~hasys.lease.rights.Right`; the table there says what extends and ends it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

from hasys.lease.asking import Asking
from hasys.lease.ballots import Ballots
from hasys.lease.effects import Effect, Extend, Ignored, OathTaken, Permit, Revoke
from hasys.lease.held import Epochs, Held, KeeperState, Lease, Oath, Planned, Tokens, found
from hasys.lease.rights import LIFE, MAJORITY, TABLE, By, End, Probe, Right, told
from hasys.lease.seats import Seats
from hasys.lease.wire import UNKNOWN_HEALTH, Grant, Health, KeepAlive
from hasys.model.errors import Refused
from hasys.model.timing import Timing, over, show

ALONE_AFTER = 10
"""TTLs without any leader after which a node starts again what it has the token of: after a cold start, or when it
slept. Long enough that a peer which can be heard is heard first: the operator may have moved the group meanwhile."""
_NEVER = float("inf")
_CARRIED_ON = -1
"""The permitted version of what runs by an earlier epoch or an oath, and goes on until the new plan is there."""
_OVERSLEPT = 0.005
"""Seconds of lateness at a wake-up that are worth a word in the reason."""


class Keeper:
    """Keeps one node's lease. ``boot`` is new for each start of the guard; ``nonce`` gives 64 unguessable bits.

    ``restored`` is what was kept under /run; ``remaining`` says, per group, until when the kernel still carries its
    lease (own clock). A restored plan without remaining time is given up at the first :meth:`expire`. Of two nodes:
    ``tokens`` is what an earlier guard kept, by group its epoch, ``taken`` what it had taken over.
    """

    def __init__(
        self,
        cluster: str,
        node: str,
        stores: Sequence[str],
        timing: Timing,
        boot: str,
        nonce: Callable[[], int],
        restored: KeeperState | None = None,
        remaining: Mapping[str, float] | None = None,
        *,
        policy: str = MAJORITY,
        tokens: Mapping[str, int] | None = None,
        taken: Collection[str] = (),
    ) -> None:
        self.cluster, self.node, self.boot, self.policy = cluster, node, boot, policy
        self.asking = Asking(stores, timing.keepalive, nonce)
        self.rules = TABLE[policy]
        self.budget = timing.fence_budget
        self.ttl = self._seed_ttl = self._renewal = timing.ttl  # the last: an oath goes on so long; leaders count it
        self.ballots = Ballots(node, LIFE * timing.ttl)
        """Policy arbiter: this node's claims on the disk."""
        self.alone_after = (LIFE if self.by(Right.TOKEN, By.LOCK) else ALONE_AFTER) * timing.ttl
        """Seconds without a leader after which what this node had last may start again."""
        self._awake: float | None = None  # own clock: began to run, or overslept last
        self._newest = (-1, -1)
        self._confirmed: tuple[int, int] | None = None
        self.answered_at = -_NEVER
        """When a leader answered last (own clock)."""
        self.named: frozenset[str] = frozenset()  # by the newest grant
        self._lease = Lease()
        self.earlier_lease = -_NEVER
        """Until when the guard before this one had a lease (own clock)."""
        self._ended: dict[str, float] = {}
        """Group that was given up -> when its own right ended at the latest."""
        self._tokens = Tokens(tokens or {})
        restored = restored or KeeperState({}, {})
        self.epochs = Epochs(node, restored.floors, restored.plans)
        self._held = found(restored, remaining or {}, self._tokens.kept, taken)
        self.seats = Seats()
        self.unprobed: frozenset[str] = frozenset()  # Another machine may hold their addresses.
        self.contested: frozenset[str] = frozenset()  # may run on a clone of this node: only an operator starts them

    # ------------------------------------------------------------------ time
    def next_wakeup(self, now: float) -> float:
        """When to call :meth:`expire` and then, if due, :meth:`keepalive`."""
        ends = (h.until - self.budget for h in self._held.values())
        return max(now, min(self.asking.next, self._lease.ends, min(ends, default=_NEVER)))

    def expire(self, now: float) -> list[Effect]:
        """Give up what ends within the fence budget. The lease of an address ends in the kernel by itself."""
        if self._awake is None:
            self._awake = now
        effects: list[Effect] = []
        for group, h in list(self._held.items()):
            late = now - (h.until - self.budget)
            if late < 0:
                continue
            self._awake = now
            if self.rules[h.right].ended is End.ASLEEP:
                del self._held[group]
            else:
                slept = f", overslept by {show(late)}" if _OVERSLEPT < late < _NEVER else ""
                effects.append(self._give_up(group, f"lease ended{slept}"))
        return effects + self._lease.look(now)

    def ignored_leader(self, now: float) -> None:
        """Restart the wait of :meth:`alone`, because a leader answered although its grant was not accepted."""
        self._awake = now

    def alone(self, now: float) -> bool:
        """No leader was heard for so long, awake, that what this node had last may start again."""
        since = max(now if self._awake is None else self._awake, self.answered_at)
        return now - since >= self.alone_after

    # ------------------------------------------------------------------ keep-alives
    def keepalive(self, now: float, health: Health = UNKNOWN_HEALTH) -> tuple[KeepAlive, tuple[str, ...]]:
        """The next keep-alive and its stores. Read ``now`` before it is sent; call :meth:`expire` first."""
        seq, nonce, stores = self.asking.ask(now)
        message = KeepAlive(
            self.cluster, self.node, self.boot, seq, nonce, self._confirmed,
            None if self._confirmed is None else max(0.0, now - self.answered_at),
            tuple((g, h.epoch) for g, h in self._held.items() if h.until > now and h.oath is None),
            self.epochs.told(), health,
            tuple((g, h.epoch, h.oath.free) for g, h in self._held.items() if h.oath is not None),
        )  # fmt: skip
        if self.policy != MAJORITY:
            held = {group: h.epoch for group, h in self._held.items()}
            bound = {**dict.fromkeys(self.ballots.claims, 0), **self._tokens.kept, **held, **self.epochs.fencing}
            message = replace(message, bound=tuple(bound.items()), policy=told(self.policy))
        return message, stores

    def renew(self, now: float) -> list[Effect]:
        """Right after a keep-alive left that says what is held, with the time that was read before it: what renews
        itself goes on for another TTL. A node that overslept does not come here: :meth:`expire` has ended it."""
        effects: list[Effect] = []
        held = {group: h for group, h in self._held.items() if self.by(h.right, By.ITSELF)}
        extended = self.extend({g: now + self._renewal for g, h in held.items() if h.oath is not None and h.oath.free})
        for group in self.oaths():
            effects += self._permit(group, now)
        effects += extended
        extended = self.extend({group: now + self.ttl for group, h in held.items() if h.right is Right.TOKEN})
        if self.alone(now):
            for group in self._tokens.kept:
                effects += self._resume(group, now)
        return effects + extended

    def extend(self, until: Mapping[str, float]) -> list[Effect]:
        """Never shorter than they are; what is not permitted yet has nothing in the kernel to be extended."""
        for group, end in until.items():
            self._held[group] = replace(self._held[group], until=max(end, self._held[group].until))
        extended = {group: self._held[group].until for group in until if self._held[group].permitted is not None}
        return [Extend(extended)] if extended else []

    # ------------------------------------------------------------------ grants
    def received(self, grant: Grant, now: float) -> list[Effect]:
        """Take a verified grant. Gives up first what ended meanwhile, then what the grant no longer names."""
        effects = self.expire(now)
        sent = self.asking.sent.get(grant.nonce)
        if grant.node != self.node or grant.cluster != self.cluster:
            return [*effects, Ignored("not mine")]
        if sent is None or sent[1] != grant.seq:
            return [*effects, Ignored("unknown nonce")]
        if (grant.term, grant.version) < self._newest:
            return [*effects, Ignored("older")]
        self._answered(grant, now)
        closing, opening = self.seats.granted(grant)
        if closing:
            effects = [*closing, *effects]
            self.asking.tell(now)
        until = sent[0] - grant.age + grant.ttl
        effects += self._go_on(grant)
        effects += self._drop_unnamed(grant)
        if until - self.budget > now:
            self._lease.until, self._lease.epoch = max(self._lease.until, until), grant.epoch
            effects += self._lease.look(now)
            effects += self._take(grant, until, now)
        effects += opening
        return effects if grant.probe else effects + self._drop_tokens(grant)

    def _answered(self, grant: Grant, now: float) -> None:
        self._newest = (grant.term, grant.version)
        self._confirmed, self.answered_at = (grant.term, grant.seq), now
        self.named = frozenset(group for group, *_ in grant.groups)
        self.asking.answered(grant, now)
        if grant.fence_budget > 0:
            self.budget = grant.fence_budget
        self.ttl, self._renewal = max(self.ttl, grant.ttl), min(self._seed_ttl, grant.ttl)

    def _go_on(self, grant: Grant) -> list[Effect]:
        """A leader answered: nothing renews itself beside it. Under an epoch that it gives goes on what is held here by
        an oath, and what it keeps, for nobody had that in between."""
        effects: list[Effect] = []
        named = {group: epoch for group, epoch, _ in grant.groups}
        for group, h in list(self._held.items()):
            if h.oath is not None and h.oath.free and self.by(h.right, By.ITSELF):
                self._held[group] = replace(h, oath=replace(h.oath, free=False))
                effects.append(OathTaken(group, h.epoch))
                # A follower that heard of the override would wait for this node for ever as the next leader. It may
                # learn of the end once the last self-renewal has expired.
                self.asking.everywhere_at = h.until
            if named.get(group, -1) > h.epoch and (h.oath is not None or (group, h.epoch) in grant.kept):
                running = _CARRIED_ON if h.permitted is not None else None
                self._held[group] = Held(named[group], h.version, h.until, running)
        return effects

    def _drop_unnamed(self, grant: Grant) -> list[Effect]:
        """What the newest grant neither names, withholds nor keeps is not ours any more. One that keeps an oath and
        withholds the epoch that replaces it may arrive behind the one that names that epoch: both were made from the
        same version."""
        own = {(group, epoch) for group, epoch, _ in grant.groups} | {*grant.withheld, *grant.kept}
        return [
            self._give_up(group, f"revoked by {grant.leader} in term {grant.term}")
            for group, h in list(self._held.items())
            if (group, h.epoch) not in own and not (grant.probe and self.rules[h.right].probe is Probe.NOTHING)
        ]

    def _take(self, grant: Grant, until: float, now: float) -> list[Effect]:
        effects: list[Effect] = []
        extended: dict[str, float] = {}
        for group, epoch, version in grant.groups:
            if epoch <= self.epochs.closed(group):
                continue
            h = self._held.get(group)
            if h is None or h.epoch != epoch:
                self.asking.at_once(now)  # a holder that reports is asked to stop in order, another one is revoked
                h = Held(epoch, version, h.until if h else until, h.permitted if h else None)
            if h.permitted is not None:
                extended[group] = until
            self._held[group] = replace(h, version=version, until=max(until, h.until))
            effects += self._permit(group, now)
        for group, epoch in grant.kept:
            h = self._held.get(group)
            if h is not None and h.epoch == epoch and self.by(h.right, By.GRANTS):
                extended[group] = until
        return effects + self.extend(extended)

    def _drop_tokens(self, grant: Grant) -> list[Effect]:
        """Tokens of groups that this leader neither names nor withholds; what may still run is fenced first."""
        own = {group for group, *_ in grant.groups} | {group for group, _ in (*grant.withheld, *grant.kept)}
        effects: list[Effect] = []
        for group, epoch in self._tokens.kept.items():
            going = group in self._held or group in self.epochs.fencing or self._tokens.dropping.get(group) == epoch
            if group in own or going:
                continue
            plan = self.epochs.plans.get(group)
            if plan is not None:
                self.epochs.give_up(group, plan.epoch)
                effects.append(Revoke(group, plan.epoch, f"revoked by {grant.leader} in term {grant.term}"))
            else:
                effects.append(self._tokens.drop(group))
        return effects

    def _permit(self, group: str, now: float) -> list[Effect]:
        """If its plan is there. An oath permits whatever version the agent planned: there is no leader to name one."""
        h, plan = self._held[group], self.epochs.plans.get(group)
        if plan is None or plan.epoch != h.epoch or group in self.epochs.fencing or h.permitted == plan.version:
            return []
        if group in self.contested and h.permitted is None and h.oath is None:
            return []
        if not (plan.version == h.version if h.oath is None else now >= h.oath.start):
            return []
        tokens = Right.TOKEN in self.rules and h.right is not Right.OATH
        right = Right.TOKEN if tokens and h.right is Right.GRANT else h.right
        self._held[group] = replace(h, version=plan.version, permitted=plan.version, right=right)
        taken = self._tokens.take(group, h.epoch) if tokens else []
        return [*taken, Permit(group, h.epoch, plan.version, h.until)]

    def _give_up(self, group: str, reason: str) -> Revoke:
        h = self._held.pop(group)
        self._ended[group] = h.until
        self.seats.ended(group)
        self.epochs.give_up(group, h.epoch)
        return Revoke(group, h.epoch, reason)

    # ------------------------------------------------------------------ the agent's side
    def plan(self, group: str, epoch: int, version: int, now: float) -> tuple[str, list[Effect]]:
        """Note a plan that is already durable; ``permitted`` or ``pending``, and effects to carry out.

        Raises :class:`Stale`, and then there are no effects.
        """
        self.epochs.check(group, epoch)
        effects = self.expire(now)
        self.epochs.plans[group] = Planned(epoch, version)
        if group in self._held:
            effects += self._permit(group, now)
        return self._state_of(group, epoch, now), effects

    def permitted(self, group: str, epoch: int, now: float) -> str:
        """``permitted`` or ``pending``, asked right before an effect. Raises :class:`Stale`."""
        self.epochs.check(group, epoch)
        return self._state_of(group, epoch, now)

    def _state_of(self, group: str, epoch: int, now: float) -> str:
        h, plan = self._held.get(group), self.epochs.plans.get(group)
        if h is None or plan is None or h.epoch != epoch or now >= h.until - self.budget:
            return "pending"
        return "permitted" if plan.epoch == epoch and h.permitted == plan.version else "pending"

    def give_up(self, group: str, reason: str) -> list[Effect]:
        """Revoke one group: its gate failed, or its end was missed."""
        return [self._give_up(group, reason)] if group in self._held else []

    def give_up_all(self, reason: str) -> list[Effect]:
        """Revoke everything held: the agent stayed away, the gate is broken."""
        return [self._give_up(group, reason) for group in list(self._held)]

    def released(self, group: str, epoch: int, now: float) -> list[Effect]:
        """Nothing of the group acts here any more, and that is durable: never again at this epoch or a lower one.

        Told to every store at once. Returns the effects for a newer epoch that waited for this.
        """
        self.epochs.released(group, epoch)
        if group not in self.epochs.fencing:
            self._ended.pop(group, None)
        if group in self._held and self._held[group].epoch <= epoch:
            del self._held[group]
        self.asking.tell_all(now)
        return self._permit(group, now) if group in self._held else []

    # ------------------------------------------------------------------ without a majority
    def swear(self, group: str, epoch: int, now: float) -> Oath:
        """Hold a group by an operator's oath, at an epoch of this node's own. The caller makes the oath durable.

        Never while a leader answers. Nothing is permitted before every grant of earlier leaders has ended, so that a
        node that serves without a majority has given up by then. Raises ``Refused`` and :class:`Stale`.
        """
        return self._swear(group, Oath(epoch, now + over(self.ttl)), Right.OATH, now + self.ttl, now)

    def take(self, group: str, epoch: int, now: float) -> Oath:
        """The same by the policy of two nodes: no operator asked. Raises as :meth:`swear` does."""
        if not self.by(Right.TAKEOVER, By.LOCK):
            return self._swear(group, Oath(epoch, now + over(self.ttl)), Right.TAKEOVER, now + self.ttl, now)
        until = self.ballots.until(group)
        if until - self.budget <= now:
            raise Refused(f"group {group}: its lock on the arbiter's disk is not here")
        return self._swear(group, Oath(epoch, now), Right.TAKEOVER, until, now)  # the lock has waited for everything

    def _swear(self, group: str, oath: Oath, right: Right, until: float, now: float) -> Oath:
        if self._lease.until > now or now - self.answered_at < self.ttl:
            why = f"{self.asking.leader} granted a moment ago; give the command without force"
            raise Refused(f"there is a majority: {why}")
        if group in self._held or group in self.epochs.fencing:
            raise Refused(f"group {group} is held here already, or being given up: look at 'hasys status'")
        self.epochs.check(group, oath.epoch)
        self._held[group] = Held(oath.epoch, _CARRIED_ON, until, None, right, oath)
        self.asking.tell_all(now)
        return oath

    def unswear(self, group: str) -> None:
        """The oath of a moment ago could not be made durable: nothing was said or done by it."""
        del self._held[group]

    def _resume(self, group: str, now: float) -> list[Effect]:
        """Start again what this node has the token of."""
        plan = self.epochs.plans.get(group)
        until = self.ballots.until(group) if self.by(Right.TOKEN, By.LOCK) else now + self.ttl
        if self.busy(group) or plan is None or plan.epoch < self._tokens.kept[group] or until - self.budget <= now:
            return []
        if group in self.contested or group in self.unprobed:
            return []
        self._held[group] = Held(plan.epoch, plan.version, until)
        return self._permit(group, now)

    def token_gone(self, group: str, epoch: int, now: float) -> None:
        """The token of this epoch is off the disk for good. Told to every store at once."""
        if self._tokens.gone(group, epoch):
            self.asking.tell_all(now)
            h = self._held.get(group)
            if h is not None and h.right is Right.TOKEN:  # a leader named it again meanwhile
                self._held[group] = replace(h, right=Right.GRANT)
        if group not in self._tokens.kept:
            self.ballots.drop(group)

    # ------------------------------------------------------------------ what others may know
    def by(self, right: Right, by: By) -> bool:
        """Whether this extends such a right here."""
        return right in self.rules and by in self.rules[right].extended

    def busy(self, group: str) -> bool:
        """The group is held here, or on its way in or out."""
        return any(group in part for part in (self._held, self.epochs.fencing, self._tokens.dropping))

    def tokens(self) -> Mapping[str, int]:
        """What must be on the disk."""
        return dict(self._tokens.kept)

    def waiting_tokens(self) -> list[str]:
        """Return the groups whose token is here and that are neither running nor being given up."""
        running = {group for group, h in self._held.items() if h.permitted is not None}
        return sorted(self._tokens.kept.keys() - running - self.epochs.fencing.keys() - self._tokens.dropping.keys())

    def oaths(self) -> Mapping[str, Oath]:
        """Groups that are held at an epoch of this node's own."""
        return {group: h.oath for group, h in self._held.items() if h.oath is not None}

    def holdings(self) -> Mapping[str, Held]:
        """What this node may act for now, or will."""
        return dict(self._held)

    def carries_on(self, group: str) -> bool:
        """What runs was permitted at an earlier epoch of this node, or under an oath, until the new plan is there."""
        h = self._held.get(group)
        return h is not None and h.permitted == _CARRIED_ON

    def over_at(self, group: str) -> float:
        """When every right to run a group that is given up here has ended; others count from then (own clock)."""
        return max(self._lease.until, self.earlier_lease, self._ended.get(group, -_NEVER))

    def lease(self, now: float) -> tuple[bool, float, int]:
        """(valid, seconds remaining, epoch) of the node's lease."""
        return self._lease.until > now, max(0.0, self._lease.until - now), self._lease.epoch
