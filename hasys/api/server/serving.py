"""gRPC around the services: a server per own address, mutual TLS, every RPC served here (leader) or passed on."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc_health.v1 import health, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from hasys.api.client.auth import CERTIFICATE, FORWARDED, NODE, Authenticator, Caller, request_of
from hasys.api.client.behalf import ON_BEHALF
from hasys.api.client.tls import SERVER_OPTIONS, Identity
from hasys.api.schema.errors import to_status
from hasys.api.schema.kinds import Ref
from hasys.api.server.batching import Batching
from hasys.api.server.calls import Call, Method, Writer, methods
from hasys.api.server.checks import Checks
from hasys.api.server.forwarding import Forwarder, no_leader
from hasys.api.server.gate import Gate
from hasys.api.server.localgroups import LocalGroups
from hasys.api.server.nodes import NodeCalls, Nodes
from hasys.api.server.operations import OperationsService
from hasys.api.server.reads import accepts_stale, answer_confirmed, is_told_by_the_way, stale_request
from hasys.api.server.resources import Resources
from hasys.api.server.status import StatusService, StatusSource
from hasys.api.server.streams import Streams
from hasys.config import Member, NodeConfig
from hasys.model.errors import HasysError, Refused, Unavailable
from hasys.model.networks import LARGE
from hasys.store.figures import Figures
from hasys.store.machine import Changed, Machine
from hasys.store.neighbourhoods import Neighbourhoods
from hasys.store.port import Engine
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

SERVICES = tuple(f"hasys.v1.{name}" for name in ("Resources", "Operations", "Status", "WhatIf", "Nodes", "Maintenance"))
STATUS_GET, STATUS_WATCH = "/hasys.v1.Status/Get", "/hasys.v1.Status/Watch"
"""Answered by any member when there is no leader to ask."""
BATCHED = tuple(f"/hasys.v1.Resources/{name}" for name in ("Apply", "Delete", "Report"))
"""What many may write at once."""
BIND_AGAIN = 1.0
"""Seconds between attempts to listen on an address that this machine does not have yet."""
CALLS = 5_000
"""Most calls at once; more are refused before they are read."""
STOP_GRACE = 0.5
"""Seconds that running calls get when the server stops."""


class ApiServer:
    """The API of one store process. ``run`` serves until cancelled."""

    def __init__(
        self,
        config: NodeConfig,
        engine: Engine,
        machine: Machine,
        hub: WatchHub,
        status_source: StatusSource,
        more: Callable[[Writer], Iterable[Method]] = lambda _: (),
        figures: Figures | None = None,
    ) -> None:
        """``more``: further RPCs, which the rest of the process provides; ``figures`` takes what nodes
        tell beside the replicated state (None: it is not kept)."""
        self._config = config
        self._engine = engine
        self._hub = hub
        self._members = {m.name for m in config.members}
        self._auth = Authenticator(config.cluster_id, {m.name: m.keeps_log for m in config.members})
        self._forwarder = Forwarder(config, engine)
        writer = Writer(engine, config.name)
        streams = Streams()
        self._status = StatusService(machine, status_source, streams, LocalGroups(config, machine).add_to)
        figures = figures or Figures(lambda: 0.0)
        self._neighbourhoods = Neighbourhoods(machine)
        resources = Resources(
            machine, hub, self._neighbourhoods, writer, streams, figures, config.policy, in_etcd=config.etcd is not None
        )
        services = {"Resources": resources, "Operations": OperationsService(machine, writer), "Status": self._status}
        served = [method for name, service in services.items() for method in methods(service, name)]
        self._gate = Gate(machine, writer, self.leads)
        here = map(self._gate.guarded, methods(Nodes(config, streams, machine), "Nodes"))
        self._nodes = NodeCalls(config, self.caller, self._forwarder, here)
        self._router = _Router(self, map(self._gate.guarded, (*served, *more(writer))), self._nodes.handlers)
        alone = Method(STATUS_WATCH, api_pb2.StatusRequest, api_pb2.StatusResponse, stream=self._status.alone)
        self._alone_status = self._gate.guarded(alone)
        self._checks = Checks(
            SERVICES,
            lambda: not self._alone(),
            always=("hasys.v1.Status",),
            led=lambda: self._engine.status().leader is not None and self._is_member(),
        )
        self._batching = Batching()
        self._led = False
        self.bound: dict[str, int] = {}
        """Address -> port, of what is listened on."""
        self.listening = asyncio.Event()
        """Set once there is one on every own address that this machine has."""
        engine.on_change(self._on_change)
        self._machine = machine
        machine.subscribe(self._on_applied)

    def set_members(self, members: Sequence[Member]) -> None:
        """Believe and reach these members from now on."""
        went = self._members - {m.name for m in members}
        self._members = {m.name for m in members}
        self._auth.set_members({m.name: m.keeps_log for m in members})
        self._forwarder.set_members(members)
        self._nodes.set_members(members)
        if went:  # a watch asks who it is for at its beginning alone
            self._end_watches("a member was removed: ask again")

    def denied(self, operation: pb.Operation) -> str:
        """Why who asked for it may not do so any more."""
        return self._gate.denied(operation)

    def status_changed(self) -> None:
        """Tell watchers of the status at once about a change outside the replicated state (leases)."""
        self._status.poke()

    async def run(self) -> None:
        """Listen on every own address; one that is missing on this machine is tried again quietly. Raises ``Refused``
        when the port is taken."""
        servers: dict[str, grpc.aio.Server] = {}
        checks = asyncio.get_running_loop().create_task(self._checks.run())
        try:
            while True:
                for address in self._config.me.addresses:
                    if address not in servers and is_here(address, self._config.me.api_port):
                        servers[address] = await self._listen(address)
                if servers:
                    self.listening.set()
                if len(servers) == len(self._config.me.addresses):
                    await asyncio.Event().wait()
                await asyncio.sleep(BIND_AGAIN)
        finally:
            checks.cancel()
            self._end_watches("the server stops")
            await asyncio.gather(*(server.stop(STOP_GRACE) for server in servers.values()))
            await self._forwarder.close()

    async def _listen(self, address: str) -> grpc.aio.Server:
        # Credentials of its own for each: gRPC asks for the first certificate once, and tells one server of a renewal.
        credentials = Identity(self._config.ca, self._config.certificate, self._config.key).server()
        server = grpc.aio.server(options=list(SERVER_OPTIONS), maximum_concurrent_rpcs=CALLS)
        server.add_generic_rpc_handlers((self._router,))
        health_pb2_grpc.add_HealthServicer_to_server(self._checks, server)
        reflection.enable_server_reflection((*SERVICES, health.SERVICE_NAME, reflection.SERVICE_NAME), server)
        host = f"[{address}]" if ":" in address else address
        try:
            port = server.add_secure_port(f"{host}:{self._config.me.api_port}", credentials)
        except RuntimeError:
            raise Refused(f"API: cannot listen on {address} port {self._config.me.api_port}") from None
        await server.start()
        self.bound[address] = port
        return server

    # ------------------------------------------------------------ leading or not
    def leads(self) -> bool:
        """May this member answer from its own state? Only with evidence of a majority, and of its own term."""
        return self._engine.authority() is not None

    def _on_change(self) -> None:
        leads = self.leads()
        if self._led and not leads:
            self._end_watches("this server leads no longer: ask another")
        self._led = leads
        self._look_for_detour()
        self._forwarder.leader_changed()
        self._status.poke()

    def _end_watches(self, reason: str) -> None:
        self._hub.end_all(reason)
        self._neighbourhoods.end_all(reason)
        self._status.end_all(reason)

    def _on_applied(self, index: int, changes: Sequence[Changed]) -> None:
        if not changes or any(change.ref.kind == "Node" for change in changes):
            self._look_for_detour()

    def _look_for_detour(self) -> None:
        """A node that lost an interface is recorded within milliseconds; the silence of a connection takes a second.
        One that carries small packets alone would come back for ever."""
        ends = (self._config.name, self._engine.status().leader or "")
        nodes = [self._machine.get(Ref("Node", "", name)) for name in ends]
        self._forwarder.take_detour(any(node is not None and _first_way_lost(node.node) for node in nodes))

    def _alone(self) -> bool:
        """Is there nobody to ask, so that this member tells the status that it knows?"""
        return self._forwarder.leaderless() or not self._is_member()

    def _answers_alone(self, status_request: bytes) -> bool:
        """Return whether this member answers the request from its own state, without waiting for a leader."""
        if self._alone():
            return True
        return self._engine.status().leader is None and api_pb2.StatusRequest.FromString(status_request).no_wait

    def _is_member(self) -> bool:
        """Who leads is one, on the word of a majority; the others ask their engine, which costs more."""
        return self.leads() or self._engine.status().member

    def _check_member(self) -> None:
        """Raises ``Unavailable`` on a member that was removed: what it has grows old, and nobody may go by it."""
        if not self._is_member():
            raise Unavailable(f"{self._config.name} is no member of the cluster any more: ask another server")

    # ------------------------------------------------------------ one call
    def caller(self, context: Any) -> Caller:
        shown, said = context.auth_context(), dict(context.invocation_metadata() or ())
        subject, pem = (shown.get(key, (None,))[0] for key in ("x509_subject", "x509_pem_cert"))
        return self._auth.caller(
            subject, said.get(FORWARDED), pem=pem, certificate=said.get(CERTIFICATE, ""), behalf=said.get(ON_BEHALF)
        )

    def _passed_on(self, path: str, context: Any) -> Caller:
        """For whom the leader is asked: for this member itself, while the leader may know no persons."""
        caller = self.caller(context)
        return Caller(NODE, self._config.name) if self._gate.reads_elsewhere(path, caller) else caller

    def unary(self, method: Method) -> Callable[[Message, Any], Any]:
        """The handler of a unary RPC on the leader."""
        serve, batched = method.serve, method.path in BATCHED
        assert serve is not None

        async def handle(request: Message, context: Any) -> Message:
            try:
                number = request_of(context.invocation_metadata())
                call = Call(self.caller(context), context.time_remaining(), request=number)
                if accepts_stale(request):
                    return await serve(request, call)
                if not self.leads():
                    raise Unavailable(no_leader(self._engine, self._config.name))
                if is_told_by_the_way(request):
                    return await serve(request, call)
                answer = self._batching.served(partial(serve, request, call)) if batched else serve(request, call)
                return await answer_confirmed(self._engine, answer, call)
            except HasysError as e:
                await context.abort(*to_status(e))
                raise AssertionError("unreachable") from None

        return handle

    def stream(self, method: Method) -> Callable[[Message, Any], Any]:
        """The handler of a streaming RPC on the leader."""
        stream = method.stream
        assert stream is not None

        async def handle(request: Message, context: Any) -> AsyncIterator[Message]:
            try:
                call = Call(self.caller(context), context.time_remaining())
                async for answer in stream(request, call):
                    yield answer
            except HasysError as e:
                await context.abort(*to_status(e))

        return handle

    def forward_unary(self, method: Method) -> Callable[[bytes, Any], Any]:
        """The handler of a unary RPC on a follower. What may be stale is answered here."""
        path, serve = method.path, method.serve
        assert serve is not None

        async def handle(request: bytes, context: Any) -> bytes:
            try:
                if path == STATUS_GET and self._answers_alone(request):
                    call = Call(self.caller(context), context.time_remaining())
                    status = await serve(api_pb2.StatusRequest.FromString(request), call)
                    if self._answers_alone(request):  # Otherwise a leader has appeared while the status was built.
                        return status.SerializeToString()
                self._check_member()
                if (stale := stale_request(method, request)) is not None:
                    found = await serve(stale, Call(self.caller(context), context.time_remaining()))
                    return found.SerializeToString()
                return await self._forwarder.unary(path, request, self._passed_on(path, context), context)
            except HasysError as e:
                await context.abort(*to_status(e))
                raise AssertionError("unreachable") from None

        return handle

    def forward_stream(self, path: str) -> Callable[[bytes, Any], Any]:
        """The handler of a streaming RPC on a follower."""

        async def handle(request: bytes, context: Any) -> AsyncIterator[bytes]:
            try:
                if path == STATUS_WATCH and self._alone():
                    call = Call(self.caller(context), context.time_remaining())
                    assert self._alone_status.stream is not None
                    async for answer in self._alone_status.stream(api_pb2.StatusRequest.FromString(request), call):
                        if not self._alone():  # This answer would show a majority and no group that runs.
                            raise Unavailable("there is a leader again: ask anew")
                        yield answer.SerializeToString()
                self._check_member()
                async for item in self._forwarder.stream(path, request, self._passed_on(path, context), context):
                    yield item
            except HasysError as e:
                await context.abort(*to_status(e))

        return handle


def _first_way_lost(node: pb.Node) -> bool:
    """Is the node, by the leader's record, not reached at its first address, or not with large packets?"""
    first = node.spec.addresses[0] if node.spec.addresses else ""
    return bool(node.status.networks) or any(place in (first, f"{first} {LARGE}") for place in node.status.cut)


def is_here(address: str, port: int) -> bool:
    """Does this machine have the address? Raises ``Refused`` when it has, but the port is taken."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
            probe.listen(1)
        except OSError as e:
            if e.errno == errno.EADDRINUSE:
                raise Refused(
                    f"API: {address} port {port} is in use: stop the other process, or change the port"
                ) from None
            return False
    return True


class _Router(grpc.GenericRpcHandler):  # type: ignore[type-arg]  # generic in the stubs alone
    """Chooses per call: served here, or passed on without even parsing it."""

    def __init__(self, server: ApiServer, methods: Iterable[Method], always: Mapping[str, Any]) -> None:
        """``always``: handlers that find their way themselves."""
        self._leads = server.leads
        self._here = dict(always)
        self._away = dict(always)
        for method in methods:
            parse, write = method.request.FromString, method.response.SerializeToString
            if method.stream is None:
                self._here[method.path] = grpc.unary_unary_rpc_method_handler(server.unary(method), parse, write)
                self._away[method.path] = grpc.unary_unary_rpc_method_handler(server.forward_unary(method))
            else:
                self._here[method.path] = grpc.unary_stream_rpc_method_handler(server.stream(method), parse, write)
                self._away[method.path] = grpc.unary_stream_rpc_method_handler(server.forward_stream(method.path))

    def service(self, handler_call_details: Any) -> Any:
        return (self._here if self._leads() else self._away).get(handler_call_details.method)
