"""The Nodes service, which returns a machine's inventory and OCF agents, one-off monitor results and its logs.

Each store answers for its own machine through a helper process, which can hang without harming the store. Calls for
other machines are forwarded. No leader is needed, because these calls are used for troubleshooting.
"""

import asyncio
import contextlib
import ipaddress
import json
import os
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from hasys.api.client.caller_certificate_identity import ADMIN, NODE, Caller
from hasys.api.client.connection import wait_for_connection
from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from hasys.api.client.tunnel import Tunnel
from hasys.api.schema.errors import Denied, Invalid, from_status, to_status
from hasys.api.schema.hidden_environment import keep_stored_values
from hasys.api.schema.kinds import Ref
from hasys.api.schema.validation import check_objects
from hasys.api.server.call_context import CallContext, RpcMethod
from hasys.api.server.client_certificates import ClientRenewals
from hasys.api.server.forwarding import Forwarder, grpc_target
from hasys.api.server.node_details import describe_machine
from hasys.api.server.stream_limits import StreamLimiter
from hasys.config import Member, NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.portable import IS_WINDOWS
from hasys.store.state_machine import ClusterStateMachine
from hasys.util import backup_secrets
from hasys.util.files import read_or_empty
from hasys.util.offers import Offer
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

if sys.platform != "win32":
    from hasys.api.server.address_probe import probe_addresses
    from hasys.api.server.ocf_agents import describe_agent
    from hasys.ocf.agents import list_agents

HELPER_COMMAND = (sys.executable, "-P", "-m", "hasys.node.diagnostics_helper")
"""The helper program that inspects the machine."""
MAX_PATHS = 100
"""The maximum number of paths in one inventory request."""
MAX_PROBED_ADDRESSES = 5_000
"""The maximum number of addresses, and of controls, in one request for probes."""
MAX_CONCURRENT_PROBES = 32
"""The number of requests for probes that are served concurrently. Each mostly sleeps."""
DEFAULT_LOG_LINES = 100
"""The number of log lines returned if the request does not specify one."""
MAX_LOG_LINES = 100_000
INVENTORY_TIMEOUT = 12.0
"""The timeout of an inventory, in seconds."""
TRY_MONITOR_TIMEOUT = 18.0
"""The timeout of a one-off monitor check, in seconds. The check itself may take eight of them."""
MAX_CONCURRENT_HELPERS = 2
"""The number of inventories and monitor checks that run concurrently. Further requests wait."""
LOG_CHUNK_BYTES = 64 * 1024
"""The amount of log text read for one response."""


_REFUSAL_SECONDS = 0.8
"""A refused certificate fails a connection within this time. A machine that is off fails it only after a second."""


class NodesService:
    """The handlers of the Nodes service for this machine."""

    def __init__(
        self, config: NodeConfig, streams: StreamLimiter, machine: ClusterStateMachine, *, is_shared: bool = False
    ) -> None:
        """``is_shared`` says that the machine is a shared witness, which no single cluster may inspect."""
        self._config = config
        self._is_shared = is_shared
        self._streams = streams
        self._machine = machine
        self._renewals = ClientRenewals(config)
        self._helper_slots = asyncio.Semaphore(MAX_CONCURRENT_HELPERS)
        # An OCF agent that hangs must not occupy the threads that the rest of the store uses.
        self._ocf_threads = ThreadPoolExecutor(MAX_CONCURRENT_HELPERS, "ocf-metadata")
        self._offer_threads = ThreadPoolExecutor(MAX_CONCURRENT_HELPERS, "offers")
        self._probe_threads = ThreadPoolExecutor(MAX_CONCURRENT_PROBES, "address-probes")

    async def inventory(self, request: api.InventoryRequest, call: CallContext) -> api.InventoryResponse:
        """Return the machine's current inventory. Raise ``Refused`` if it cannot be collected in time."""
        call.caller.require_admin(msg("permission.inventory", "read node inventories"))
        self._refuse_if_shared()
        invalid = [path for path in request.paths if not path.startswith("/") or "\0" in path]
        if invalid or len(request.paths) > MAX_PATHS:
            raise Invalid(
                (),
                msg(
                    "api.invalid_inventory_paths", "paths: expected at most {maximum} absolute paths", maximum=MAX_PATHS
                )
                + (msg("api.invalid_inventory_path", ", got {path!r}", path=invalid[0][:80]) if invalid else ""),
            )
        async with (
            self._helper_slots,
            self._run_diagnostics_helper("inventory", "--", str(self._config.path), *request.paths) as child,
        ):
            try:
                async with asyncio.timeout(INVENTORY_TIMEOUT):
                    output, _ = await child.communicate()
                return api.InventoryResponse.FromString(output if child.returncode == 0 else b"\xff")
            except TimeoutError, DecodeError:
                raise Refused(
                    msg(
                        "api.inventory_timed_out",
                        "{node} could not collect its inventory within {seconds:g} s",
                        node=self._config.name,
                        seconds=INVENTORY_TIMEOUT,
                    )
                ) from None

    async def try_monitor(self, request: api.TryMonitorRequest, call: CallContext) -> api.TryMonitorResponse:
        """Run a monitor's check once on this machine.

        Raise ``Invalid`` for a spec that could not be stored, ``NotFound`` for an unknown monitor, or ``Refused``.
        """
        call.caller.require_admin(msg("permission.try_monitor", "test monitors"))
        objects = api.ListResponse(objects=self._monitor_inputs(request)).SerializeToString()
        async with (
            self._helper_slots,
            self._run_diagnostics_helper("monitor", "--", str(self._config.path), with_stdin=True) as child,
        ):
            try:
                async with asyncio.timeout(TRY_MONITOR_TIMEOUT):
                    output, _ = await child.communicate(objects)
                return api.TryMonitorResponse.FromString(output if child.returncode == 0 else b"\xff")
            except TimeoutError, DecodeError:
                raise Refused(
                    msg(
                        "api.monitor_test_timed_out",
                        "{node} could not complete the check within {seconds:g} s",
                        node=self._config.name,
                        seconds=TRY_MONITOR_TIMEOUT,
                    )
                ) from None

    def _monitor_inputs(self, request: api.TryMonitorRequest) -> list[pb.Object]:
        """Return the monitor, its group with all members, and the group that the monitor watches, if any."""
        stored = self._machine.get(Ref("Monitor", request.group, request.name))
        if request.HasField("spec"):
            monitor = requested_monitor(request)
            keep_stored_values(monitor, stored)
            if faults := check_objects([monitor], self._machine):
                raise Invalid(faults)
        elif stored is None:
            raise NotFound(
                msg(
                    "api.member_object_not_found",
                    "{kind} {name!r} does not exist in group {group!r}",
                    kind="Monitor",
                    name=request.name[:80],
                    group=request.group[:80],
                )
            )
        else:
            monitor = stored
        group = self._machine.group(request.group)
        if group is None or all(entry.name != self._config.name for entry in group.spec.nodes):
            raise Refused(
                msg(
                    "api.monitor_test_wrong_node",
                    "group {group} cannot run on {node}: specify one of its nodes",
                    group=request.group,
                    node=self._config.name,
                )
            )
        if monitor.monitor.spec.HasField("copy"):
            raise Refused(
                msg(
                    "api.replica_monitor_not_testable",
                    "database replicas are checked continuously: see 'hasys status' for their state",
                )
            )
        watched_group = self._machine.group(monitor.monitor.spec.group.name)
        groups = [pb.Object(group=entry) for entry in (group, watched_group) if entry is not None]
        return [monitor, *groups, *self._machine.members_of(request.group).values()]

    async def list_ocf_agents(self, request: api.ListOcfAgentsRequest, call: CallContext) -> api.ListOcfAgentsResponse:
        """Return the names of the OCF resource agents on this machine."""
        agents = await self._inspect_ocf_agents(call, lambda: list_agents())
        return api.ListOcfAgentsResponse(node=self._config.name, agents=agents)

    async def describe_ocf_agent(
        self, request: api.DescribeOcfAgentRequest, call: CallContext
    ) -> api.DescribeOcfAgentResponse:
        """Return the metadata of an OCF resource agent on this machine. Raise ``NotFound`` if it is not installed."""
        return await self._inspect_ocf_agents(call, lambda: describe_agent(self._config.name, request))

    async def _inspect_ocf_agents[Result](self, call: CallContext, inspect: Callable[[], Result]) -> Result:
        call.caller.require_admin(msg("permission.read_ocf_agents", "read the OCF agents of nodes"))
        self._refuse_if_shared()
        if IS_WINDOWS:
            raise Refused(
                msg(
                    "api.ocf_agents_on_windows",
                    "{node} runs on Windows, which has no OCF agents",
                    node=self._config.name,
                )
            )
        try:
            async with asyncio.timeout(INVENTORY_TIMEOUT):
                return await asyncio.get_running_loop().run_in_executor(self._ocf_threads, inspect)
        except TimeoutError:
            raise Refused(
                msg(
                    "api.ocf_agents_timed_out",
                    "{node} could not read its OCF agents within {seconds:g} s",
                    node=self._config.name,
                    seconds=INVENTORY_TIMEOUT,
                )
            ) from None

    def _refuse_if_shared(self) -> None:
        if self._is_shared:
            raise Refused(
                msg(
                    "api.inventory_of_shared_witness",
                    "{node} is a shared witness, which does not show its inventory to a cluster",
                    node=self._config.name,
                )
            )

    async def get_ca(self, request: api.GetCaRequest, call: CallContext) -> api.GetCaResponse:
        """Report whether this machine has the CA key, and return the key if the caller requests it.

        A user's role can be withdrawn, but a copy of the key cannot, so only an administrator's certificate receives
        it. A forwarded request does not, because the forwarding member could be a witness.
        """
        caller = call.caller
        caller.require_admin(msg("permission.read_ca", "query the CA key"))
        if request.include_key and (caller.role != ADMIN or caller.user is not None or caller.forwarded):
            raise Denied(
                msg(
                    "api.ca_key_denied",
                    "the CA key is sent only to an administrator's certificate that is connected directly to {node}",
                    node=self._config.name,
                )
            )
        ca_dir = self._config.path.parent.parent / "ca"
        key = await asyncio.to_thread(read_or_empty, ca_dir / "ca.key")
        if not request.include_key:
            return api.GetCaResponse(present=bool(key))
        retired = await asyncio.to_thread(lambda: [*filter(None, map(read_or_empty, ca_dir.glob("retired-*.pem")))])
        return api.GetCaResponse(present=bool(key), key=key, retired=retired)

    async def read_offer(self, request: api.ReadOfferRequest, call: CallContext) -> api.ReadOfferResponse:
        """Return parts of offered files. A forwarded call is denied, because a witness could have forwarded it."""
        caller = call.caller
        if caller.role != NODE or caller.forwarded:
            raise Denied(msg("api.offer_denied", "offered files are sent only to a node that is connected directly"))
        if self._needs_secrets(caller.name, request.offer) and (
            files := await asyncio.to_thread(backup_secrets.read_set, self._config.path, request.offer)
        ):
            return api.ReadOfferResponse(parts=[json.dumps(files).encode()])
        ranges = [(os.fsdecode(item.path), item.offset, item.length) for item in request.ranges]
        offer = Offer(self._config.run_dir, request.offer)
        parts = await asyncio.get_running_loop().run_in_executor(self._offer_threads, offer.read, caller.name, ranges)
        missing = [index for index, part in enumerate(parts) if part is None]
        return api.ReadOfferResponse(parts=[part or b"" for part in parts], missing=missing)

    def _needs_secrets(self, node: str, name: str) -> bool:
        """A group's backup secrets are always on offer to the group's nodes, under the name of their set."""
        specs = (obj.group.spec for obj in self._machine.list("Group") if obj.group.spec.backup.secrets == name)
        return bool(name) and any(candidate.name == node for spec in specs for candidate in spec.nodes)

    async def probe_addresses(
        self, request: api.ProbeAddressesRequest, call: CallContext
    ) -> api.ProbeAddressesResponse:
        """Return the addresses that are in use on this machine or its networks. Raise ``Refused`` if it cannot ask."""
        if call.caller.role != NODE:
            call.caller.require_admin(msg("permission.probe_addresses", "probe addresses"))
        if not _is_valid_probe_request(request):
            raise Invalid(
                (), msg("api.invalid_probe", "expected at most {maximum} IP addresses", maximum=MAX_PROBED_ADDRESSES)
            )
        if sys.platform == "win32" or not self._config.me.runs_groups:
            raise Refused(
                msg("api.probe_on_witness", "{node} is a witness, which probes no addresses", node=self._config.name)
            )
        if not is_on_network(self._config.me):
            return api.ProbeAddressesResponse()
        try:
            return await asyncio.get_running_loop().run_in_executor(self._probe_threads, probe_addresses, request)
        except OSError as error:
            raise Refused(
                msg("api.probe_failed", "{node} cannot probe addresses: {cause}", node=self._config.name, cause=error)
            ) from None

    async def renew_certificate(
        self, request: api.RenewCertificateRequest, call: CallContext
    ) -> api.RenewCertificateResponse:
        """Return the certificate that the caller should use from now on."""
        return await self._renewals.renew(call)

    async def describe(self, request: api.DescribeNodeRequest, call: CallContext) -> api.DescribeNodeResponse:
        """Return this machine's certificate dates and the progress of its last rolling run."""
        call.caller.require_admin(msg("permission.describe_node", "read the details of a node"))
        return await asyncio.to_thread(describe_machine, self._config)

    async def logs(self, request: api.LogsRequest, call: CallContext) -> AsyncIterator[api.LogsResponse]:
        """Stream the log in whole lines, starting with the most recent ones, as fast as the client reads them."""
        call.caller.require_admin(msg("permission.read_logs", "read node logs"))
        lines = str(min(request.lines or DEFAULT_LOG_LINES, MAX_LOG_LINES))
        follow = ["--follow"] if request.follow else []
        with self._streams.hold_stream_slot(call.caller):
            async with self._run_diagnostics_helper("log", *follow, "--", str(self._config.path), lines) as child:
                assert child.stdout is not None
                partial_line = b""
                while block := await child.stdout.read(LOG_CHUNK_BYTES):
                    complete, newline, partial_line = (partial_line + block).rpartition(b"\n")
                    if complete or newline:
                        yield api.LogsResponse(text=complete + newline)
                if partial_line:
                    yield api.LogsResponse(text=partial_line)

    @contextlib.asynccontextmanager
    async def _run_diagnostics_helper(
        self, *args: str, with_stdin: bool = False
    ) -> AsyncIterator[asyncio.subprocess.Process]:
        """Run ``hasys.node.diagnostics_helper`` for the duration of the context. With ``with_stdin``, its input is a
        pipe.
        """
        if IS_WINDOWS:
            raise Refused(
                msg(
                    "api.diagnostics_on_windows",
                    "{node} runs on Windows and provides no log or inventory; read service.log in {path} there",
                    node=self._config.name,
                    path=self._config.path.parent,
                )
            )
        devnull, pipe = asyncio.subprocess.DEVNULL, asyncio.subprocess.PIPE
        # A followed log has no end, and the other callers have a timeout.
        child = await asyncio.create_subprocess_exec(  # noqa: TID251
            *HELPER_COMMAND, *args, stdin=pipe if with_stdin else devnull, stdout=pipe, stderr=devnull
        )
        try:
            yield child
        finally:
            # This kills the helper. Process.kill() would leave its pipes open until all of their output has been read.
            child._transport.close()  # type: ignore[attr-defined]


class NodesRouter:
    """The gRPC handlers of the Nodes and Tasks services, which serve a call locally or forward it to its node."""

    def __init__(
        self,
        config: NodeConfig,
        authenticate: Callable[[Any], Caller],
        auth_context: Callable[[Any], Mapping[str, tuple[bytes]]],
        forwarder: Forwarder,
        methods: Iterable[RpcMethod],
    ) -> None:
        self._config = config
        self._authenticate = authenticate
        self._auth_context = auth_context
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

    def serves(self, node: str) -> bool:
        """Return whether the node has a store, and therefore this service."""
        return node in self._members and self._members[node].has_store

    async def probe_addresses(self, request: api.ProbeAddressesRequest) -> api.ProbeAddressesResponse:
        """Call a node, which may be this one, under this member's identity. The caller sets the timeout."""
        try:
            async with self._open_channel_to_node(request.node) as channel:
                call = channel.unary_unary("/hasys.v1.Nodes/ProbeAddresses", None, None)
                return api.ProbeAddressesResponse.FromString(await call(request.SerializeToString()))
        except grpc.aio.AioRpcError as e:
            if e.code() is grpc.StatusCode.UNIMPLEMENTED:  # An upgrade in progress must not block every new address.
                return api.ProbeAddressesResponse()
            raise _forwarding_error(request.node, e) from None

    def _unary_handler(self, method: RpcMethod) -> Callable[[bytes, Any], Any]:
        serve = method.serve
        assert serve is not None

        async def handle(raw: bytes, context: Any) -> bytes:
            try:
                request, caller = _parse_request(method, raw), self._authenticate(context)
                if self._is_call_for_this_node(getattr(request, "node", "")):
                    pem = self._auth_context(context).get("x509_pem_cert", (b"",))[0]
                    response = await serve(request, CallContext(caller, context.time_remaining(), peer_certificate=pem))
                    return response.SerializeToString()
                if not self._config.me.has_store:
                    return await self._forwarder.forward_unary(method.path, raw, caller, context)
                remaining = context.time_remaining()
                async with self._open_channel_to_node(request.node) as channel:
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
                if self._is_call_for_this_node(request.node):
                    async with contextlib.aclosing(
                        stream(request, CallContext(caller, context.time_remaining()))
                    ) as responses:  # type: ignore[type-var]
                        async for response in responses:
                            yield response.SerializeToString()
                elif not self._config.me.has_store:
                    async for item in self._forwarder.stream(method.path, raw, caller, context):
                        yield item
                else:
                    async with self._open_channel_to_node(request.node) as channel:
                        call = channel.unary_stream(method.path, None, None)(raw, metadata=caller.forwarding_metadata())
                        async for item in call:
                            yield item
            except grpc.aio.AioRpcError as e:
                await context.abort(*to_status(_forwarding_error(request.node, e)))
            except HasysError as e:
                await context.abort(*to_status(e))

        return handle

    def _is_call_for_this_node(self, node: str) -> bool:
        """Return whether the call is for this node. Raise ``NotFound`` if the name is not a member's."""
        if node in ("", self._config.name):
            return True
        if node not in self._members:
            raise NotFound(msg("api.node_not_found", "node {node!r} does not exist", node=node[:80]))
        return False

    @contextlib.asynccontextmanager
    async def _open_channel_to_node(self, node: str) -> AsyncIterator[grpc.aio.Channel]:
        """Open a channel to the node for a single call. These calls are too rare to justify keeping it."""
        self._identity.reload()
        member, options = self._members[node], [*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", node)]
        async with grpc.aio.secure_channel(
            grpc_target(member), self._identity.client_credentials(), options=options
        ) as channel:
            with contextlib.closing(Tunnel.to_member(self._identity, self._config, member)) as tunnel:
                if await wait_for_connection(channel, _REFUSAL_SECONDS) is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                    await tunnel.probe()
                async with (
                    tunnel.open_channel(CHANNEL_OPTIONS) if tunnel.is_needed else contextlib.nullcontext(channel)
                ) as usable:
                    yield usable


def requested_monitor(request: api.TryMonitorRequest) -> pb.Object:
    """Return the Monitor object that the request describes."""
    metadata = pb.Metadata(name=request.name, group=request.group)
    return pb.Object(monitor=pb.Monitor(metadata=metadata, spec=request.spec))


def is_on_network(member: Member) -> bool:
    """Return False for a member on loopback, whose cluster is a trial on one machine and must send nothing from it."""
    return not all(ipaddress.ip_address(address).is_loopback for address in member.addresses)


def _is_valid_probe_request(request: api.ProbeAddressesRequest) -> bool:
    if max(len(request.interfaces), len(request.controls)) > MAX_PROBED_ADDRESSES:
        return False
    try:
        return all(map(ipaddress.ip_interface, request.interfaces)) and all(map(ipaddress.ip_address, request.controls))
    except ValueError:
        return False


def _parse_request(method: RpcMethod, raw: bytes) -> Any:
    try:
        return method.request.FromString(raw)
    except DecodeError:
        raise Invalid((), msg("api.malformed_request", "the request is malformed")) from None


def _forwarding_error(node: str, error: grpc.aio.AioRpcError) -> HasysError:
    """Convert the error of a forwarded call.

    The node's own refusals are passed on. A broken connection becomes a refusal too, because a retry through another
    server would not help.
    """
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return Refused(
            msg(
                "api.node_unimplemented",
                t"the version on {node} does not support this request: finish the upgrade first",
            )
        )
    converted = from_status(error)
    if isinstance(converted, Unavailable | Unknown):
        return Refused(
            msg(
                "api.node_not_responding",
                "{node} does not respond: {cause}",
                node=node,
                cause=str(converted) if error.details() else msg("api.connection_lost", "the connection was lost"),
            )
        )
    return converted
