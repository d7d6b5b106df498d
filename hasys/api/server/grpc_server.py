"""The gRPC server. It listens on each of the node's addresses with mutual TLS, and serves or forwards every RPC.

The leader serves calls itself. A follower forwards them to the leader.
"""

import asyncio
import errno
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc_health.v1 import health, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from hasys.api.client.caller_certificate_identity import (
    CERTIFICATE_KEY,
    FORWARDED_KEY,
    NODE,
    Authenticator,
    Caller,
    get_request_id,
)
from hasys.api.client.impersonation import ON_BEHALF_KEY, REQUESTER_KEY
from hasys.api.client.tls import SERVER_OPTIONS, TlsIdentity
from hasys.api.schema.errors import to_status
from hasys.api.schema.kinds import Ref
from hasys.api.server.adoptions_service import AdoptionsService
from hasys.api.server.authorization import Authorizer
from hasys.api.server.call_context import CallContext, CommandWriter, RpcMethod, service_methods
from hasys.api.server.client_certificates import TrustedIssuers
from hasys.api.server.command_tracker import CommandTracker
from hasys.api.server.differences_service import DifferencesService
from hasys.api.server.forwarding import Forwarder, no_leader_message
from hasys.api.server.health_service import HealthService
from hasys.api.server.linearizable_reads import (
    accepts_stale,
    is_metrics_only_report,
    parse_stale_request,
    respond_if_still_leader,
)
from hasys.api.server.local_observer import LocalObserver
from hasys.api.server.lone_leader import require_connected_leader
from hasys.api.server.node_diagnostics_service import NodesRouter, NodesService, is_on_network
from hasys.api.server.operations_service import OperationsService
from hasys.api.server.resources_service import ResourcesService
from hasys.api.server.status_service import StatusBuilder, StatusService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.api.server.tasks_service import TasksService
from hasys.api.server.tunnel_server import AuthContext, TunnelServer
from hasys.api.server.write_call_batching import WriteBatcher
from hasys.config import Member, NodeConfig
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable
from hasys.model.network_faults import LostTraffic, PathFault
from hasys.portable import sockets
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.interfaces import ConsensusEngine
from hasys.store.node_watches import NodeWatches
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

SERVICES = tuple(
    f"hasys.v1.{name}"
    for name in ("Resources", "Operations", "Status", "WhatIf", "Differences", "Nodes", "Tasks", "Maintenance")
)
STATUS_GET, STATUS_WATCH = "/hasys.v1.Status/Get", "/hasys.v1.Status/Watch"
"""The RPCs that any member serves from local state when there is no leader."""
BATCHED_METHODS = tuple(f"/hasys.v1.Resources/{name}" for name in ("Apply", "Delete", "Report"))
"""The RPCs with which many clients may write at once."""
BIND_RETRY_SECONDS = 1.0
"""The interval between attempts to listen on an address that this machine does not have yet."""
MAX_CONCURRENT_CALLS = 5_000
"""Calls beyond this limit are refused before they are read."""
STOP_GRACE_SECONDS = 0.5
"""The time that running calls get to finish when the server stops."""


class ApiServer:
    """The API server of one store process. :meth:`run` serves until it is cancelled."""

    def __init__(
        self,
        config: NodeConfig,
        engine: ConsensusEngine,
        machine: ClusterStateMachine,
        hub: WatchHub,
        status_source: StatusBuilder,
        extra_methods: Callable[[CommandWriter], Iterable[RpcMethod]] = lambda _: (),
        metrics: StoreMetrics | None = None,
        *,
        private_target: str = "",
        get_view: Callable[[], ClusterView | None] = lambda: None,
    ) -> None:
        """``extra_methods`` supplies the RPCs that other parts of the process implement.

        ``metrics`` receives the node reports that are not part of the replicated state. With None, they are discarded.
        ``private_target`` is the gRPC address that replaces the member's own on a shared witness.
        ``get_view`` returns the leader's view of the cluster, or None on another member.
        """
        self._config = config
        self._engine = engine
        self._hub = hub
        self._private_target = private_target
        self._members = {m.name for m in config.members}
        self._auth = Authenticator(
            config.cluster_id,
            {m.name: m.has_store for m in config.members},
            lambda: cluster.status.removed_servers if (cluster := machine.cluster()) is not None else (),
            lambda: cluster.status.replaced_servers if (cluster := machine.cluster()) is not None else {},
        )
        self._issuers = TrustedIssuers(config.ca)
        self.tunnel = TunnelServer(config, self._issuers, self._create_server)
        self._forwarder = Forwarder(config, engine)
        writer = CommandWriter(engine, config.name)
        streams = StreamLimiter()
        differences = DifferencesService(machine, writer, config.lease_secret, get_view=get_view)
        observer = LocalObserver(config)
        self._status = StatusService(
            machine,
            status_source,
            streams,
            observer.add_to_status,
            differences.complete_status,
        )
        metrics = metrics or StoreMetrics(lambda: 0.0)
        self._node_watches = NodeWatches(machine)
        resources = ResourcesService(
            machine,
            hub,
            self._node_watches,
            writer,
            streams,
            metrics,
            config.initial_policy,
            in_etcd=config.etcd is not None,
            initial_timing=config.initial_cluster_timing(),
            get_view=get_view,
        )
        resources.find_observer = lambda: None if self.is_leader() else observer
        self._commands = CommandTracker(machine, writer, self.is_leader)
        services = {
            "Resources": resources,
            "Adoptions": AdoptionsService(machine, writer, resources),
            "Operations": OperationsService(
                machine, writer, self._commands, lambda: require_connected_leader(config, machine, engine)
            ),
            "Status": self._status,
            "Differences": differences,
        }
        served = [method for name, service in services.items() for method in service_methods(service, name)]
        self._authorizer = Authorizer(machine, writer, self.is_leader)
        nodes = NodesService(config, streams, machine, is_shared=bool(private_target))
        self._tasks = TasksService(config, self._authorizer.is_administrator, is_shared=bool(private_target))
        node_methods = map(
            self._authorizer.wrap_with_authorization,
            (*service_methods(nodes, "Nodes"), *service_methods(self._tasks, "Tasks")),
        )
        self._nodes = NodesRouter(config, self.authenticate, self._auth_context, self._forwarder, node_methods)
        resources.address_probes = self._nodes if is_on_network(config.me) else None
        self._router = _Router(
            self, map(self._authorizer.wrap_with_authorization, (*served, *extra_methods(writer))), self._nodes.handlers
        )
        local_watch = RpcMethod(
            STATUS_WATCH, api_pb2.StatusRequest, api_pb2.StatusResponse, stream=self._status.watch_local
        )
        self._local_status = self._authorizer.wrap_with_authorization(local_watch)
        self._health = HealthService(
            SERVICES,
            lambda: not self._is_isolated(),
            local_services=("hasys.v1.Status",),
            has_leader=lambda: self._engine.status().leader is not None and self._is_member(),
        )
        self._batcher = WriteBatcher()
        self._was_leader = False
        self.may_compete: Callable[[str], bool] = lambda node: False
        """Returns whether a node may have continued alone too."""
        self.bound: dict[str, int] = {}
        """The port on which the server listens, by address."""
        self.listening = asyncio.Event()
        """Set once the server listens on all configured addresses that this machine currently has."""
        engine.on_change(self._on_engine_change)
        self._machine = machine
        machine.subscribe(self._on_applied)

    def set_members(self, members: Sequence[Member]) -> None:
        """Replace the set of members that are trusted and to which calls can be forwarded."""
        removed = self._members - {m.name for m in members}
        self._members = {m.name for m in members}
        self._auth.set_members({m.name: m.has_store for m in members})
        self._forwarder.set_members(members)
        self._nodes.set_members(members)
        if removed:  # a watch is authenticated only when it starts
            self._end_watches(msg("api.member_removed", "a member was removed: try again"))

    def operation_denial_reason(self, operation: pb.Operation) -> str:
        """Return why the operation's requester is no longer authorized for it, or "" if they still are."""
        return self._authorizer.operation_denial_reason(operation)

    def notify_status_change(self) -> None:
        """Notify status watchers immediately of a change outside the replicated state, such as a lease."""
        self._status.notify_change()

    async def run(self) -> None:
        """Listen on all of the node's addresses, and silently retry those that the machine does not have yet.

        Raise ``Refused`` if the port is in use.
        """
        servers: dict[str, grpc.aio.Server] = {}
        background = (self._health.run(), self._tasks.prune_periodically(), self._commands.run())
        tasks = [asyncio.create_task(coroutine) for coroutine in background]
        try:
            while True:
                await self._listen_on_new_addresses(servers)
                await asyncio.sleep(BIND_RETRY_SECONDS)
                if self._issuers.has_new_retirement():  # gRPC can end open connections only by stopping a server.
                    self._end_watches(msg("api.shutting_down", "the server is shutting down"))
                    await asyncio.gather(*(server.stop(STOP_GRACE_SECONDS) for server in servers.values()))
                    await self.tunnel.stop(STOP_GRACE_SECONDS)
                    servers.clear()
        finally:
            for task in tasks:
                task.cancel()
            self._end_watches(msg("api.shutting_down", "the server is shutting down"))
            await asyncio.gather(*(server.stop(STOP_GRACE_SECONDS) for server in servers.values()))
            await self.tunnel.close(STOP_GRACE_SECONDS)
            await self._forwarder.close()

    async def _listen_on_new_addresses(self, servers: dict[str, grpc.aio.Server]) -> None:
        me = self._config.me
        for address in (self._private_target,) if self._private_target else me.addresses:
            if address not in servers and (self._private_target or is_local_address(address, me.api_port)):
                servers[address] = await self._listen(address)
        if servers:
            self.listening.set()

    def _create_server(self) -> grpc.aio.Server:
        server = grpc.aio.server(options=list(SERVER_OPTIONS), maximum_concurrent_rpcs=MAX_CONCURRENT_CALLS)
        server.add_generic_rpc_handlers((self._router,))
        health_pb2_grpc.add_HealthServicer_to_server(self._health, server)
        return server

    async def _listen(self, address: str) -> grpc.aio.Server:
        # Each server needs its own credentials: gRPC fetches the first certificate once and tells only one server of a
        # renewal.
        credentials = TlsIdentity(self._config.ca, self._config.certificate, self._config.key).server_credentials()
        server = self._create_server()
        reflection.enable_server_reflection((*SERVICES, health.SERVICE_NAME, reflection.SERVICE_NAME), server)
        host = f"[{address}]" if ":" in address else address
        try:
            port = server.add_secure_port(self._private_target or f"{host}:{self._config.me.api_port}", credentials)
        except RuntimeError:
            raise Refused(
                msg(
                    "api.listen_failed",
                    "API: cannot listen on {address} port {port}",
                    address=address,
                    port=self._config.me.api_port,
                )
            ) from None
        await server.start()
        self.bound[address] = port
        return server

    # ------------------------------------------------------------ leadership
    def is_leader(self) -> bool:
        """Return whether this member has proof that it leads in its own term, and so may respond from its state."""
        return self._engine.leadership_proof() is not None

    def _on_engine_change(self) -> None:
        is_leader = self.is_leader()
        if self._was_leader and not is_leader:
            self._end_watches(msg("api.leadership_lost", "this server is no longer the leader: try another server"))
        self._was_leader = is_leader
        self._select_leader_address()
        self._forwarder.on_leader_change()
        self._status.notify_change()

    def _end_watches(self, reason: str) -> None:
        self._hub.end_all(reason)
        self._node_watches.end_all(reason)
        self._status.end_all_streams(reason)

    def _on_applied(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes or any(change.ref.kind == "Node" for change in changes):
            self._select_leader_address()

    def _select_leader_address(self) -> None:
        """Prefer the leader's other address if the stored state shows that the first path is down.

        The loss of an interface is recorded within milliseconds, whereas a dead connection takes a second to notice. A
        path that carries only small packets would be reconnected forever.
        """
        endpoints = (self._config.name, self._engine.status().leader or "")
        nodes = [self._machine.get(Ref("Node", "", name)) for name in endpoints]
        self._forwarder.switch_to_last_leader_address(
            any(node is not None and _is_first_path_down(node.node) for node in nodes)
        )

    def _is_isolated(self) -> bool:
        """Return whether there is no leader to forward to, so that this member serves its last known status."""
        return self._forwarder.is_leaderless() or not self._is_member()

    def _responds_locally(self, status_request: bytes) -> bool:
        """Return whether this member answers the request from its own state, without waiting for a leader."""
        if self._is_isolated():
            return True
        return self._engine.status().leader is None and api_pb2.StatusRequest.FromString(status_request).no_wait

    def _is_member(self) -> bool:
        """Return whether this server is still a member of the cluster.

        A leader is one by its majority; the check in the engine costs more.
        """
        return self.is_leader() or self._engine.status().is_member

    def _require_still_member(self) -> None:
        """Raise ``Unavailable`` if this member was removed, because its state is outdated and must not be relied on."""
        if not self._is_member():
            raise Unavailable(
                msg(
                    "api.server_removed",
                    "{node} is no longer a member of the cluster: try another server",
                    node=self._config.name,
                )
            )

    # ------------------------------------------------------------ handlers
    def _auth_context(self, context: Any) -> AuthContext:
        """Return the caller's certificate, which gRPC does not know if the call has come through the tunnel."""
        auth_context: AuthContext = context.auth_context()
        return auth_context if "x509_subject" in auth_context else self.tunnel.auth_context(context)

    def authenticate(self, context: Any) -> Caller:
        auth_context, metadata = self._auth_context(context), dict(context.invocation_metadata() or ())
        subject, pem = (auth_context.get(key, (None,))[0] for key in ("x509_subject", "x509_pem_cert"))
        caller = self._auth.authenticate(
            subject,
            metadata.get(FORWARDED_KEY),
            pem=pem,
            certificate=metadata.get(CERTIFICATE_KEY, ""),
            on_behalf=metadata.get(ON_BEHALF_KEY),
            requester=metadata.get(REQUESTER_KEY, ""),
        )
        if pem and caller.role != NODE:  # The calls of agents are frequent, and must not wait for a disk.
            self._issuers.check(pem)
        return caller

    def _require_same_generation(self, method: RpcMethod, caller: Caller) -> None:
        """Refuse the agent of another survivor, which would replace its replicas before an operator has chosen."""
        if caller.role == NODE and self.may_compete(caller.name) and method.path.startswith("/hasys.v1.Resources/"):
            raise Unavailable(msg("api.not_rejoined", "the store of {node} has not rejoined yet", node=caller.name))

    def leader_unary_handler(self, method: RpcMethod) -> Callable[[Message, Any], Any]:
        """Return the handler of a unary RPC on the leader."""
        serve, batched = method.serve, method.path in BATCHED_METHODS
        assert serve is not None

        async def handle(request: Message, context: Any) -> Message:
            try:
                request_id = get_request_id(context.invocation_metadata())
                call = CallContext(self.authenticate(context), context.time_remaining(), request_id=request_id)
                self._require_same_generation(method, call.caller)
                if accepts_stale(request):
                    return await serve(request, call)
                if not self.is_leader():
                    raise Unavailable(no_leader_message(self._engine, self._config.name))
                if is_metrics_only_report(request):
                    return await serve(request, call)
                pending = self._batcher.run(partial(serve, request, call)) if batched else serve(request, call)
                return await respond_if_still_leader(self._engine, pending, call)
            except HasysError as e:
                await context.abort(*to_status(e))
                raise AssertionError("unreachable") from None

        return handle

    def leader_stream_handler(self, method: RpcMethod) -> Callable[[Message, Any], Any]:
        """Return the handler of a streaming RPC on the leader."""
        stream = method.stream
        assert stream is not None

        async def handle(request: Message, context: Any) -> AsyncIterator[Message]:
            try:
                call = CallContext(self.authenticate(context), context.time_remaining())
                self._require_same_generation(method, call.caller)
                async for response in stream(request, call):
                    yield response
            except HasysError as e:
                await context.abort(*to_status(e))

        return handle

    def follower_unary_handler(self, method: RpcMethod) -> Callable[[bytes, Any], Any]:
        """Return the handler of a unary RPC on a follower. Stale reads are served locally."""
        path, serve = method.path, method.serve
        assert serve is not None

        async def handle(request: bytes, context: Any) -> bytes:
            try:
                if path == STATUS_GET and self._responds_locally(request):
                    call = CallContext(self.authenticate(context), context.time_remaining())
                    # Only the leader may report that a group does not exist. A store that has restarted without a
                    # majority knows only the groups in its last snapshot.
                    with suppress(NotFound):
                        status = await serve(api_pb2.StatusRequest.FromString(request), call)
                        if self._responds_locally(request):  # otherwise a leader has appeared in the meantime
                            return status.SerializeToString()
                self._require_still_member()
                if (stale := parse_stale_request(method, request, is_isolated=self._is_isolated())) is not None:
                    response = await serve(stale, CallContext(self.authenticate(context), context.time_remaining()))
                    return response.SerializeToString()
                return await self._forwarder.forward_unary(path, request, self.authenticate(context), context)
            except HasysError as e:
                await context.abort(*to_status(e))
                raise AssertionError("unreachable") from None

        return handle

    def follower_stream_handler(self, path: str) -> Callable[[bytes, Any], Any]:
        """Return the handler of a streaming RPC on a follower."""

        async def handle(request: bytes, context: Any) -> AsyncIterator[bytes]:
            try:
                if path == STATUS_WATCH and self._is_isolated():
                    call = CallContext(self.authenticate(context), context.time_remaining())
                    assert self._local_status.stream is not None
                    responses = self._local_status.stream(api_pb2.StatusRequest.FromString(request), call)
                    # The local state may lack a group that exists, and NotFound would end the client's watch for good.
                    with suppress(NotFound):
                        async for response in responses:
                            if not self._is_isolated():  # this response would show quorum but no running group
                                raise Unavailable(msg("api.leader_elected", "a leader was elected: try again"))
                            yield response.SerializeToString()
                self._require_still_member()
                async for item in self._forwarder.stream(path, request, self.authenticate(context), context):
                    yield item
            except HasysError as e:
                await context.abort(*to_status(e))

        return handle


def _is_first_path_down(node: pb.Node) -> bool:
    """Return whether, by the leader's record, the node's first address is unreachable, or unreachable for large
    packets.
    """
    first = node.spec.addresses[0] if node.spec.addresses else ""
    return bool(node.status.networks) or any(
        fault.address == first and fault.kind is not LostTraffic.DATAGRAMS
        for fault in map(PathFault.parse, node.status.cut)
    )


def is_local_address(address: str, port: int) -> bool:
    """Return whether this machine has the address. Raise ``Refused`` if it does but the port is in use."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        sockets.allow_rebind(probe)
        try:
            probe.bind((address, port))
            probe.listen(1)
        except OSError as e:
            if e.errno == errno.EADDRINUSE:
                raise Refused(
                    msg(
                        "api.port_in_use",
                        t"API: {address} port {port} is in use: stop the other process, or change the port",
                    )
                ) from None
            return False
    return True


class _Router(grpc.GenericRpcHandler):  # type: ignore[type-arg]  # generic only in the stubs
    """The dispatcher that decides for each call whether to serve it here or to forward it unparsed."""

    def __init__(self, server: ApiServer, methods: Iterable[RpcMethod], self_routing: Mapping[str, Any]) -> None:
        """``self_routing`` holds the handlers that do their own routing, on the leader and on followers alike."""
        self._is_leader = server.is_leader
        self._leader_handlers = dict(self_routing)
        self._follower_handlers = dict(self_routing)
        for method in methods:
            parse, serialize = method.request.FromString, method.response.SerializeToString
            if method.stream is None:
                self._leader_handlers[method.path] = grpc.unary_unary_rpc_method_handler(
                    server.leader_unary_handler(method), parse, serialize
                )
                self._follower_handlers[method.path] = grpc.unary_unary_rpc_method_handler(
                    server.follower_unary_handler(method)
                )
            else:
                self._leader_handlers[method.path] = grpc.unary_stream_rpc_method_handler(
                    server.leader_stream_handler(method), parse, serialize
                )
                self._follower_handlers[method.path] = grpc.unary_stream_rpc_method_handler(
                    server.follower_stream_handler(method.path)
                )

    def service(self, handler_call_details: Any) -> Any:
        return (self._leader_handlers if self._is_leader() else self._follower_handlers).get(
            handler_call_details.method
        )
