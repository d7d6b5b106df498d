"""Commands that wait for a leader, and are handed on in batches: to the core, or to etcd."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.model.timing import show
from hasys.store.port import Applied
from hasys.store.raft.alarm import Alarm
from hasys.store.raft.log import Failure

MAX_COMMAND = 4 * 1024 * 1024
"""Bytes of one command; a frame carries it whole."""
MAX_WAITING = 4096
"""Proposals that wait for a leader."""
SIBLINGS = 4
"""While so many proposals are open, new ones wait until those are answered, and then go together: one disk job and one
message to each follower serve them all. Few callers never wait."""
LONGEST = 1.0
"""Most seconds that they wait so."""
RETRY = 0.02
"""Seconds before a proposal that was not accepted is handed in again."""

Settle = Callable[[Applied | Failure | HasysError], None]
"""Is called once, with what became of a proposal; an error is raised to its caller."""


class Taker(Protocol):
    """What puts proposals into the log."""

    def takes_proposals(self) -> bool: ...

    def propose(self, now: float, command: bytes, done: Settle, /) -> None: ...


@dataclass(slots=True, eq=False, repr=False)
class _Proposal:
    command: bytes
    future: asyncio.Future[Applied | Failure]
    handed_in: bool = False
    """The core has it: its outcome is open until the core answers."""


class Proposals:
    """Of one engine; ``pump_soon`` has it call :meth:`hand_in` at the end of this turn of the loop."""

    def __init__(self, pump_soon: Callable[[], None]) -> None:
        self._pump_soon = pump_soon
        self._stopped = False
        self._waiting: deque[_Proposal] = deque()
        self._open = 0
        """Proposals that the core has and has not answered."""
        self._batch_at = float("-inf")
        """When the core was given proposals last."""
        self._gathering = Alarm(pump_soon)

    @property
    def waiting(self) -> int:
        """How many are not handed in yet."""
        return len(self._waiting)

    async def wait(self, command: bytes, timeout: float) -> Applied:
        """Until it is applied here. Raises as ``hasys.store.port.Engine.propose`` does."""
        if len(command) > MAX_COMMAND:
            raise Refused(f"a change of {len(command)} bytes: the limit is {MAX_COMMAND}")
        if len(self._waiting) >= MAX_WAITING:
            raise Unavailable(f"{MAX_WAITING} changes already wait for a leader")
        loop = asyncio.get_running_loop()
        now = loop.time()
        proposal = _Proposal(command, loop.create_future())
        self._waiting.append(proposal)
        if self._batch_due(now):
            self._pump_soon()
        timer = loop.call_at(now + timeout, _expire, proposal, timeout)
        try:
            result = await proposal.future
        finally:
            timer.cancel()
            if not proposal.handed_in:
                with suppress(ValueError):
                    self._waiting.remove(proposal)
        if isinstance(result, Failure):
            raise Unknown("the leader changed before it answered: the change may have been made")
        return result

    def _batch_due(self, now: float) -> bool:
        """Shall waiting proposals be handed in now? Otherwise the time is set when they will be at the latest."""
        if self._open < SIBLINGS or now >= self._batch_at + LONGEST:
            return True
        if self._waiting:
            self._gathering.set(self._batch_at + LONGEST)
        return False

    def hand_in(self, core: Taker, now: float) -> None:
        """Give waiting proposals to the core while it can take them, and when the next batch is due."""
        if not self._waiting or not self._batch_due(now):
            return
        while self._waiting and core.takes_proposals():
            proposal = self._waiting.popleft()
            if proposal.future.done():
                continue
            proposal.handed_in = True
            self._batch_at = now
            self._open += 1
            core.propose(now, proposal.command, self._settle(proposal))

    def _settle(self, proposal: _Proposal) -> Settle:
        def done(result: Applied | Failure | HasysError) -> None:
            self._open -= 1
            loop = asyncio.get_running_loop()
            if self._waiting and self._batch_due(loop.time()):
                self._pump_soon()
            if proposal.future.done():
                return
            if result is Failure.NOT_ACCEPTED:  # nothing has changed: try again while its caller waits
                proposal.handed_in = False
                loop.call_later(RETRY, self._again, proposal)
            elif isinstance(result, HasysError):
                proposal.future.set_exception(result)
            else:
                proposal.future.set_result(result)

        return done

    def _again(self, proposal: _Proposal) -> None:
        if proposal.future.done():
            return
        self._waiting.append(proposal)
        if self._stopped:
            self.fail()
        self._pump_soon()

    def fail(self) -> None:
        """The engine stops: nobody waits any longer."""
        self._stopped = True
        self._gathering.cancel()
        for proposal in self._waiting:
            if not proposal.future.done():
                proposal.future.set_exception(Unavailable("this member stops; nothing changed"))
        self._waiting.clear()


def _expire(proposal: _Proposal, timeout: float) -> None:
    if proposal.future.done():
        return
    if proposal.handed_in:
        error: HasysError = Unknown(f"no answer within {show(timeout)}: the change may still be made")
    else:
        error = Unavailable(f"no leader took the change within {show(timeout)}; nothing changed")
    proposal.future.set_exception(error)
