"""The agent's connection to the guard. One connection is one hello: when it ends, everything is asked anew.

async with connect(config.guard_socket) as guard:
    known = await guard.hello(os.getpid(), "/sys/fs/cgroup/hasys.demo-n1/agent")
    state = await guard.plan(Plan("web", 7, 120, (AddressEntry("eth0", "10.77.0.100", "web-ip"),)))
    async for event in guard.events:
        ...
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

import anyio
from anyio.streams.memory import MemoryObjectReceiveStream

from hasys.guard import fields, journal, protocol
from hasys.guard.journal import FenceReport as FenceReport
from hasys.guard.journal import OverrideReport as OverrideReport
from hasys.guard.protocol import PERMITTED, Plan
from hasys.lease.effects import LeaseChanged as LeaseChanged
from hasys.lease.effects import StaleEpoch as StaleEpoch
from hasys.model.errors import Refused, TimedOut, Unavailable
from hasys.model.networks import InterfaceFault

MAX_EVENTS = 1024
"""Events that wait for the agent; one more means that it no longer reads, and the connection is given up."""


class GuardUnavailable(Unavailable):
    """No guard answers on the socket: start nothing, connect again."""


class ReleaseBlocked(Refused):
    """Something of the group still runs or is still on the interface; the text names it."""


@dataclass(frozen=True, slots=True)
class Permitted:
    """Effects of this group, epoch and planned version may start; its addresses are un-muted already."""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class Revoked:
    """The guard undoes, or has undone, everything of the group at this epoch: touch nothing of it again."""

    group: str
    epoch: int
    reason: str


@dataclass(frozen=True, slots=True)
class OverrideStarted:
    """The group is held here by an operator's oath at this epoch; ``leaving``: stop it in order, then release."""

    group: str
    epoch: int
    leaving: bool = False
    by_policy: bool = False
    """The policy of two nodes gave it, and no operator."""


@dataclass(frozen=True, slots=True)
class OverrideEnded:
    """The oath of this epoch is over: the assignment counts again."""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class ReportAvailable:
    """There is another :class:`FenceReport`."""


GuardEvent: TypeAlias = Permitted | Revoked | LeaseChanged | OverrideStarted | OverrideEnded | ReportAvailable
EVENT_TYPES: Mapping[str, type[GuardEvent]] = {
    "permitted": Permitted, "revoked": Revoked, "lease": LeaseChanged, "oath": OverrideStarted, "oath-ended": OverrideEnded,
    "note": ReportAvailable,
}  # fmt: skip
"""By the names that the guard gives them; their fields are spelled as there."""


@dataclass(frozen=True, slots=True)
class GuardSnapshot:
    """What the guard knew when the agent connected: for adoption."""

    instance: str
    lease_valid: bool
    lease_epoch: int
    remaining_ms: int
    plans: tuple[Plan, ...]
    """Stored plans, without a word whether anything of them still runs."""
    permitted: tuple[tuple[str, int], ...]
    """(group, epoch) that may act now."""
    released: tuple[tuple[str, int], ...]
    """(group, epoch): at this epoch and below nothing will be permitted again."""
    overrides: tuple[OverrideStarted, ...] = ()
    override_reports: tuple[OverrideReport, ...] = ()
    fence_reports: tuple[FenceReport, ...] = ()
    tokens: frozenset[str] = frozenset()
    """Groups that this node held last and may hold though no store answers (hasys.lease.rights)."""
    boot: str = ""
    """New for each start of the guard; empty: its version does not say it."""


class GuardClient:
    """Requests may overlap. Each raises :class:`GuardUnavailable` when the connection ends, ``TimedOut`` after ``timeout``."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, timeout: float) -> None:
        self._reader = reader
        self._writer = writer
        self._timeout = timeout
        self._pending: dict[int, asyncio.Future[dict[str, Any] | None]] = {}
        """Answers by the number of their request; None: the connection ended."""
        self._next_id = 1
        self._close_reason: str | None = None
        self._send_events, self.events = anyio.create_memory_object_stream[GuardEvent](MAX_EVENTS)

    events: MemoryObjectReceiveStream[GuardEvent]
    """Ends when the connection does."""

    async def hello(self, pid: int, cgroup: str, networks: tuple[InterfaceFault, ...] | None = None) -> GuardSnapshot:
        """Introduce the agent; the guard kills ``cgroup`` first when it fences."""
        reply = _with_override_defaults(await self._request(protocol.Hello(pid, cgroup, networks)))
        lease = reply["lease"]
        return GuardSnapshot(
            reply["instance"],
            lease["valid"],
            lease["epoch"],
            lease["remaining_ms"],
            tuple(protocol.plan_from_json(p) for p in reply["plans"]),
            tuple((g, e) for g, e in reply["permitted"]),
            tuple((g, e) for g, e in reply["released"]),
            tuple(
                OverrideStarted(o["group"], o["epoch"], o["leaving"], o.get("byPolicy", False)) for o in reply["oaths"]
            ),
            parse_override_reports(reply),
            parse_fence_reports(reply),
            frozenset(reply.get("tokens", ())),
            reply.get("boot", ""),
        )

    async def submit(self, request: protocol.Request) -> None:
        """What is only answered to be done. Raises ``Refused`` where the guard's version does not know it."""
        await self._request(request)

    async def plan(self, plan: Plan) -> bool:
        """Store what is about to be done; True when it is permitted already, else wait for :class:`Permitted`.

        Replaces the group's earlier plan. Addresses of the plan may be put on their interface from now on (muted until
        permitted), processes only when permitted. Raises :class:`StaleEpoch` for an epoch below one planned or released.
        """
        return bool((await self._request(plan))["state"] == PERMITTED)

    async def is_permitted(self, group: str, epoch: int) -> bool:
        """Ask right before an effect: may it happen now?"""
        return bool((await self._request(protocol.Permit(group, epoch)))["state"] == PERMITTED)

    async def release(self, group: str, epoch: int) -> None:
        """Confirm that nothing of the group is left here. Raises :class:`ReleaseBlocked` naming what is."""
        await self._request(protocol.Release(group, epoch))

    async def start_override(self, group: str, epoch: int, cause: str) -> int:
        """Root: hold the group by an operator's oath, at this epoch or a higher one, which is returned. Raises
        ``Refused`` while a leader answers."""
        return int((await self._request(protocol.Swear(group, epoch, cause)))["epoch"])

    async def set_standalone(self, group: str, standalone: bool) -> bool:
        """See :class:`.protocol.GoesAlone`. Raises ``Refused`` while the arbiter's disk cannot say it."""
        return bool((await self._request(protocol.GoesAlone(group, standalone)))["said"])

    async def status(self) -> dict[str, Any]:
        return _with_override_defaults(await self._request(protocol.Status()))

    async def _request(self, request: protocol.Request) -> dict[str, Any]:
        if self._close_reason is not None:
            raise GuardUnavailable(self._close_reason)
        id, future = self._next_id, asyncio.get_running_loop().create_future()
        self._next_id += 1
        self._pending[id] = future
        try:
            with anyio.fail_after(self._timeout):
                await self._send(id, request)
                reply = await future
        except TimeoutError:
            operation = type(request).__name__.lower()
            raise TimedOut(f"guard: no answer to {operation} within {self._timeout:g} s: is it stopped?") from None
        except ConnectionError:
            raise GuardUnavailable("guard: connection lost") from None
        finally:
            del self._pending[id]
        if reply is None:
            raise GuardUnavailable(self._close_reason or "guard: connection lost")
        return _check_reply(reply)

    async def _send(self, id: int, request: protocol.Request) -> None:
        self._writer.write(fields.encode({"id": id, **protocol.request_to_json(request)}))
        await self._writer.drain()

    async def _read_loop(self) -> None:
        """Sort what arrives until the connection ends."""
        try:
            while True:
                line = await self._reader.readuntil(b"\n")
                raw = fields.parse_object(line, protocol.MAX_REPLY_BYTES)
                if raw.get("event") == "ping":  # answered here: it proves that this event loop turns
                    await self._send(0, protocol.Alive())
                else:
                    self._dispatch(raw)
        except (asyncio.IncompleteReadError, ConnectionError):
            self._close("guard: connection lost")
        except anyio.WouldBlock:
            self._close(f"guard: {MAX_EVENTS} events were not read")
        except (fields.BadMessage, asyncio.LimitOverrunError, KeyError, TypeError) as e:
            self._close(f"guard: answer not understood: {e}")

    def _dispatch(self, raw: dict[str, Any]) -> None:
        match raw.get("event"):
            case None:
                future = self._pending.get(raw["id"])
                if future is not None and not future.done():
                    future.set_result(raw)
            case "oath":
                override = OverrideStarted(raw["group"], raw["epoch"], raw["leaving"], raw.get("byPolicy", False))
                self._send_events.send_nowait(override)
            case str(event) if event in EVENT_TYPES:
                kind = EVENT_TYPES[event]
                self._send_events.send_nowait(kind(*(raw[field.name] for field in dataclasses.fields(kind))))
            case _:
                pass  # a newer guard may say more; what matters is read again on each connection

    def _close(self, reason: str) -> None:
        self._close_reason = reason
        for future in self._pending.values():
            if not future.done():
                future.set_result(None)
        self._send_events.close()


def _with_override_defaults(reply: dict[str, Any]) -> dict[str, Any]:
    """An answer to hello or status; a guard of a version without oaths, not yet restarted by an upgrade, has none."""
    return {"oaths": [], "reports": [], **reply}


def parse_override_reports(reply: dict[str, Any]) -> tuple[OverrideReport, ...]:
    return journal.from_json(reply["reports"], OverrideReport)


def parse_fence_reports(reply: dict[str, Any]) -> tuple[FenceReport, ...]:
    """The notes in an answer to hello or status; an older guard has none."""
    return journal.from_json(reply.get("notes"), FenceReport)


def _check_reply(reply: dict[str, Any]) -> dict[str, Any]:
    if reply.get("ok") is True:
        return reply
    text = f"guard: {reply.get('error', 'refused')}"
    match reply.get("code"):
        case "stale":
            raise StaleEpoch(text)
        case "blocked":
            raise ReleaseBlocked(text)
        case _:
            raise Refused(text)


@asynccontextmanager
async def _aborting(writer: asyncio.StreamWriter) -> AsyncIterator[None]:
    """Drop the connection at the end of the block, whatever a guard that does not read has left in it."""
    try:
        yield
    finally:
        writer.transport.abort()
        with anyio.CancelScope(shield=True), contextlib.suppress(OSError):
            await writer.wait_closed()


@asynccontextmanager
async def connect(socket: Path, *, timeout: float = 5.0) -> AsyncIterator[GuardClient]:
    """A connection to the guard, closed at the end of the block. ``timeout`` in seconds, per request.

    Raises :class:`GuardUnavailable` when nobody listens.
    """
    try:
        reader, writer = await asyncio.open_unix_connection(socket, limit=protocol.MAX_REPLY_BYTES)
    except OSError as e:
        raise GuardUnavailable(f"guard: {socket}: {e.strerror or e}: is 'hasys guard run' running?") from None
    client = GuardClient(reader, writer, timeout)
    failure: Exception | None = None
    async with _aborting(writer), anyio.create_task_group() as tasks:
        tasks.start_soon(client._read_loop)
        try:
            yield client
        except Exception as e:  # carried around the task group, which would wrap it in a group of exceptions
            failure = e
        finally:
            client._close("guard: connection closed")
            client.events.close()
            tasks.cancel_scope.cancel()
    if failure is not None:
        raise failure
