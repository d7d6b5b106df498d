"""The loop that applies decisions while this member leads. Level-based: a lost write or wake-up costs one more look.

It never acts without the engine's authority, and what it writes is conditional on what it read. A member that
overslept does not call others silent: its own ears were closed too.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from hasys.config import TAKING_OVER, NodeConfig
from hasys.model import events, level
from hasys.model.errors import HasysError
from hasys.model.view import View
from hasys.placement.decide import steps
from hasys.placement.decision import Change, Decision, Event
from hasys.placement.draft import Draft
from hasys.placement.durations import why_free
from hasys.store import seed
from hasys.store.leases import LeaseServer
from hasys.store.machine import Changed, Machine
from hasys.store.picture import NOTHING, Picture, Reign, Told
from hasys.store.port import Authority, Engine
from hasys.store.seats import Seats
from hasys.store.writing import command_of, recording
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

log = logging.getLogger("hasys.controllers")

PROPOSAL = 3.0
"""Seconds that one write may take before it is decided anew."""
TOGETHER = 200
"""Most changes of one decision that are written at once: applying them takes a tenth of a second."""
PAUSE = 0.2
"""Seconds before the next look after writes that the engine did not take."""
IDLE = 5.0
"""Longest time between two looks: the full truth is read again however few wake-ups came."""
SPACING = 0.005
"""Shortest time between two looks that news ask for."""
CALM, CALMER = 0.03, 0.3
"""The same when the news are of resources alone, which clients and agents write in bursts: nobody's outage waits. 20
times as long as the last look took, within these bounds: a leader with many groups has more to do than to look."""
LONG, BREAK = 0.05, 0.005
"""Once a decision has taken so long, each of its steps is followed by a break: gRPC takes one new call in each turn of
the event loop, so others need many turns, not long ones."""
FOLLOWING = 0.5
"""The same on a member that does not lead: what it has read it needs only when it leads, and then it reads the rest."""
OVERSLEPT = 0.1
"""Seconds of lateness after which what was heard last says nothing about silence."""


@dataclass(frozen=True, slots=True)
class _Wake:
    """When to look again, and whether something changed the picture that is to be looked at now."""

    at: float
    wrote: bool = False
    calm: float = 0.0
    """Seconds without another look for news that are not urgent, if more than :data:`CALM`."""


class Controllers:
    """Runs in the store's event loop. ``wake`` may be called by anybody who knows of news."""

    def __init__(
        self,
        config: NodeConfig,
        machine: Machine,
        engine: Engine,
        leases: LeaseServer,
        told: Told = lambda node: NOTHING,
    ) -> None:
        self._config = config
        self._machine = machine
        self._engine = engine
        self._leases = leases
        self._picture = Picture(config.name, machine, engine, leases, told)
        self._seats = Seats(machine)
        self._news = asyncio.Event()
        self._urgent = asyncio.Event()
        """Set with ``_news`` when a group may have to move or an operation to begin."""
        self._sharing: frozenset[str] = frozenset()
        """Farms whose clients this leader is sharing anew by a write that is under way."""
        self._reign: Reign | None = None
        self._followed = False
        """This process has seen another leader, or an earlier leadership of its own: the cluster is not cold."""
        self._deaf_until = 0.0
        machine.subscribe(self._changed)
        engine.on_change(self.wake)

    # ------------------------------------------------------------ wake-ups
    def wake(self) -> None:
        """Look again now."""
        self._urgent.set()
        self._news.set()

    def _changed(self, index: int, changes: Sequence[Changed]) -> None:
        if changes and all(
            change.ref.kind == "Event" or (change.ref.kind == "Group" and change.ref.name in self._sharing)
            for change in changes
        ):
            return
        of_resources = any(change.ref.group for change in changes)  # their group changes with them
        calm = ("Event", "Group") if of_resources else ("Event",)
        if not changes or any(change.ref.kind not in calm and not change.ref.group for change in changes):
            self.wake()
        elif of_resources:
            self._news.set()

    async def run(self) -> None:
        """Look, write, wait; until cancelled. An unexpected error ends it, and with it the process."""
        loop = asyncio.get_running_loop()
        while True:
            self._news.clear()
            self._urgent.clear()
            now = loop.time()
            wake = await self._look()
            if wake.wrote:
                continue
            late = await self._wait(wake.at)
            await self._gather(now + SPACING, min(now + max(wake.calm, CALM), wake.at))
            if late > OVERSLEPT:
                timing, ttl_max = seed.timings(self._config, self._machine)
                self._deaf_until = loop.time() + 2 * timing.patient(ttl_max).keepalive
                log.warning("overslept by %.3f s: nobody is called silent for a moment", late)

    async def _wait(self, until: float) -> float:
        """Until news or a time; returns by how many seconds the timer was late."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout_at(until):
                await self._news.wait()
        except TimeoutError:
            return loop.time() - until
        return 0.0

    async def _gather(self, soon: float, calm: float) -> None:
        """One look for a burst of news: not before ``soon``, and not before ``calm`` unless something is urgent."""
        loop = asyncio.get_running_loop()
        if loop.time() < calm and not self._urgent.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout_at(calm):
                    await self._urgent.wait()
        if loop.time() < soon:
            await asyncio.sleep(soon - loop.time())

    def ask(self, denied: Callable[[pb.Operation], str]) -> None:
        """Who knows why somebody may not ask for an operation any more."""
        self._picture.denied = denied

    # ------------------------------------------------------------ one look
    def read(self) -> Iterator[None]:
        """Before a view: read what changed, in steps that are short."""
        return self._picture.read()

    def view(self, now: float) -> View | None:
        """What the leader sees, also for status; None without authority."""
        authority = self._engine.authority()
        if authority is None:
            return None
        timing, ttl_max = seed.timings(self._config, self._machine)
        view = self._picture.view(now, self._reign_of(authority, now), timing.patient(ttl_max))
        policy = self._config.policy
        farms = self._machine.level >= level.FARMS
        return replace(
            view,
            by_tokens=bool(policy),
            taking_over=policy in TAKING_OVER,
            farms=farms,
            prepares_moves=self._machine.level >= level.DESTINATIONS,
            changing=self._seats.changing,
            home=self._machine.home,
            met_later_site=bool(self._machine.behind or self._engine.status().behind),
        )

    def _reign_of(self, authority: Authority, now: float) -> Reign:
        if self._reign is None or self._reign.term != authority.term:
            cold = not self._followed
            self._followed = True
            self._reign = Reign(authority.term, now, authority.silent_since, cold)
            self._picture.forget()
            log.info("leading in term %d%s", authority.term, ", from a cold start" if cold else "")
        return self._reign

    async def _look(self) -> _Wake:
        loop = asyncio.get_running_loop()
        begun = loop.time()
        await self._picture.refresh()
        now = loop.time()
        authority = self._engine.authority()
        if authority is not None and self._machine.heir:
            return _Wake(now + IDLE)  # nothing is decided here any more
        if authority is None:
            leader = self._engine.status().leader
            self._followed |= leader is not None and leader != self._config.name
            self._reign = None
            return _Wake(now + IDLE, calm=FOLLOWING)
        housekeeping = self._housekeeping(now)
        if housekeeping is not None:
            return _Wake(now + PAUSE, wrote=await self._propose(housekeeping))
        view = self.view(now)
        if view is None or now < self._deaf_until:
            return _Wake(self._deaf_until)
        seen, draft = self._machine.revision, Draft(view)
        for _ in steps(draft):
            await asyncio.sleep(BREAK if loop.time() > now + LONG else 0)
        decision = draft.decision()
        handed = self._handed(view)
        if decision.changes or handed is not None:
            self._sharing = sharing(decision)
            done = await self._write(decision.changes, handed, seen, authority.term)
            calm, self._sharing = bool(self._sharing), frozenset()
            return _Wake(now + PAUSE, wrote=done and not calm)
        wake = min(now + IDLE, decision.next_look or now + IDLE)
        if self._machine.revision != seen:  # seats are made of the view and the state together
            return _Wake(min(wake, loop.time() + CALMER), calm=CALMER)
        step = self._seats.step(view)
        if step is None and self._seats.changing != view.changing:
            return _Wake(now, wrote=True)
        rest = min(20 * (loop.time() - begun), CALMER)
        return _Wake(min(wake, self._seats.next_look), step is not None and await self._propose(step), rest)

    async def _write(self, changes: Sequence[Change], more: store_pb2.Command | None, seen: int, term: int) -> bool:
        """What was decided at version ``seen``, while this member leads in that term. Did the engine take all of it?"""
        for begin in range(0, len(changes) or 1, TOGETHER):
            authority = self._engine.authority()
            if authority is None or authority.term != term:
                return False
            some = changes[begin : begin + TOGETHER]
            commands = [*(command_of(change, self._machine, self._config.name, seen) for change in some), more]
            if not all(await asyncio.gather(*(self._propose(c) for c in commands if c is not None))):
                return False
            more = None
        return True

    def _handed(self, view: View) -> store_pb2.Command | None:
        """For the history: when which node was allowed to run a group, and why not sooner."""
        records, now = [], asyncio.get_running_loop().time()
        for name, node, epoch, at in self._leases.handed():
            group = view.groups.get(name)
            if group is not None and group.assignment.epoch == epoch and group.assignment.node == node:
                cause = why_free(group.assignment, view.nodes.get(group.assignment.previous_node), name)
                message = events.text("GroupGranted", group=name, node=node, cause=cause)
                records.append((Event("GroupGranted", message, name, node, epoch, cause=cause), now - at))
        return recording(records, self._config.name) if records else None

    def _housekeeping(self, now: float) -> store_pb2.Command | None:
        config, machine, members = self._config, self._machine, self._engine.members()
        engine = self._engine.status()
        missing = (
            seed.seed(config, machine, members, engine.levels)
            or seed.identify(config, machine)
            or seed.raise_level(config, machine, members, engine.levels)
            or seed.note_behind(machine, engine.behind)
        )
        if missing is None and self._leases.granter.settled(now):
            return seed.lower_ttl_max(self._machine)
        return missing

    async def _propose(self, command: store_pb2.Command) -> bool:
        """Write; False when the engine did not take it. A conflict counts as written: the picture changed."""
        try:
            applied = await self._engine.propose(command.SerializeToString(), timeout=PROPOSAL)
        except HasysError as e:
            log.warning("a decision was not written: %s", e)
            return False
        outcome = store_pb2.Outcome.FromString(applied.answer)
        if not outcome.done and outcome.code != "Conflict":
            log.error("a decision was refused: %s: %s", outcome.code, outcome.message)
            return False
        return True


def sharing(decision: Decision) -> frozenset[str]:
    """The farms whose clients it shares anew, if it does nothing else: then the guards have to act, and a look at a
    hundred nodes would only hold up their words."""
    told = [[step.reason for step in change.steps if isinstance(step, Event)] for change in decision.changes]
    only = all(reasons == ["ClientsShared"] for reasons in told)
    return frozenset(change.name for change in decision.changes) if only else frozenset()
