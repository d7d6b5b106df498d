"""What the guard does with grants and plans: the one place where a lease becomes effects, or their end.

Everything runs in one thread. Order in every path: durable first, then the effect, then the word to others. Its parts
share the :class:`~hasys.guard.ledger.Ledger` and return what is to be done; only the guard does it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace

from hasys.guard import alone, duplicates, journal
from hasys.guard.alone import Alone
from hasys.guard.arbiter import Arbiter
from hasys.guard.duplicates import DuplicateCheck
from hasys.guard.entries import Address, AnyAddress, RelayEntry
from hasys.guard.fence import Fencing, here, named
from hasys.guard.fences import Fences
from hasys.guard.gate import GateFailed
from hasys.guard.gatekeeper import Gatekeeper
from hasys.guard.ledger import Ledger
from hasys.guard.loop import Timer
from hasys.guard.notes import Notes
from hasys.guard.oaths import Oaths
from hasys.guard.parts import Parts
from hasys.guard.plan import Book, Stored
from hasys.guard.probing import Probing
from hasys.guard.protocol import ADOPTED, Plan, StoreAt
from hasys.guard.tokens import Tokens
from hasys.lease import effects as lease
from hasys.lease.locks import Locks
from hasys.lease.probing import MAGIC, Echo
from hasys.lease.probing import decode as decode_probe
from hasys.lease.rights import MAJORITY
from hasys.lease.wire import DISK_NOTE, DatagramRefused, Grant, Health, Hint, decode, encode
from hasys.model import level
from hasys.model.errors import Refused
from hasys.model.networks import Trouble

LOOK_AGAIN = 10.0
"""Seconds between looks at the whole kernel state: events are hints, this is the truth."""
ASK_AGENT = 1.0
"""Seconds between pings of the agent."""


class Guard:
    """Keeps the lease, opens the gate, fences. ``agent_here`` is set by whoever serves the socket."""

    def __init__(self, parts: Parts, book: Book) -> None:
        keeper, loop = parts.keeper, parts.loop
        self.parts = parts
        fencings: list[Fencing] = []
        self.counts: Counter[str] = Counter()
        """Datagrams refused and grants ignored, by reason."""
        self.notes = Notes(parts.notes, loop, parts.watchdog, fencings, self.counts)
        self.ledger = Ledger(book, parts.store, self.notes.look)
        self.gatekeeper = Gatekeeper(parts, self.ledger)
        self.oaths = Oaths(self.ledger, keeper, parts.push)
        locks = None if parts.arbiter is None else Locks(keeper, met=book.met)
        self.alone = Alone(self.ledger, keeper, locks)
        self.fences = Fences(
            parts, self.ledger, fencings, self.notes, self.oaths, self._silence, self._fenced
        )  # fmt: skip
        self.probing = Probing(parts, self.ledger)
        self.tokens: Tokens | None = None
        if parts.tokens is not None:
            self.tokens = Tokens(self.ledger, keeper, parts.tokens, loop, self.tick)
        self.arbiter: Arbiter | None = None
        if parts.arbiter is not None and locks is not None:
            self.arbiter = Arbiter(locks, parts.arbiter, loop, self._looked_at_locks)
        self.agent_here = False
        self.agent_seen = parts.clock()
        """When the agent last showed that it works."""
        self.networks: tuple[Trouble, ...] | None = None  # as the agent last said; None: no agent has yet
        self.muted: set[str] = set()
        """Groups that began to release: silent until their next plan."""
        self._timer: Timer | None = None
        self._duplicates: DuplicateCheck | None = None
        self._last_datagram, self._note = b"", ""
        parts.watchdog.held = lambda: bool(self.book.held)
        parts.watchdog.fencing = lambda: bool(self.fences.jobs)
        parts.watchdog.lost = lambda why: self.apply(keeper.give_up_all(why))

    @property
    def book(self) -> Book:
        return self.ledger.book

    # ---- life
    def start(self) -> None:
        """Gate what must be gated, fence what has no time left, then send the first keep-alive."""
        self.ledger.keep(self.notes.start(self.book))
        self.gatekeeper.sync()
        self.oaths.start()
        if self.tokens is not None:
            self.tokens.start()
        if self.parts.prober is not None:
            self._duplicates = DuplicateCheck(
                self.ledger, self.parts.keeper, self.parts.prober, self.parts.peer_addresses
            )
            self._check_duplicates(self._duplicates)
        for stored in tuple(self.book.plans.values()):
            if not stored.permitted:
                plan = stored.plan
                self.apply(self.parts.keeper.plan(plan.group, plan.epoch, plan.version, self.now())[1])
        self.parts.watchdog.start()
        self.tick()
        self._look()
        self._ask_agent()
        self.alone.heard(self.now())
        if self.parts.keeper.policy != MAJORITY:
            self._look_alone()
        self.probing.start()
        if self.arbiter is not None:
            self.arbiter.start()

    def now(self) -> float:
        return self.parts.clock()

    def tick(self) -> None:
        """Give up what has ended, send the keep-alive that is due, and say when to come back."""
        keeper, now = self.parts.keeper, self.now()
        self.apply(keeper.expire(now))
        now = self.now()
        if keeper.asking.due(now):
            message, targets = keeper.keepalive(now, self.health())
            if self.book.level >= level.STILL_HERE:
                still = tuple((group, epoch, self.fences.has(group)) for group, epoch in self.book.lasting)
                message = replace(message, still=still, stays_up=self.fences.last_resort.forbidden)
            if keeper.seats and self.book.level >= level.FARMS:
                message = replace(message, seats=keeper.seats.told(), taken=keeper.seats.taken)
            self.parts.network.send(targets, encode(message, self.parts.key), now, everywhere=keeper.asking.asked_all)
            self.apply(keeper.renew(now))
            self.probing.look()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.parts.loop.at(keeper.next_wakeup(now), self.tick)

    def datagram(self, data: bytes, *, foreign: bool = False) -> bool:
        """One datagram from any network, ``foreign`` when another machine sent it; what is not a grant or a hint for
        this node is counted and forgotten. True for a grant that is news."""
        if data == self._last_datagram:
            return False  # the copy that came over the other network
        parts = self.parts

        def key_of(node: str) -> bytes | None:
            return parts.key if node == parts.node else None

        try:
            if data[:4] == MAGIC:
                echo = decode_probe(data, parts.cluster, key_of)
                if isinstance(echo, Echo):
                    self.probing.answered(echo)
                return False
            message = decode(data, parts.cluster, key_of)
        except DatagramRefused as e:
            self.counts[e.reason] += 1
            return False
        self._last_datagram = data
        if foreign:
            self.alone.heard(self.now())
        if isinstance(message, Grant) and self._duplicates is not None and not self._duplicates.admit_grant(self.now()):
            self.counts["own address not proved unique"] += 1
        elif isinstance(message, Grant):
            self.apply(parts.keeper.received(message, self.now()))
            parts.note_lease(parts.keeper.over_at(""))
        elif isinstance(message, Hint):
            parts.keeper.asking.hinted(message, self.now())
        self.tick()
        return isinstance(message, Grant)

    def health(self) -> Health:
        """What every keep-alive says about this guard."""
        stuck = (b for f in self.fences.jobs if f.looks > 3 for b in f.blockers)
        message = "; ".join(filter(None, (*self.ledger.troubles.values(), self.parts.watchdog.refusal, *stuck)))
        seen = self.agent_here and self.now() - self.agent_seen < self.parts.agent_grace / 2
        return Health(
            armed=not message,
            watchdog=self.parts.watchdog.name,
            lag=self.parts.loop.lag.worst,
            agent=self.networks is not None and seen,
            version=self.parts.version,
            message="; ".join(filter(None, [message, self.arbiter.trouble if self.arbiter else "", self._note])),
            networks=self.networks or (),
            disk_failed=self._note.startswith(DISK_NOTE) and self.book.level >= level.DISK_FAILED,
        )

    def networks_are(self, troubles: tuple[Trouble, ...]) -> None:
        """The agent's word; news travel at once."""
        if troubles != self.networks:
            self.networks = troubles
            self.parts.keeper.asking.at_once(self.now())
            self.tick()

    # ---- effects of the lease
    def apply(self, effects: Iterable[lease.Effect], asked: str = "") -> None:
        """Carry out what the keeper decided, in its order; revocations of one batch are one fence. ``asked``: the agent
        asks for this group, and hears of its permit by the answer."""
        revoked: list[lease.Revoke] = []
        for effect in effects:
            match effect:
                case lease.Permit(group, epoch):
                    if self._permit(effect) and group != asked:
                        self.parts.push({"event": "permitted", "group": group, "epoch": epoch})
                case lease.Extend(until):
                    self._revoke(self.gatekeeper.extend(until))
                    if until.keys() >= self.book.held:
                        self.parts.watchdog.granted()
                case lease.Revoke():
                    revoked.append(effect)
                case lease.Share():
                    self._revoke(self.gatekeeper.sharing.share(effect))
                case lease.LeaseChanged(valid):
                    self.parts.push({"event": "lease", "valid": valid})
                case lease.OathTaken(group, epoch):
                    if not self.ledger.save(self.oaths.taken(group)):
                        self._revoke([lease.Revoke(group, epoch, self.ledger.troubles["plan"])])
                case lease.TokenTaken(group, epoch):
                    if self.tokens is not None and not self.tokens.taken(effect):
                        self._revoke([lease.Revoke(group, epoch, self.ledger.troubles["plan"])])
                case lease.TokenDropped():
                    if self.tokens is not None:
                        self.tokens.dropped(effect)
                case lease.Ignored(reason):
                    self.counts[reason] += 1
        self._revoke(revoked)

    def _permit(self, permit: lease.Permit) -> bool:
        """Durably, then let its addresses speak. False when it is not permitted after all."""
        stored = self.book.plans.get(permit.group)
        if stored is None or stored.plan.epoch != permit.epoch or permit.group in self.muted:
            return False
        book = self.book if stored.permitted else self.book.with_permitted(permit.group)
        oath = book.oaths.get(permit.group)
        if oath is not None and oath.epoch < permit.epoch:
            book = self.oaths.ended(book, permit.group, f"{ADOPTED} as epoch {permit.epoch}")
        if book is self.book or self.ledger.save(book):
            addresses = [e.address for e in stored.plan.entries if isinstance(e, AnyAddress)]
            relays = any(isinstance(e, RelayEntry) for e in stored.plan.entries)
            lost = self.gatekeeper.hold(permit, addresses, relays=relays)
        else:
            lost = [lease.Revoke(permit.group, permit.epoch, self.ledger.troubles["plan"])]
        self._revoke(lost)
        return all(revoke.group != permit.group for revoke in lost)

    # ---- fencing
    def _revoke(self, revoked: list[lease.Revoke]) -> None:
        if revoked:
            self.fences.begin([(r.group, r.epoch) for r in revoked], revoked[0].reason)

    def _silence(self, groups: Iterable[str]) -> None:
        given_up = tuple(groups)
        opened = self.gatekeeper.sharing.close(given_up)
        self._revoke(self.gatekeeper.drop(given_up))
        if opened:  # other nodes of the farm may have its clients
            self.parts.keeper.asking.tell(self.now())
            self.parts.loop.at(self.now(), self.tick)

    def _fenced(self, job: Fencing) -> None:
        for stored in job.groups:
            self.apply(self.parts.keeper.released(stored.plan.group, stored.plan.epoch, self.now()))
        self.tick()

    # ---- looks at the machine, the agent, and the other node
    def nft_changed(self) -> None:
        """Somebody else changed the table, or may have."""
        self._revoke(self.gatekeeper.look())

    def links_changed(self) -> None:
        try:
            self.gatekeeper.sync()
        except Refused:
            self.counts["gate not installed"] += 1

    def _look(self) -> None:
        self.links_changed()
        self.nft_changed()
        self.parts.loop.at(self.now() + LOOK_AGAIN, self._look)

    def _ask_agent(self) -> None:
        """Without an agent nobody repairs or stops anything: keep what runs for the grace time, then give it up."""
        self.parts.push({"event": "ping"})
        self._note = self.parts.note()
        self.apply(self.gatekeeper.sharing.alone(self.now(), self.alone.serves_all))
        gone = self.now() - self.agent_seen
        if gone > self.parts.agent_grace and self.book.held:
            self.apply(self.parts.keeper.give_up_all(f"the agent has not been heard for {gone:.1f} s"))
        self.parts.loop.at(self.now() + ASK_AGENT, self._ask_agent)

    def _check_duplicates(self, check: DuplicateCheck) -> None:
        check.check(self.now())
        self.parts.loop.at(self.now() + duplicates.PERIOD, lambda: self._check_duplicates(check))

    def _look_alone(self) -> None:
        self._take_over()
        self.parts.loop.at(self.now() + alone.LOOK, self._look_alone)

    def _looked_at_locks(self, effects: list[lease.Effect]) -> None:
        self.apply(effects)
        self._take_over()
        self.tick()

    def _take_over(self) -> None:
        """What this node may run in the other's place, if it could serve: agent, gate and network are well."""
        able = self.agent_here and self.parts.gate is not None
        able = able and not alone.cut_off(self.book.gate, self.networks or ())
        for group, epoch, why in self.alone.look(self.now(), able=able):
            with suppress(Refused):  # asked again at the next look
                self.swear(group, epoch, why, by_policy=True)

    # ---- the agent's side
    def plan(self, plan: Plan) -> str:
        """Store and gate a plan; ``permitted`` or ``pending``. Raises ``Stale``, ``Refused``."""
        group = plan.group
        if self.fences.has(group):
            raise Refused(f"group {group} is being fenced here: wait for its end")
        if self.parts.gate is None and any(isinstance(e, AnyAddress) for e in plan.entries):
            raise Refused(f"addresses cannot be gated here: {self.parts.gateless}")
        if self.parts.watchdog.refusal:
            raise Refused(self.parts.watchdog.refusal)
        known = self.book.plans.get(group)
        if known is None or known.plan != plan or known.leftovers:
            self._replace_plan(plan, known)
        self.muted.discard(group)
        state, effects = self.parts.keeper.plan(group, plan.epoch, plan.version, self.now())
        gained = known is not None and _addresses(plan) - _addresses(known.plan)
        if gained and state == "permitted" and not any(isinstance(effect, lease.Permit) for effect in effects):
            # This version was permitted before, and the keeper permits each version only once.
            effects.append(lease.Permit(group, plan.epoch, plan.version, self.parts.keeper.holdings()[group].until))
        self.apply(effects, asked=group)
        return self.permitted(group, plan.epoch) if state == "permitted" else state

    def _replace_plan(self, plan: Plan, known: Stored | None) -> None:
        before = self.book
        dropped = [e for e in known.entries if e not in plan.entries] if known else []
        left = here(self.parts.machine, dropped)
        book = before.with_plan(plan, [e for e in dropped if e not in left])
        if self.parts.keeper.carries_on(plan.group):
            book = book.with_permitted(plan.group)
        self.ledger.remember(book)
        try:
            self.gatekeeper.sync()
            silent = {e.address for e in dropped if isinstance(e, AnyAddress)} - _addresses(plan)
            self.gatekeeper.mute(plan.group, silent)
        except (Refused, GateFailed) as e:
            self.ledger.save(before)
            raise Refused(str(e)) from None

    def set_gate(self, addresses: frozenset[Address]) -> None:
        """The full set of addresses that must be gated beside those of plans. Raises ``Refused``."""
        if addresses != self.book.gate:
            self.ledger.remember(replace(self.book, gate=addresses))
        self.gatekeeper.sync()
        self.parts.keep_gated(addresses)

    def set_stores(self, stores: Collection[StoreAt], understood: int) -> None:
        """The members changed, or their level: keep-alives go to these from now on. The members are not kept: the agent
        says them to each guard anew, and until then node.yaml's serve. Whoever is asked, only a store that knows this
        node's key can answer. The level is: a guard that starts anew must be able to say what it has."""
        if understood != self.book.level:
            self.ledger.keep(replace(self.book, level=understood))
        self.parts.network.set_stores(stores)
        self.parts.keeper.asking.stores = tuple(store.name for store in stores)

    def swear(self, group: str, epoch: int, cause: str, *, by_policy: bool = False) -> int:
        """Hold a group without a majority; returns the epoch. ``by_policy``: no operator asked. Raises ``Refused``,
        ``Stale``; nothing has changed then."""
        if self.fences.has(group):
            raise Refused(f"group {group} is being fenced here: wait for its end")
        if here := self.gatekeeper.sharing.swear(group, self.now()):
            return here
        epoch = self.oaths.swear(group, epoch, cause, self.now(), by_policy=by_policy)
        self.tick()
        return epoch

    def forswear(self, group: str, cause: str) -> None:
        """Hold it by an oath no longer. Raises ``Refused``."""
        effects = self.oaths.forswear(group, cause, agent_here=self.agent_here)
        self.alone.let_go.add(group)
        self.apply(effects)

    def told(self, kind: type[journal.Report], serial: int) -> None:
        """The store knows these reports. Raises ``Refused``."""
        left = journal.without(self.book.reports, kind, serial)
        if left != self.book.reports:
            self.ledger.remember(self.book.with_reports(left))

    def permitted(self, group: str, epoch: int) -> str:
        """``permitted`` or ``pending``, asked right before an effect. Raises ``Stale``."""
        if self.fences.has(group) or group in self.muted:
            return "pending"
        return self.parts.keeper.permitted(group, epoch, self.now())

    def serving(self, group: str, epoch: int, *, ready: bool) -> None:
        """Whether the application of a farm's seat works. Raises ``Stale``, ``Refused``."""
        ready = ready and not self.fences.has(group) and group not in self.muted
        self.apply(self.gatekeeper.sharing.serving(group, epoch, ready=ready))
        self.tick()

    def release(self, group: str, epoch: int) -> list[str]:
        """Confirm that nothing is left, durably; returns what is, by name. Raises ``Refused``."""
        if self.fences.has(group):
            return [f"group {group} is being fenced: {', '.join(self.fences.blockers(group))}"]
        known = self.book.plans.get(group)
        if known is not None and known.plan.epoch <= epoch:
            self.muted.add(group)
            self._silence([group])
            left = [named(e) for e in here(self.parts.machine, known.entries)]
            if left:
                return left
        self.ledger.remember(self.oaths.given_up(self.book, group, epoch, "it was stopped in order"))
        self.muted.discard(group)
        self.apply(self.parts.keeper.released(group, epoch, self.now()))
        self.tick()
        return []


def _addresses(plan: Plan) -> set[str]:
    return {entry.address for entry in plan.entries if isinstance(entry, AnyAddress)}
