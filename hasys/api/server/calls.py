"""What an RPC looks like to the services: the caller, the time left, and a way to change the replicated state."""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.client.auth import Caller
from hasys.api.schema.convert import now
from hasys.api.schema.errors import Invalid, TooLarge
from hasys.model.errors import Conflict, HasysError, NotFound, Refused
from hasys.store.port import ConsensusEngine
from hasys.v1 import api_pb2, store_pb2

MAX_WRITE_SECONDS = 10.0
"""Seconds that a write may wait for a majority when the client sets no deadline or a later one."""
MAX_LOG_COMMAND_BYTES = 4 * 1024 * 1024
"""Largest command in the log."""


@dataclass(slots=True)
class CallContext:
    """Circumstances of one RPC."""

    caller: Caller
    time_left: float | None
    """Seconds until the client's deadline; None when it has none."""
    committed: bool = False
    """The answer comes from the log: what it says was decided by a majority."""
    request_id: str = ""
    """The number that the client gave this request, whichever server it is sent to; empty: none."""

    @property
    def command_id(self) -> str:
        """The same for every sending of this request, and for no other one; empty when its client gave none."""
        return f"{self.caller.actor}/{self.request_id}" if self.request_id else ""


@dataclass(frozen=True, slots=True)
class RpcMethod:
    """One RPC: its path, messages, and the function that serves it on the leader."""

    path: str
    request: type[Message]
    response: type[Message]
    serve: Callable[[Any, CallContext], Awaitable[Message]] | None = None
    stream: Callable[[Any, CallContext], AsyncIterator[Message]] | None = None
    """Exactly one of ``serve`` and ``stream`` is set."""


def service_methods(service: object, name: str) -> Iterator[RpcMethod]:
    """The RPCs of that service of the schema; its methods serve those that are called as they are."""
    descriptor = api_pb2.DESCRIPTOR.services_by_name[name]
    for rpc in descriptor.methods:
        serve = getattr(service, re.sub(r"\B([A-Z])", r"_\1", rpc.name).lower())
        messages = GetMessageClass(rpc.input_type), GetMessageClass(rpc.output_type)
        handler = {"stream" if rpc.server_streaming else "serve": serve}
        yield RpcMethod(f"/{descriptor.full_name}/{rpc.name}", *messages, **handler)


class CommandWriter:
    """Proposes commands and turns their outcomes into errors."""

    def __init__(self, engine: ConsensusEngine, name: str) -> None:
        self._engine = engine
        self.name = name
        """Of this member."""
        self._prefix = f"{name}-{secrets.token_hex(6)}"
        self._serial = 0

    async def write(self, call: CallContext, mutations: Sequence[store_pb2.Mutation], *, part: int = 0) -> int:
        """Commit the mutations as one command; returns its resource version. Raises what the outcome says. ``part``:
        of a request that may need several commands. A request that is sent again gets the outcome of its first
        command, if that was applied: nothing is done twice."""
        self._serial += 1
        command_id = f"{call.command_id}/{part}" if call.command_id and part else call.command_id
        command = store_pb2.Command(
            id=command_id or f"{self._prefix}-{self._serial}", actor=call.caller.actor, time=now(), mutations=mutations
        ).SerializeToString()
        if len(command) > MAX_LOG_COMMAND_BYTES:
            raise TooLarge(f"the change is larger than {MAX_LOG_COMMAND_BYTES >> 20} MiB: split it")
        timeout = MAX_WRITE_SECONDS if call.time_left is None else min(call.time_left, MAX_WRITE_SECONDS)
        applied = await self._engine.propose(command, timeout=timeout)
        call.committed = True
        return check_outcome(applied.response)


def check_outcome(encoded: bytes) -> int:
    """The resource version of a command that was done. Raises what it was refused with."""
    outcome = store_pb2.Outcome.FromString(encoded)
    if outcome.done:
        return outcome.resource_version
    raise outcome_error(outcome)


def outcome_error(outcome: store_pb2.Outcome) -> HasysError:
    match outcome.code:
        case "Conflict" | "Exists":
            return Conflict(outcome.message)
        case "NotFound":
            return NotFound(outcome.message)
        case "Invalid":
            return Invalid((), outcome.message)
        case "TooLarge":
            return TooLarge(outcome.message)
    return Refused(outcome.message)
