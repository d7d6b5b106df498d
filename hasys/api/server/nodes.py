"""The Nodes service: what one machine has, and what hasys's own processes there write.

Each store answers for its own machine, through a process of its own that may hang without harm; of others it passes the
call on. No leader is needed for it: these are the questions of somebody who looks for a fault.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from hasys.api.client.auth import Caller
from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from hasys.api.schema.errors import Invalid, from_status, to_status
from hasys.api.schema.kinds import Ref
from hasys.api.schema.validation import check_objects
from hasys.api.server.calls import CallContext, RpcMethod
from hasys.api.server.forwarding import Forwarder, grpc_target
from hasys.api.server.streams import StreamLimiter
from hasys.config import Member, NodeConfig
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.store.machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

HELPER_COMMAND = (sys.executable, "-P", "-m", "hasys.cli.tell")
"""The program that looks."""
MAX_PATHS = 100
"""Most paths of one question."""
DEFAULT_LOG_LINES = 100
"""Of a log, when nothing is said."""
MAX_LOG_LINES = 100_000
INVENTORY_TIMEOUT = 12.0
"""Seconds for an inventory."""
TRY_MONITOR_TIMEOUT = 18.0
"""The same for a monitor that is tried, which may take eight of them."""
MAX_CONCURRENT_HELPERS = 2
"""Inventories that are made side by side; more wait."""
LOG_CHUNK_BYTES = 64 * 1024
"""Bytes of a log in one answer."""


class NodesService:
    """Of this machine."""

    def __init__(self, config: NodeConfig, streams: StreamLimiter, machine: ClusterStateMachine) -> None:
        self._config = config
        self._streams = streams
        self._machine = machine
        self._helper_slots = asyncio.Semaphore(MAX_CONCURRENT_HELPERS)

    async def inventory(self, request: api.InventoryRequest, call: CallContext) -> api.InventoryResponse:
        """What it has now. Raises ``Refused`` when that cannot be found out soon."""
        call.caller.require_admin("look into machines")
        invalid = [path for path in request.paths if not path.startswith("/") or "\0" in path]
        if invalid or len(request.paths) > MAX_PATHS:
            raise Invalid(
                (), f"paths: at most {MAX_PATHS}, each from / on" + (f", not {invalid[0][:80]!r}" if invalid else "")
            )
        async with (
            self._helper_slots,
            self._run_helper("inventory", "--", str(self._config.path), *request.paths) as child,
        ):
            try:
                async with asyncio.timeout(INVENTORY_TIMEOUT):
                    output, _ = await child.communicate()
                return api.InventoryResponse.FromString(output if child.returncode == 0 else b"\xff")
            except (TimeoutError, DecodeError):
                raise Refused(f"{self._config.name} could not say within {INVENTORY_TIMEOUT:g} s what it has") from None

    async def try_monitor(self, request: api.TryMonitorRequest, call: CallContext) -> api.TryMonitorResponse:
        """What it sees here now. Raises ``Invalid`` for one that could not be stored, ``NotFound``, ``Refused``."""
        call.caller.require_admin("try monitors")
        objects = api.ListResponse(objects=self._monitor_inputs(request)).SerializeToString()
        async with (
            self._helper_slots,
            self._run_helper("monitor", "--", str(self._config.path), with_stdin=True) as child,
        ):
            try:
                async with asyncio.timeout(TRY_MONITOR_TIMEOUT):
                    output, _ = await child.communicate(objects)
                return api.TryMonitorResponse.FromString(output if child.returncode == 0 else b"\xff")
            except (TimeoutError, DecodeError):
                raise Refused(
                    f"{self._config.name} could not say within {TRY_MONITOR_TIMEOUT:g} s what it sees"
                ) from None

    def _monitor_inputs(self, request: api.TryMonitorRequest) -> list[pb.Object]:
        """The monitor, its group with all that belongs to it, and the group that it asks about."""
        stored = self._machine.get(Ref("Monitor", request.group, request.name))
        if request.HasField("spec"):
            monitor = requested_monitor(request)
            if faults := check_objects([monitor], self._machine):
                raise Invalid(faults)
        elif stored is None:
            raise NotFound(f"Monitor {request.name[:80]!r} does not exist in group {request.group[:80]!r}")
        else:
            monitor = stored
        group = self._machine.group(request.group)
        if group is None or all(entry.name != self._config.name for entry in group.spec.nodes):
            raise Refused(f"group {request.group} never runs on {self._config.name}: name one of its nodes")
        if monitor.monitor.spec.HasField("copy"):
            raise Refused("the copies of a database are judged all the time: 'hasys status' says how they are")
        watched_group = self._machine.group(monitor.monitor.spec.group.name)
        groups = [pb.Object(group=entry) for entry in (group, watched_group) if entry is not None]
        return [monitor, *groups, *self._machine.members_of(request.group).values()]

    async def logs(self, request: api.LogsRequest, call: CallContext) -> AsyncIterator[api.LogsResponse]:
        """Whole lines, the newest of them first in one piece; as fast as they are read."""
        call.caller.require_admin("read logs")
        lines = str(min(request.lines or DEFAULT_LOG_LINES, MAX_LOG_LINES))
        follow = ["--follow"] if request.follow else []
        with self._streams.track(call.caller):
            async with self._run_helper("log", *follow, "--", str(self._config.path), lines) as child:
                assert child.stdout is not None
                partial_line = b""
                while block := await child.stdout.read(LOG_CHUNK_BYTES):
                    complete, newline, partial_line = (partial_line + block).rpartition(b"\n")
                    if complete or newline:
                        yield api.LogsResponse(text=complete + newline)
                if partial_line:
                    yield api.LogsResponse(text=partial_line)

    @contextlib.asynccontextmanager
    async def _run_helper(self, *args: str, with_stdin: bool = False) -> AsyncIterator[asyncio.subprocess.Process]:
        """A process of ``hasys.cli.tell``, which ends with the question. ``with_stdin``: it reads more of that."""
        devnull, pipe = asyncio.subprocess.DEVNULL, asyncio.subprocess.PIPE
        child = await asyncio.create_subprocess_exec(
            *HELPER_COMMAND, *args, stdin=pipe if with_stdin else devnull, stdout=pipe, stderr=devnull
        )
        try:
            yield child
        finally:
            with contextlib.suppress(ProcessLookupError):
                child.kill()


class NodesRouter:
    """Handlers of that service on every member, whoever leads: answered here, or passed on to the node."""

    def __init__(
        self,
        config: NodeConfig,
        authenticate: Callable[[Any], Caller],
        forwarder: Forwarder,
        methods: Iterable[RpcMethod],
    ) -> None:
        self._config = config
        self._authenticate = authenticate
        self._forwarder = forwarder
        self._members: Mapping[str, Member] = {m.name: m for m in config.members}
        self._identity = TlsIdentity(config.ca, config.certificate, config.key)
        self.handlers = {
            method.path: grpc.unary_unary_rpc_method_handler(self._unary_handler(method))
            if method.stream is None
            else grpc.unary_stream_rpc_method_handler(self._stream_handler(method))
            for method in methods
        }

    def set_members(self, members: Iterable[Member]) -> None:
        self._members = {m.name: m for m in members}

    def _unary_handler(self, method: RpcMethod) -> Callable[[bytes, Any], Any]:
        serve = method.serve
        assert serve is not None

        async def handle(raw: bytes, context: Any) -> bytes:
            try:
                request, caller = _parse_request(method, raw), self._authenticate(context)
                if self._is_local(request.node):
                    response = await serve(request, CallContext(caller, context.time_remaining()))
                    return response.SerializeToString()
                if not self._config.me.has_store:
                    return await self._forwarder.unary(method.path, raw, caller, context)
                remaining = context.time_remaining()
                async with self._channel(request.node) as channel:
                    forwarded: bytes = await channel.unary_unary(method.path, None, None)(
                        raw,
                        timeout=2 * INVENTORY_TIMEOUT if remaining is None else remaining,
                        metadata=caller.forwarding_metadata(),
                    )
                return forwarded
            except grpc.aio.AioRpcError as e:
                await context.abort(*to_status(_forwarding_error(request.node, e)))
            except HasysError as e:
                await context.abort(*to_status(e))
            raise AssertionError("unreachable")

        return handle

    def _stream_handler(self, method: RpcMethod) -> Callable[[bytes, Any], Any]:
        stream = method.stream
        assert stream is not None

        async def handle(raw: bytes, context: Any) -> AsyncIterator[bytes]:
            try:
                request, caller = _parse_request(method, raw), self._authenticate(context)
                if self._is_local(request.node):
                    async with contextlib.aclosing(
                        stream(request, CallContext(caller, context.time_remaining()))
                    ) as responses:  # type: ignore[type-var]
                        async for response in responses:
                            yield response.SerializeToString()
                elif not self._config.me.has_store:
                    async for item in self._forwarder.stream(method.path, raw, caller, context):
                        yield item
                else:
                    async with self._channel(request.node) as channel:
                        call = channel.unary_stream(method.path, None, None)(raw, metadata=caller.forwarding_metadata())
                        async for item in call:
                            yield item
            except grpc.aio.AioRpcError as e:
                await context.abort(*to_status(_forwarding_error(request.node, e)))
            except HasysError as e:
                await context.abort(*to_status(e))

        return handle

    def _is_local(self, node: str) -> bool:
        """Raises ``NotFound`` for a name that is no member's."""
        if node in ("", self._config.name):
            return True
        if node not in self._members:
            raise NotFound(f"Node {node[:80]!r} does not exist")
        return False

    @contextlib.asynccontextmanager
    async def _channel(self, node: str) -> AsyncIterator[grpc.aio.Channel]:
        """For one call: these are rare."""
        self._identity.reload()
        options = [*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", node)]
        async with grpc.aio.secure_channel(
            grpc_target(self._members[node]), self._identity.client_credentials(), options=options
        ) as channel:
            yield channel


def requested_monitor(request: api.TryMonitorRequest) -> pb.Object:
    """The object that it would be."""
    metadata = pb.Metadata(name=request.name, group=request.group)
    return pb.Object(monitor=pb.Monitor(metadata=metadata, spec=request.spec))


def _parse_request(method: RpcMethod, raw: bytes) -> Any:
    try:
        return method.request.FromString(raw)
    except DecodeError:
        raise Invalid((), "the request cannot be read") from None


def _forwarding_error(node: str, error: grpc.aio.AioRpcError) -> HasysError:
    """What the node refused is its word; a broken connection is a refusal too: trying elsewhere would not mend it."""
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return Refused(f"{node} runs a version that cannot say this: finish the upgrade first")
    converted = from_status(error)
    if isinstance(converted, Unavailable | Unknown):
        return Refused(f"{node} does not answer: {error.details() or 'the connection broke'}")
    return converted
