"""The interface between the RPC layer and the services: the call context, and writes to the replicated state."""

import re
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema.errors import Invalid, TooLarge
from hasys.api.schema.protobuf_time_conversion import now
from hasys.model.coded_messages import msg, restore_codes
from hasys.model.errors import Conflict, HasysError, NotFound, Refused
from hasys.store.interfaces import ConsensusEngine
from hasys.v1 import api_pb2, store_pb2

MAX_WRITE_SECONDS = 10.0
"""The longest time that a write waits for a majority, even if the client's deadline is later or absent."""
MAX_LOG_COMMAND_BYTES = 4 * 1024 * 1024
"""The size limit of a command in the log."""


@dataclass(slots=True)
class CallContext:
    """The context of one RPC."""

    caller: Caller
    time_left: float | None
    """The seconds until the client's deadline, or None if there is none."""
    committed: bool = False
    """Whether the response comes from a committed log entry, so that a majority has confirmed it."""
    request_id: str = ""
    """The ID that the client sends with every attempt of this request, to any server. Empty if there is none."""
    peer_certificate: bytes = b""
    """In the Nodes service, the certificate of the connection in PEM format."""

    @property
    def command_id(self) -> str:
        """An ID that is unique to this request and the same for all of its attempts. Empty without a request ID."""
        return f"{self.caller.actor}/{self.request_id}" if self.request_id else ""


@dataclass(frozen=True, slots=True)
class RpcMethod:
    """One RPC, with its path, its message types and the handler that serves it on the leader."""

    path: str
    request: type[Message]
    response: type[Message]
    serve: Callable[[Any, CallContext], Awaitable[Message]] | None = None
    stream: Callable[[Any, CallContext], AsyncIterator[Message]] | None = None
    """Exactly one of ``serve`` and ``stream`` is set."""


def service_methods(service: object, name: str) -> Iterator[RpcMethod]:
    """Yield the RPCs of the named protobuf service, each bound to the method of ``service`` with its snake_case
    name.
    """
    descriptor = api_pb2.DESCRIPTOR.services_by_name[name]
    for rpc in descriptor.methods:
        serve = getattr(service, re.sub(r"\B([A-Z])", r"_\1", rpc.name).lower())
        messages = GetMessageClass(rpc.input_type), GetMessageClass(rpc.output_type)
        handler = {"stream" if rpc.server_streaming else "serve": serve}
        yield RpcMethod(f"/{descriptor.full_name}/{rpc.name}", *messages, **handler)


class CommandWriter:
    """The component that proposes commands to the log and turns failed outcomes into exceptions."""

    def __init__(self, engine: ConsensusEngine, name: str) -> None:
        self._engine = engine
        self.name = name
        """The name of this member."""
        self._prefix = f"{name}-{secrets.token_hex(6)}"
        self._serial = 0

    async def write(self, call: CallContext, mutations: Sequence[store_pb2.Mutation], *, part: int = 0) -> int:
        """Commit the mutations as one command and return its resource version. Raise an error if it is refused.

        ``part`` distinguishes the commands of a request that needs several. A repeated request receives the outcome of
        its first command if that was applied, so nothing is applied twice.
        """
        self._serial += 1
        command_id = f"{call.command_id}/{part}" if call.command_id and part else call.command_id
        command = store_pb2.Command(
            id=command_id or f"{self._prefix}-{self._serial}", actor=call.caller.actor, time=now(), mutations=mutations
        ).SerializeToString()
        if len(command) > MAX_LOG_COMMAND_BYTES:
            raise TooLarge(
                msg(
                    "api.change_too_large",
                    "the change is larger than {maximum} MiB: split it",
                    maximum=MAX_LOG_COMMAND_BYTES >> 20,
                )
            )
        timeout = MAX_WRITE_SECONDS if call.time_left is None else min(call.time_left, MAX_WRITE_SECONDS)
        applied = await self._engine.propose(command, timeout=timeout)
        call.committed = True
        return committed_version_or_raise(applied.response)


def committed_version_or_raise(encoded: bytes) -> int:
    """Return the resource version of a command that succeeded. Raise the matching error if it was refused."""
    outcome = store_pb2.Outcome.FromString(encoded)
    if outcome.done:
        return outcome.resource_version
    raise outcome_error(outcome)


def outcome_error(outcome: store_pb2.Outcome) -> HasysError:
    message = restore_codes(outcome.message, outcome.codes)
    match outcome.code:
        case "Conflict" | "Exists":
            return Conflict(message)
        case "NotFound":
            return NotFound(message)
        case "Invalid":
            return Invalid((), message)
        case "TooLarge":
            return TooLarge(message)
    return Refused(message)
