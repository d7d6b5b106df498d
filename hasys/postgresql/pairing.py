"""A primary and its partner: the one other copy that has every confirmed commit.

A join ends in the store, and a drop begins there. So at each moment the store names only copies that commits wait for,
and whoever it names may take over.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

import anyio

from hasys.model.copies import Pair
from hasys.model.errors import Refused
from hasys.postgresql.access import NO_RIGHT, let_in
from hasys.postgresql.asking import answered
from hasys.postgresql.decisions import NEAR, Look, Silence, Written, candidates, gave_up, silence
from hasys.postgresql.here import Here
from hasys.postgresql.names import Names, View
from hasys.postgresql.overridden import come_last
from hasys.postgresql.port import Book, Peer, State
from hasys.postgresql.settings import CLOSED
from hasys.postgresql.slots import SlotTracker
from hasys.postgresql.source import LEAVES
from hasys.postgresql.sql import Unanswered
from hasys.postgresql.typos import pass_typos

LOOK = 0.2
"""Seconds between two looks."""
CLOSING, TAKING = 3.0, 2.0
"""Seconds that commits may wait for a join: until one is seen waiting, and until the new partner has everything."""
AGAIN, SELDOM = 2.0, 30.0
"""Seconds after a join that did not succeed, or a partner that was left out; twice as many after each, up to so many,
until all went well for that long: commits wait a moment for each."""
FLOOR = 60.0
"""Seconds after which the store hears again how far every copy is that may take over."""

PATIENCE = 30.0
"""Seconds in which a busy server must answer again."""
LET_IN = 10.0
"""Seconds between two looks whether the other copies may come in."""
SLOT_INTERVAL = 1.0
"""Seconds between two checks of the replication slots."""


class Pairing:
    """Of a primary that is open, for as long as it runs."""

    def __init__(self, here: Here, book: Book, names: Names, peers: Callable[[], Sequence[Peer]], alone: bool) -> None:
        """``alone``: it goes on when no other copy is in reach."""
        self._here, self._book, self._names, self._peers, self._alone = here, book, names, peers, alone
        self._no_partner = "" if alone else CLOSED
        self.partner = ""
        self._written: deque[Written] = deque()
        self._silence: Silence | None = None
        self._looks: deque[Look] = deque(maxlen=3)
        self._earlier: frozenset[int] = frozenset()
        """Who waited already when the partner joined: it had their commits, and lets them go at its next word."""
        self._not_before, self._pause = 0.0, AGAIN
        self._floor_at = anyio.current_time()
        self._superseded = ""
        self._let_in_at = 0.0
        self._typo = ""
        """In the user's settings."""
        self._slots, self._slots_at = SlotTracker(here.server.session, here.record), 0.0

    async def keep(self) -> None:
        """Until cancelled. Raises ``Unanswered`` when the server does not answer."""
        while True:
            try:
                await self._keep()
            except Unanswered:
                await self._ask_anew()

    async def _ask_anew(self) -> None:
        """Somebody may have ended all sessions, and taken their places: that is no reason to end the server."""
        until = anyio.current_time() + PATIENCE
        while True:
            try:
                return await self.resume()
            except Unanswered as e:
                if not self._here.server.runs() or (anyio.current_time() > until and not e.serves):
                    raise
                self._here.become(self._here.standing.state, str(e))
                if e.code.startswith(NO_RIGHT):
                    with suppress(Unanswered):
                        await let_in(self._here, self._peers())
            await anyio.sleep(LOOK)

    async def _keep(self) -> None:
        while True:
            if anyio.current_time() >= self._let_in_at:
                self._let_in_at = anyio.current_time() + LET_IN
                await let_in(self._here, self._peers())
                self._typo = await pass_typos(self._here.server, self._here.settings)
            view = await self._names.view()
            if await self._deviates(view):
                if self.partner or anyio.current_time() >= self._not_before:  # else it was in vain a moment ago
                    await self._put_right(view)
            elif not self._superseded:
                await self._look(view, anyio.current_time())
            if anyio.current_time() >= self._slots_at and not self._superseded:
                self._slots_at = anyio.current_time() + SLOT_INTERVAL
                with suppress(Unanswered):  # the next view shows whether the server has failed
                    await self._slots.reconcile(self._here.standing.line)
            self._show(view)
            await anyio.sleep(LOOK)

    async def resume(self) -> None:
        """Go on from what an earlier agent left, whose last request to the store may still be under way."""
        view = await self._names.view()
        self.partner, self._earlier = self._book.record.partner, view.waiting
        self._names.value = view.names
        if not view.foreign and view.names != (f'"{self.partner}"' if self.partner else self._no_partner):
            await self._part("another agent had begun to change the partner", ())

    async def _look(self, view: View, now: float) -> None:
        self._written.append(Written(now, view.durable))
        while len(self._written) > 2 and self._written[1].at <= now - NEAR:
            self._written.popleft()
        peers = self._peers()
        nodes, far = [peer.name for peer in peers], {peer.name for peer in peers if peer.far}
        near = candidates(view.standbys, tuple(self._written), now, nodes, far)
        destination = next((peer.name for peer in peers if peer.destination), "")
        near.sort(key=lambda name: name != destination)
        if self.partner:
            self._tell_who_gave_up(view)
            self._silence = silence(self._silence, bool(view.waiting), view.flushed(self.partner), now)
            others = [name for name in near if name != self.partner]
            if f"{LEAVES}{self.partner}" in view.asking:
                await self._part("its copy must be made anew", others)
            elif self.partner not in nodes:
                await self._part("its node has left the group", others)
            elif destination in others and now >= self._not_before:
                await self._part(f"a planned move goes to {destination}", others)
            elif self.partner in far and self.partner != destination and others and others[0] not in far:
                await self._part(f"{others[0]} is back, at the site of the primary", others)
            elif self._silence is not None and self._silence.lasts(now) and (others or self._alone):
                await self._part("commits wait, and it confirms nothing", others)
            elif now > self._floor_at + FLOOR:
                await self._renew_floor()
        elif near and now >= self._not_before:
            await self._join(near[0])

    async def _renew_floor(self) -> None:
        position = 0
        with anyio.move_on_after(TAKING):
            position = await self._names.reached(self.partner)
        if position:
            await self._ask(Pair(self.partner, position))

    def _tell_who_gave_up(self, view: View) -> None:
        self._looks.append(Look(view.waiting, view.flushed(self.partner)))
        if count := len(gave_up(self._looks) - self._earlier):
            cause = f"{count} that {self.partner} had not confirmed: a query was cancelled, or its session ended"
            self._here.record("CommitUnconfirmed", cause)
        self._earlier &= view.waiting

    async def _join(self, node: str) -> None:
        """From alone: no commit may be confirmed by one copy any more when the store hears of two."""
        if not (await self._names.close(CLOSING) and await self._take(node)):
            await self._without()

    async def _take(self, node: str) -> bool:
        """Commits wait already, for nobody or for an earlier partner that the store has forgotten."""
        position = await self._names.give(node, TAKING)
        if position is None:
            return False
        # From here on only the store's answer ends the need for this partner: the request may come into force late.
        if await self._ask(Pair(node, position)):
            self.partner, self._silence = node, None
            self._looks.clear()
            self._earlier = (await self._names.view()).waiting
            self._here.record("PartnerJoined", f"{node} has every confirmed commit, and may take over")
        return True

    async def _part(self, why: str, others: Sequence[str]) -> None:
        """The store first: nothing is confirmed without a partner that may still be given the group."""
        if not await self._ask(Pair("", await self._names.nudge())):
            return
        left, self.partner, self._silence = self.partner, "", None
        if left:
            self._here.record("PartnerDropped", f"{left} may not take over any more: {why}")
        if not (others and await self._take(others[0])):
            await self._without()

    async def _without(self) -> None:
        now = anyio.current_time()
        self._pause = AGAIN if now > self._not_before + SELDOM else min(2 * self._pause, SELDOM)
        self._not_before = now + self._pause
        if self._alone:
            await self._names.open()
        else:
            await self._names.put(self._no_partner)

    async def _ask(self, change: Pair) -> bool:
        """False: this node does not lead any more, and changes nothing from now on."""
        try:
            await answered(self._book, change)
        except Refused as e:
            self._superseded = str(e)
            return False
        self._floor_at = anyio.current_time()
        return True

    async def _deviates(self, view: View) -> bool:
        """Did somebody else change what commits wait for? The server may merely not have read it yet."""
        for _ in range(3):
            if view.safe and not view.foreign and view.names == self._names.value:
                return False
            self._here.server.tell()
            await anyio.sleep(LOOK / 2)
            view = await self._names.view()
        return True

    async def _put_right(self, view: View) -> None:
        """The store first: what was confirmed since is perhaps on this copy alone."""
        if not await self._ask(Pair("", await self._names.nudge())):
            return
        left, self.partner, self._silence = self.partner, "", None
        cause = f"synchronous_standby_names was {view.names!r}" if view.safe else "fsync or full_page_writes was off"
        self._here.record("PartnerDropped", f"{left or 'nobody'} may not take over any more: {cause}")
        await come_last(self._here.server, self._here.settings)
        await self._without()

    def _show(self, view: View) -> None:
        message, state = self._superseded or self._here.writes.trouble, State.PRIMARY
        if not message and self._silence is not None and self._silence.lasts(anyio.current_time()):
            message = f"commits wait for {self.partner}, which confirms nothing"
        if self._typo:
            message = f"{message}; {self._typo}" if message else self._typo
        if not message and self._here.server.outdated():
            message = "PostgreSQL was updated: a switchover ends what runs of the old one"
        if not message and view.keeps:
            message = "archive_command fails: the log grows until the disk is full; PostgreSQL's own log says why"
        if self._slots.warning:
            message = f"{message}; {self._slots.warning}" if message else self._slots.warning
        if not self.partner and not self._alone:
            message, state = "commits wait until another copy has joined", State.PROMOTING
        self._here.become(state, message, partner=self.partner, position=view.durable)
