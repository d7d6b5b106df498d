"""Commands go into the log in etcd: those that come together as one entry, by one transaction."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field

from hasys.model.errors import HasysError, Unavailable, Unknown
from hasys.store.etcd.client import Full
from hasys.store.etcd.keys import PIECE, absence, entry, packed
from hasys.store.etcd.leading import Leadership
from hasys.store.etcd.log import PATIENCE, Log
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.port import Applied
from hasys.store.raft.log import Failure
from hasys.store.raft.proposals import Settle


@dataclass(slots=True)
class Entry:
    """Commands, and who waits for each."""

    name: str = field(default_factory=lambda: secrets.token_hex(8))
    commands: list[bytes] = field(default_factory=list)
    callers: list[Settle] = field(default_factory=list)
    size: int = 0
    settled: asyncio.Event = field(default_factory=asyncio.Event)


class Appender:
    """Takes proposals as the embedded engine's core does; the engine has each entry of :meth:`take` written."""

    def __init__(self, log: Log, leadership: Leadership) -> None:
        self._log, self._leadership = log, leadership
        self._new: list[Entry] = []
        self._open: dict[str, Entry] = {}

    def takes_proposals(self) -> bool:
        return self._leadership.hears(asyncio.get_running_loop().time())

    def propose(self, now: float, command: bytes, done: Settle) -> None:
        if not self._new or self._new[-1].size + len(command) > PIECE:
            self._new.append(Entry())
        last = self._new[-1]
        last.commands.append(command)
        last.callers.append(done)
        last.size += len(command)

    def take(self) -> list[Entry]:
        """What was proposed since the last call."""
        new, self._new = self._new, []
        self._open.update((one.name, one) for one in new)
        return new

    def applied(self, name: str, answers: Sequence[Applied]) -> None:
        """The log has brought that entry, which may be another member's."""
        if (ours := self._open.pop(name, None)) is not None:
            ours.settled.set()
            for done, answer in zip(ours.callers, answers, strict=True):
                done(answer)

    def stop(self) -> None:
        for one in tuple(self._open.values()):
            self._fail(one, Unknown("this member stops: the change may have been made"))

    async def write(self, one: Entry) -> None:
        """Until each of its callers was told what became of it."""
        try:
            async with asyncio.timeout(PATIENCE):
                await self._write(one)
        except TimeoutError:
            self._fail(one, Unknown("etcd does not say what became of the change: it may still be made"))

    async def _write(self, one: Entry) -> None:
        parts, whole = entry(self._log.names, one.name, packed(one.commands), self._log.saved_at)
        unknown = False
        while not one.settled.is_set():
            try:
                for step in (*parts, whole):  # a server that is silent is soon left for another
                    answer = await self._log.txn(step, timeout=self._leadership.timing.leader_fallback)
            except HasysError as e:
                if not unknown and isinstance(e, Full):
                    await self._settle_at_quota(one, whole, e)
                    return
                if not unknown and not isinstance(e, Unknown):
                    self._fail(one, Failure.NOT_ACCEPTED if isinstance(e, Unavailable) else e)
                    return
                if unknown:
                    await asyncio.sleep(self._leadership.timing.heartbeat / 4)
                unknown = True  # the same once more, which does nothing if it is there
            else:
                if not (answer.succeeded or unknown):  # a snapshot came between
                    self._fail(one, Failure.NOT_ACCEPTED)
                await one.settled.wait()

    async def _settle_at_quota(self, one: Entry, write: pb.TxnRequest, full: Full) -> None:
        """Report a refusal only if a read proves that the entry is absent. Otherwise wait for the log to bring it."""
        try:
            timeout = self._leadership.timing.leader_fallback
            answer = await self._log.txn(absence(write), timeout=timeout)
        except HasysError:
            self._fail(one, Unknown(f"{full}: the change may have been made"))
            return
        if answer.succeeded:
            self._fail(one, full)
        await one.settled.wait()

    def _fail(self, one: Entry, why: Failure | HasysError) -> None:
        if self._open.pop(one.name, None) is not None:
            one.settled.set()
            for done in one.callers:
                done(why)
