"""PostgreSQL: this node's copy of a replicated database is open for writing while this node has the group.

Two things stand in a row. Who may serve at all is decided by the grant, and a fence kills the server. Which copy has
every confirmed commit is recorded in the store (hasys/model/copies.py), and the group goes to no other.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

import anyio

from hasys.postgresql.copy import Copy
from hasys.postgresql.port import Book, Peer
from hasys.postgresql.port import State as Copied
from hasys.resources import settings
from hasys.resources.port import CgroupTrace, Driver, Permanent, State, Surroundings, Trace
from hasys.resources.service import Home
from hasys.resources.supervised import RestartPolicy
from hasys.v1 import objects_pb2 as pb

OPENED = "opened"
"""In the records of a group: its copy was opened here."""


class Kept(Protocol):
    """The copy on this node. It follows the primary until it is taken."""

    told: Callable[[], None]

    @property
    def cgroup(self) -> Path: ...

    def book(self, epoch: int) -> Book: ...

    def peers(self) -> Sequence[Peer]: ...

    async def copy(self) -> Copy: ...

    async def take(self) -> None: ...

    async def stop(self, *, force: bool) -> None: ...


class PostgreSQL(Driver):
    """See the module."""

    kind = "PostgreSQL"
    flushes = True
    flush_timeout = 30.0  # whatever remains of the checkpoint is written during the outage

    def __init__(self, around: Surroundings, spec: pb.PostgreSQLSpec, home: Home, kept: Kept) -> None:
        """``home``: where the traces of a resource of this epoch are; the copy has its own."""
        super().__init__(around)
        self._home = home
        self._kept = kept
        self._first_copy = spec.first_copy
        self._copy: Copy | None = None
        self._alone_goes_on = spec.alone == pb.PostgreSQLSpec.GoOn
        self._policy = RestartPolicy(
            retries=settings.retries(spec.restart),
            start_time=settings.seconds(spec.restart, "start_time"),
            backoff=settings.seconds(spec.restart, "backoff"),
        )

    def traces(self) -> tuple[Trace, ...]:
        return (CgroupTrace(str(self._kept.cgroup)),)

    async def adopt(self) -> bool:
        return self._home.is_now(self._home.remembered())

    def continues(self, earlier: Driver) -> bool:
        return isinstance(earlier, PostgreSQL) and earlier._kept is self._kept

    async def run(self) -> None:
        """Restarted in place first: it has everything, and so has its partner."""
        place = self.around.place
        # The store refuses this too, but only after the server of this node has been stopped and changed.
        if not self._kept.book(place.epoch).record.primary and self._first_copy not in ("", place.node):
            raise Permanent(f"the first copy is that on {self._first_copy}, not on {place.node} (spec.firstCopy)")
        await self._kept.take()
        copy = self._copy = await self._kept.copy()
        self._kept.told = lambda: self._show(copy)
        self._policy.used = 0
        while True:
            self.become(State.STARTING, self.condition.message)
            await self.around.permitted()
            self._home.remember()
            began = anyio.current_time()
            ending = await copy.lead(
                self._kept.book(self.around.place.epoch), self.around.permitted, self._kept.peers, self._alone_goes_on
            )
            delay = self._policy.failed(anyio.current_time() - began)
            if delay is None:
                self.become(State.FAILED, f"{ending.cause}: gave up after {self._policy.told}", exit_code=ending.code)
                return
            message = f"{ending.cause}: restart {self._policy.used} of {self._policy.retries}"
            count = self.condition.restarts + 1
            self.become(State.STARTING, message, restarts=count, exit_code=ending.code)
            self.around.record("ResourceRestarted", message)
            await anyio.sleep(delay)

    async def flush(self) -> None:
        """Run a checkpoint before the virtual IP goes, so that the shutdown checkpoint has little to write."""
        if self._copy is not None:
            await self._copy.checkpoint()

    async def stop(self, *, force: bool) -> None:
        await self._kept.stop(force=force)
        self._kept.told = lambda: None
        self._home.forget()

    def _show(self, copy: Copy) -> None:
        standing = copy.standing
        state = State.RUNNING if standing.state is Copied.PRIMARY else State.STARTING
        self.become(State.FAILED if copy.hangs else state, standing.message)
