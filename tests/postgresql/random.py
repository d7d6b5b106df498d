"""Random faults on three real servers, with clients that write and remember what was confirmed.

    python -m tests.postgresql.random --minutes 10 --seed 1 [--break RULE]

Ends with the figures, or with 1 and the commits that were confirmed and are missing. A RULE of the design is broken on
purpose: that must be caught.
"""

from __future__ import annotations

import argparse
import random
import signal
import statistics
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import anyio
import asyncpg

from hasys.model.copies import Change, Copies, Pair
from hasys.model.errors import Refused
from hasys.postgresql.leading import Leading
from hasys.postgresql.names import Names
from hasys.postgresql.pairing import Pairing
from hasys.postgresql.port import State
from tests.postgresql.stage import PORT, Node, Stage, Store, stage

CLIENTS = 6
"""Every second one stays with its server for as long as that answers."""
ROWS = "select md5(string_agg(c || ':' || s, ',' order by c, s)) from w"
TROUBLES = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
BACK = 60.0
"""Seconds in which whoever was away must follow again."""
KINDS = (
    *("power", "power", "isolated", "isolated", "pause", "partner", "switch"),
    *("all", "again", "agent", "deaf", "unheard"),
)
"""Faults, each a method of :class:`Run`."""


class Lost(Exception):
    """Commits that were confirmed are missing."""


@dataclass
class Figures:
    confirmed: dict[tuple[int, int], str] = field(default_factory=dict)
    """Client and number of each row, and the node that said so."""
    faults: Counter[str] = field(default_factory=Counter)
    outages: list[float] = field(default_factory=list)
    late: int = 0
    """Confirmed by a primary that the group had left already."""
    warned: int = 0
    unknown: int = 0


class Run:
    """See the module."""

    def __init__(self, made: Stage, seed: int, kinds: Sequence[str]) -> None:
        self.stage, self.chance, self.kinds = made, random.Random(seed), kinds
        self.figures = Figures()
        self.current: Node = made.nodes[0]
        self.fault_at: float | None = None
        self.aimed = False
        """Every join meets a busy checkpointer."""

    def say(self, *words: object) -> None:
        print(f"{anyio.current_time() - self.stage.since:7.2f}", *words, flush=True)

    async def client(self, number: int) -> None:
        """Write rows, one after the other."""
        row, warnings = 0, []
        while True:
            node = self.current
            try:
                connection = await asyncpg.connect(host=node.host, port=PORT, user="postgres", timeout=3, ssl=False)
            except TROUBLES:
                await anyio.sleep(0.02)
                continue
            connection.add_log_listener(lambda _, message, said=warnings: said.append(message))
            try:
                while node is self.current or number % 2:
                    row += 1
                    warnings.clear()
                    await connection.execute(f"insert into w values ({number}, {row})")
                    self._count(number, row, node, warned=bool(warnings))
                    await anyio.sleep(0.002)
            except TROUBLES:
                self.figures.unknown += 1
            finally:
                connection.terminate()

    def _count(self, number: int, row: int, node: Node, *, warned: bool) -> None:
        if warned:
            self.figures.warned += 1
            return
        self.figures.confirmed[number, row] = node.name
        if node is not self.current:
            self.figures.late += 1
        elif self.fault_at is not None:
            self.figures.outages.append(anyio.current_time() - self.fault_at)
            self.fault_at = None

    async def check(self, node: Node) -> None:
        """Nothing is missing there. Raises :class:`Lost`."""
        wanted = dict(self.figures.confirmed)
        there = {(row["c"], row["s"]) for row in await node.ask("select c, s from w")}
        if missing := sorted(set(wanted) - there):
            shown = ", ".join(f"{row} by {wanted[row]}" for row in missing[:5])
            raise Lost(f"{node.name} lacks {len(missing)} of {len(wanted)} confirmed commits: {shown}")

    async def lead(self, node: Node) -> None:
        """The group goes there; returns when it confirms."""
        await node.lead()
        self.current = node
        await self.stage.until(lambda: node.state in (State.PRIMARY, State.BROKEN), BACK, f"{node.name} leads")
        if node.state is State.BROKEN:
            raise Lost(node.copy.standing.message)
        await self.check(node)

    async def fault(self) -> None:
        """One thing of many, and a takeover if it calls for one."""
        # Without this wait, a slow machine restarts the primary again and again before any standby has rejoined.
        if self.aimed or self.chance.random() < 0.6:
            await self.stage.paired(self.current)
        primary, record = self.current, self.stage.store.record
        partner = next((node for node in self.stage.nodes if node.name == record.partner), None)
        kind = self.chance.choice(self.kinds)
        if partner is None and kind in ("power", "isolated", "pause", "partner", "switch", "unheard"):
            kind = "again"
        self.figures.faults[kind] += 1
        self.say(kind, primary.name, record)
        await getattr(self, f"_{kind}")(primary, partner)

    async def _power(self, primary: Node, partner: Node) -> None:
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await self.lead(partner)
        await primary.follow()

    async def _unheard(self, primary: Node, partner: Node) -> None:
        """The partner is promoted and dies before the store hears of it; then either may lead."""
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await self.stage.promote_and_die(partner)
        first, second = self.chance.sample([primary, partner], 2)
        await self.lead(first)
        await second.follow()

    async def _again(self, primary: Node, partner: Node | None) -> None:
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await self.lead(primary)

    async def _isolated(self, primary: Node, partner: Node) -> None:
        """The old one lives on with its clients; sometimes it still reaches the store."""
        self.fault_at = anyio.current_time()
        primary.cut = self.chance.random() < 0.7
        await self.lead(partner)
        await anyio.sleep(self.chance.uniform(0.2, 2.5))
        await primary.power_off()
        primary.cut = False
        await primary.follow()

    async def _pause(self, primary: Node, partner: Node) -> None:
        with partner.paused():
            await anyio.sleep(self.chance.uniform(0.2, 2.5))

    async def _partner(self, primary: Node, partner: Node) -> None:
        await partner.power_off()
        await anyio.sleep(self.chance.uniform(0.1, 2))
        await partner.follow()

    async def _switch(self, primary: Node, partner: Node) -> None:
        self.fault_at = anyio.current_time()
        await primary.stop()
        await self.lead(partner)
        await primary.follow()

    async def _all(self, primary: Node, partner: Node | None) -> None:
        self.fault_at = anyio.current_time()
        for node in self.stage.nodes:
            await node.power_off()
        record = self.stage.store.record
        able = [node for node in self.stage.nodes if record.may_serve(node.name)]
        await self.lead(self.chance.choice(able))
        for node in self.stage.nodes:
            if node is not self.current:
                await node.follow()

    async def _agent(self, primary: Node, partner: Node | None) -> None:
        await primary.again()

    async def _deaf(self, primary: Node, partner: Node | None) -> None:
        primary.deaf = self.chance.choice([1, 2])
        if partner is not None:
            await self._pause(primary, partner)

    async def busy(self) -> None:
        """Now and then the checkpointer has no time."""
        while True:
            await anyio.sleep(self.chance.uniform(0.0, 0.3 if self.aimed else 2))
            node = self.current
            with node.paused("checkpointer"):
                await anyio.sleep(self.chance.uniform(0.9, 2.1) if self.aimed else self.chance.uniform(0.05, 1.2))

    async def run(self, seconds: float) -> None:
        first, *others = self.stage.nodes
        await first.lead()
        await self.stage.until(lambda: first.state is State.PRIMARY)
        await first.ask("create table w (c int, s int, primary key (c, s))")
        for node in others:
            await node.follow()
        await self.stage.paired(first)
        async with anyio.create_task_group() as tasks:
            for number in range(CLIENTS):
                tasks.start_soon(self.client, number)
            tasks.start_soon(self.busy)
            until = anyio.current_time() + seconds
            while anyio.current_time() < until:
                await anyio.sleep(self.chance.uniform(0.2, 2.5))
                await self.fault()
            tasks.cancel_scope.cancel()
        self.current.signal(signal.SIGCONT)
        await self.all_agree()

    async def all_agree(self) -> None:
        """Who was away follows again, and all have the same rows."""
        others = [node for node in self.stage.nodes if node is not self.current]
        fine = (State.IN_STEP, State.FOLLOWING)
        await self.stage.until(lambda: all(node.state in fine for node in others), BACK, "all follow")
        await self.check(self.current)
        wanted = await self.current.one(ROWS)
        with anyio.fail_after(BACK):
            for node in others:
                while await node.one(ROWS) != wanted:  # noqa: ASYNC110  # it replays
                    await anyio.sleep(0.1)

    def summary(self) -> str:
        figures, outages = self.figures, sorted(self.figures.outages) or [0.0]
        events = Counter(reason for node in self.stage.nodes for reason, _ in node.events)
        middle, most = statistics.median(outages), outages[int(len(outages) * 0.9)]
        return (
            f"{len(outages)} takeovers, {len(figures.confirmed)} confirmed commits, none missing; "
            f"{figures.late} late, {figures.warned} warned, {figures.unknown} unknown\n"
            f"no write for {middle:.2f} s (median), {most:.2f} s (90 %), {outages[-1]:.2f} s (longest)\n"
            f"{dict(figures.faults)}\n{dict(events)}"
        )


def _store_last() -> None:
    """A drop begins in PostgreSQL."""
    honest = Pairing._ask

    async def ask(self: Pairing, change: Pair) -> bool:
        if not change.partner:
            await self._names.open()
        return await honest(self, change)

    Pairing._ask = ask  # type: ignore[method-assign]


def _unseen() -> None:
    """A join does not wait until a commit was seen waiting."""

    async def close(self: Names, within: float) -> bool:
        return True

    Names.close = close  # type: ignore[method-assign]


def _own_line() -> None:
    """A copy that starts to lead goes on with the line that its control file names."""
    Leading._target = lambda self, record: "current"  # type: ignore[method-assign, assignment]


def _any_epoch() -> None:
    """The store lets a primary change the record whose group has moved."""
    honest = Store.change

    def change(self: Store, change: Change, node: str, epoch: int, generation: int) -> Copies:
        try:
            return honest(self, change, node, epoch, generation)
        except Refused:
            if isinstance(change, Pair) and not change.partner:
                return self.record
            raise

    Store.change = change  # type: ignore[method-assign]


RULES: dict[str, tuple[Callable[[], None], tuple[str, ...]]] = {
    "store-first": (_store_last, ("isolated", "pause")),
    "seen-waiting": (_unseen, ("isolated",)),
    "line": (_own_line, ("switch", "all")),
    "epoch": (_any_epoch, ("isolated",)),
}
"""How each is broken, and the faults that show it: enough of them come in any long run, but not soon."""


async def main(options: argparse.Namespace) -> int:
    kinds = KINDS
    if options.rule:
        breaks, kinds = RULES[options.rule]
        breaks()
    lost: list[BaseException] = []
    try:
        async with stage(talks=True, packaged=True) as made:
            run = Run(made, options.seed, kinds)
            run.aimed = options.rule == "seen-waiting"
            await run.run(options.minutes * 60)
            run.say(run.summary())
    except* Lost as group:
        lost.append(group)
        while isinstance(lost[0], BaseExceptionGroup):
            lost = list(lost[0].exceptions)
        print(f"LOST after {run.figures.faults.total()} faults:", *lost)
    return 1 if lost else 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--break", dest="rule", choices=list(RULES))
    sys.exit(anyio.run(main, parser.parse_args()))
