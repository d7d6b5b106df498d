"""The agent's client for the guard socket.

Each connection starts with one hello. When a connection ends, the agent must repeat its requests on a new one::

    async with connect(config.guard_socket) as guard:
        snapshot = await guard.hello(os.getpid(), "/sys/fs/cgroup/hasys.demo-n1/agent")
        state = await guard.plan(Plan("web", 7, 120, (AddressEntry("eth0", "10.77.0.100", "web-ip"),)))
        async for event in guard.events:
            ...
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import anyio
from anyio.streams.memory import MemoryObjectReceiveStream

from hasys.guard import json_fields, protocol, undelivered_reports
from hasys.guard.protocol import PERMITTED, Plan
from hasys.guard.undelivered_reports import FenceReport as FenceReport
from hasys.guard.undelivered_reports import OverrideReport as OverrideReport
from hasys.lease.holder_actions import LeaseValidityChanged as LeaseValidityChanged
from hasys.lease.holder_actions import StaleEpoch as StaleEpoch
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, TimedOut, Unavailable
from hasys.model.network_faults import InterfaceFault
from hasys.model.value_class import value_class

MAX_EVENTS = 1024
"""The maximum number of unread events. One more means that the agent has stopped reading, and ends the connection."""


class GuardUnavailable(Unavailable):
    """No guard answers on the socket. The caller must start nothing and reconnect."""


class ReleaseBlocked(Refused):
    """Something of the group is still running or still on an interface. The message names it."""


@value_class
class Permitted:
    """The group may start its resources at this epoch and planned version. Its addresses are already unblocked."""

    group: str
    epoch: int


@value_class
class Revoked:
    """The guard is fencing or has fenced the group at this epoch. The agent must not touch its resources again."""

    group: str
    epoch: int
    reason: str


@value_class
class OverrideStarted:
    """The group is held by a quorum override at this epoch.

    If ``leaving`` is set, the agent must stop the group gracefully and then release it.
    """

    group: str
    epoch: int
    leaving: bool = False
    by_policy: bool = False
    """Whether the two-node policy started the override instead of an operator."""


@value_class
class OverrideEnded:
    """The quorum override of this epoch has ended, so the assignment applies again."""

    group: str
    epoch: int


@value_class
class FenceReportAvailable:
    """The guard has a new :class:`FenceReport`."""


@value_class
class StopRequested:
    """A frozen group has lost its connections and cannot continue. The agent should stop it in order now."""

    group: str


type GuardEvent = (
    Permitted | Revoked | LeaseValidityChanged | OverrideStarted | OverrideEnded | FenceReportAvailable | StopRequested
)
EVENT_TYPES: Mapping[str, type[GuardEvent]] = {
    "permitted": Permitted, "revoked": Revoked, "lease": LeaseValidityChanged, "oath": OverrideStarted,
    "oath-ended": OverrideEnded, "note": FenceReportAvailable, "stop": StopRequested,
}  # fmt: skip
"""The event classes by their wire names. The field names of each class are the JSON keys of the event."""


@value_class
class GuardSnapshot:
    """The guard's state at the time that the agent connected, which the agent uses to adopt running groups."""

    instance: str
    lease_valid: bool
    lease_epoch: int
    remaining_ms: int
    plans: tuple[Plan, ...]
    """The stored plans. A plan does not imply that any of its resources still runs."""
    permitted: tuple[tuple[str, int], ...]
    """The group and epoch of everything that may act now."""
    released: tuple[tuple[str, int], ...]
    """The epoch of each group at and below which nothing will be permitted again."""
    overrides: tuple[OverrideStarted, ...] = ()
    override_reports: tuple[OverrideReport, ...] = ()
    fence_reports: tuple[FenceReport, ...] = ()
    tokens: frozenset[str] = frozenset()
    """The groups that this node held last and may hold even if no store answers (:mod:`hasys.lease.group_hold_rules`).
    """
    boot: str = ""
    """An ID that changes with each start of the guard, or "" if the guard's version does not report it."""
    frozen: frozenset[str] = frozenset()
    """The groups that the agent must not touch until the guard permits or revokes them."""
    stopping: frozenset[str] = frozenset()
    """The frozen groups that were thawed only to stop."""


class GuardClient:
    """One connection to the guard, on which requests may overlap.

    Each request raises :class:`GuardUnavailable` if the connection ends, and ``TimedOut`` after ``timeout`` seconds.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, timeout: float) -> None:
        self._reader = reader
        self._writer = writer
        self._timeout = timeout
        self._pending: dict[int, asyncio.Future[dict[str, Any] | None]] = {}
        """The future reply to each request, by request ID. A result of None means that the connection ended."""
        self._next_id = 1
        self.ping_count = 0
        self._close_reason: str | None = None
        self._send_events, self.events = anyio.create_memory_object_stream[GuardEvent](MAX_EVENTS)

    events: MemoryObjectReceiveStream[GuardEvent]
    """The events that the guard pushes. The stream ends with the connection."""

    async def hello(self, pid: int, cgroup: str, networks: tuple[InterfaceFault, ...] | None = None) -> GuardSnapshot:
        """Introduce the agent and return the guard's state. The guard kills ``cgroup`` first when it fences."""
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
            frozenset(reply.get("frozen", ())),
            frozenset(reply.get("stopping", ())),
        )

    async def submit(self, request: protocol.Request) -> None:
        """Send a request whose reply is only an acknowledgement.

        Raise ``Refused`` if the guard's version does not support the request.
        """
        await self._request(request)

    async def plan(self, plan: Plan) -> bool:
        """Give the guard a group's plan, which lists the addresses, processes and mounts to remove when fencing.

        Return True if the plan is already permitted; otherwise wait for a :class:`Permitted` event.

        The plan replaces the group's previous one. The agent may add its addresses to their interfaces from now on,
        where they stay blocked until the plan is permitted. Processes may start only once it is permitted. Raise
        :class:`StaleEpoch` if a higher epoch was planned or this one was released.
        """
        return bool((await self._request(plan))["state"] == PERMITTED)

    async def is_permitted(self, group: str, epoch: int) -> bool:
        """Return whether the group may act now. Call this immediately before each action."""
        return bool((await self._request(protocol.Permit(group, epoch)))["state"] == PERMITTED)

    async def release(self, group: str, epoch: int) -> None:
        """Confirm that nothing of the group is left on this node. Raise :class:`ReleaseBlocked` if something is."""
        await self._request(protocol.Release(group, epoch))

    async def start_override(self, group: str, epoch: int, cause: str) -> int:
        """Hold the group by a quorum override at this epoch or a higher one, and return the epoch.

        Only root may call this. Raise ``Refused`` while a leader answers.
        """
        return int((await self._request(protocol.StartOverride(group, epoch, cause)))["epoch"])

    async def set_standalone(self, group: str, standalone: bool) -> bool:
        """Tell the guard whether this node continues without the peer's replica of a group's data.

        Send :class:`hasys.guard.protocol.SetStandalone`, and return whether the peer can see the flag yet.

        Raise ``Refused`` while the flag cannot be written to the arbiter disk.
        """
        return bool((await self._request(protocol.SetStandalone(group, standalone)))["said"])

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
            operation = protocol.request_op_name(request)
            raise TimedOut(
                msg(
                    "guard_client.timed_out",
                    "guard: no response to {operation} within {seconds:g} s; check that the guard is not stopped",
                    operation=operation,
                    seconds=self._timeout,
                )
            ) from None
        except ConnectionError:
            raise GuardUnavailable(msg("guard_client.connection_lost", "guard: connection lost")) from None
        finally:
            del self._pending[id]
        if reply is None:
            raise GuardUnavailable(self._close_reason or msg("guard_client.connection_lost", "guard: connection lost"))
        return _check_reply(reply)

    async def _send(self, id: int, request: protocol.Request) -> None:
        self._writer.write(json_fields.encode({"id": id, **protocol.request_to_json(request)}))
        await self._writer.drain()

    async def _read_loop(self) -> None:
        """Dispatch incoming messages until the connection ends."""
        try:
            while True:
                line = await self._reader.readuntil(b"\n")
                raw = json_fields.parse_object(line, protocol.MAX_REPLY_BYTES)
                if raw.get("event") == "ping":  # answering here proves that this event loop is running
                    self.ping_count += 1
                    await self._send(0, protocol.PingReply())
                else:
                    self._dispatch(raw)
        except asyncio.IncompleteReadError, ConnectionError:
            self._close(msg("guard_client.connection_lost", "guard: connection lost"))
        except anyio.WouldBlock:
            self._close(msg("guard_client.events_unread", "guard: {count} events were not read", count=MAX_EVENTS))
        except (json_fields.BadMessage, asyncio.LimitOverrunError, KeyError, TypeError) as e:
            self._close(msg("guard_client.invalid_reply", "guard: invalid reply: {output}", output=e))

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
                pass  # unknown event of a newer guard; each hello returns the essential state

    def _close(self, reason: str) -> None:
        self._close_reason = reason
        for future in self._pending.values():
            if not future.done():
                future.set_result(None)
        self._send_events.close()


def _with_override_defaults(reply: dict[str, Any]) -> dict[str, Any]:
    """Add empty override lists to a hello or status reply that lacks them.

    They are missing if the guard predates quorum overrides and has not been restarted since an upgrade.
    """
    return {"oaths": [], "reports": [], **reply}


def parse_override_reports(reply: dict[str, Any]) -> tuple[OverrideReport, ...]:
    """Return the quorum override reports in a hello or status reply."""
    return undelivered_reports.from_json(reply["reports"], OverrideReport)


def parse_fence_reports(reply: dict[str, Any]) -> tuple[FenceReport, ...]:
    """Return the fence reports in a hello or status reply."""
    return undelivered_reports.from_json(reply.get("notes"), FenceReport)


def _check_reply(reply: dict[str, Any]) -> dict[str, Any]:
    """Return a successful reply, or raise the exception that matches its error code."""
    if reply.get("ok") is True:
        return reply
    error = json_fields.restore_message_codes(str(reply.get("error", "refused")), reply)
    text = msg("guard_client.refused", t"guard: {error}")
    match reply.get("code"):
        case "stale":
            raise StaleEpoch(text)
        case "blocked":
            raise ReleaseBlocked(text)
        case _:
            raise Refused(text)


@asynccontextmanager
async def _abort_connection_on_exit(writer: asyncio.StreamWriter) -> AsyncIterator[None]:
    """Abort the connection at the end of the block, discarding any data that the guard has not read."""
    try:
        yield
    finally:
        writer.transport.abort()
        with anyio.CancelScope(shield=True), contextlib.suppress(OSError):
            await writer.wait_closed()


@asynccontextmanager
async def connect(socket: Path, *, timeout: float = 5.0) -> AsyncIterator[GuardClient]:
    """Connect to the guard, and close the connection at the end of the block.

    ``timeout`` is in seconds and applies to each request. Raise :class:`GuardUnavailable` if no guard is listening.
    """
    try:
        reader, writer = await asyncio.open_unix_connection(socket, limit=protocol.MAX_REPLY_BYTES)
    except OSError as e:
        raise GuardUnavailable(
            msg(
                "guard_client.cannot_connect",
                "guard: cannot connect to {socket}: {output}; check that 'hasys guard run' is running",
                socket=socket,
                output=e.strerror or e,
            )
        ) from None
    client = GuardClient(reader, writer, timeout)
    failure: Exception | None = None
    async with _abort_connection_on_exit(writer), anyio.create_task_group() as tasks:
        tasks.start_soon(client._read_loop)
        try:
            yield client
        except Exception as e:  # re-raised outside the task group to avoid an ExceptionGroup
            failure = e
        finally:
            client._close(msg("guard_client.connection_closed", "guard: connection closed"))
            client.events.close()
            tasks.cancel_scope.cancel()
    if failure is not None:
        raise failure
