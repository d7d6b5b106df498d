"""Connect the ``send`` command of a migrating Application to the ``receive`` command on the next node.

Each connection to the Unix socket on the old node becomes one TCP connection to the replication port of the new node:
a plain-text greeting that names the group, a mutual TLS handshake, one line of JSON in each direction, and then the
application's bytes. The new node accepts a tunnel only from the node that is handing the group over to it, and only
until it starts the group.
"""

import hashlib
import json
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Protocol

import anyio
from anyio.abc import ByteStream, SocketAttribute, SocketStream, TaskGroup
from anyio.streams.tls import TLSAttribute, TLSStream

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.resources.application.migration import Migrator, Move
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.driver import Driver, ResourceInstance, TemporaryError
from hasys.util.certificate_validity import read_key_generation
from hasys.util.tls import node_name, peer_key_generation, tls_context
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

READY_TIMEOUT_SECONDS = 10.0
"""The time that the new node has to learn of the move and to accept a connection."""
HANDSHAKE_TIMEOUT_SECONDS = 5.0
RETRY_SECONDS = 0.1
CHECK_INTERVAL_SECONDS = 0.5
"""The interval at which the new node checks that the move of an open tunnel is still in progress."""
PEER_TIMEOUT_SECONDS = 20
"""The time after which a tunnel to an unresponsive machine is closed."""
MAX_TUNNELS = 64
"""The maximum number of incoming connections, including those that have not authenticated yet."""
MAX_MESSAGE_BYTES = 4096
CHUNK_BYTES = 1 << 18

STREAM_ERRORS = (
    OSError,
    anyio.BrokenResourceError,
    anyio.BusyResourceError,
    anyio.ClosedResourceError,
    anyio.EndOfStream,
)


class IncomingGroup(Protocol):
    """The reconciler of a group that may be moving to this node."""

    def claim_for_migration(self, name: str, epoch: int) -> Driver | None: ...


def find_planned_move(group: pb.Group | None) -> Move | None:
    """Return the group's move in progress, or None if it has none or if a fault caused the move.

    A migration would carry a failed application to the next node in its failed state.
    """
    if group is None or group.metadata.HasField("deleting"):
        return None
    status, assignment = group.status, group.status.assignment
    source, destination = assignment.previous_node, assignment.node
    if not source or destination in ("", source) or assignment.revoked or assignment.stopped:
        return None
    has_failed = source in status.failures and status.failures[source].epoch == assignment.previous_epoch
    return None if has_failed or assignment.epoch in status.failovers else Move(source, destination, assignment.epoch)


class TunnelService:
    """Both ends of this node's migration tunnels. It implements ``MigrationTunnels``."""

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        groups: Mapping[str, IncomingGroup],
        tasks: TaskGroup,
        subscribe: Callable[[Callable[[socket.socket, str], None]], None],
    ) -> None:
        """Create the service. ``subscribe`` opens the port, and passes each connection and its group to a callback."""
        self._config = config
        self._cache = cache
        self._groups = groups
        self._tasks = tasks
        self._subscribe = subscribe
        self._incoming = 0
        self.other_actions: dict[str, Callable[[ByteStream, str, str, Mapping[str, Any]], Awaitable[None]]] = {}
        """The handlers of requests that are no part of a move. Each gets the group and the peer, and checks them."""

    def listen(self) -> None:
        self._subscribe(self._accept)

    def socket_path(self, group: str, resource: str, side: str) -> Path:
        """Return the path of a Unix socket that only root can reach. It is hashed because its length is limited."""
        directory = self._config.run_dir / "migration"
        directory.mkdir(mode=0o700, exist_ok=True)
        return directory / hashlib.blake2b(f"{group}/{resource}/{side}".encode(), digest_size=6).hexdigest()

    async def _start_tls(self, stream: SocketStream, *, server: bool) -> tuple[TLSStream, str]:
        """Perform the handshake, and return the stream and the peer's node name. Raise ``HasysError`` for others."""
        config = self._config
        raw = stream.extra(SocketAttribute.raw_socket)  # noqa: S610
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 5)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, PEER_TIMEOUT_SECONDS * 1000)
        context = tls_context(config.ca, config.certificate, config.key, server=server)
        tls = await TLSStream.wrap(stream, server_side=server, ssl_context=context, standard_compatible=False)
        certificate = tls.extra(TLSAttribute.peer_certificate)  # noqa: S610
        name = node_name(certificate)
        if peer_key_generation(certificate) != read_key_generation(config.certificate):
            raise TemporaryError(
                msg(
                    "directory_worker.other_key_generation",
                    "this machine or the one that responds as {node} has been replaced",
                    node=name,
                )
            )
        return tls, name

    # ------------------------------------------------------------ the old node
    def find_outgoing_move(self, instance: ResourceInstance) -> Move | None:
        group = self._cache.groups.get(instance.group)
        move = find_planned_move(group)
        if group is None or move is None or move.source != instance.node:
            return None
        return move if group.status.assignment.previous_epoch == instance.epoch else None

    @asynccontextmanager
    async def open(self, instance: ResourceInstance, move: Move) -> AsyncIterator[Path]:
        try:
            async with await self._request(instance, move, "receive"):
                path = self.socket_path(instance.group, instance.name, "send")
            listener = await anyio.create_unix_listener(path)
        except STREAM_ERRORS as e:
            raise _tunnel_error(move, e) from None

        async def forward(local: SocketStream) -> None:
            try:
                async with local, await self._request(instance, move, "connect") as remote:
                    await _relay(local, remote)
            except (HasysError, *STREAM_ERRORS) as e:
                log.warning("%s: migration tunnel to %s: %r", instance.name, move.destination, e)

        async def accept() -> None:
            with suppress(*STREAM_ERRORS):
                while True:
                    tasks.start_soon(forward, await listener.accept())

        try:
            async with listener, anyio.create_task_group() as tasks:
                tasks.start_soon(accept)
                yield path
                tasks.cancel_scope.cancel()
        finally:
            path.unlink(missing_ok=True)

    async def _request(self, instance: ResourceInstance, move: Move, action: str) -> TLSStream:
        """Send a request to the new node, and return the stream once that node has carried the request out."""
        try:
            stream = await self.connect(instance.group, move.destination)
        except (HasysError, *STREAM_ERRORS) as e:
            raise _tunnel_error(move, e) from None
        try:
            await send_message(stream, {"resource": instance.name, "epoch": move.epoch, "action": action})
            if error := (await receive_message(stream)).get("error"):
                raise _tunnel_error(move, str(error))
        except BaseException:
            await anyio.aclose_forcefully(stream)
            raise
        return stream

    async def connect(self, group: str, node: str) -> TLSStream:
        """Connect to a node at any of its addresses. It may open its port only when it learns of a move.

        Raises ``HasysError`` or one of :data:`STREAM_ERRORS`.
        """
        spec = self._cache.nodes.get(node, pb.Node()).spec
        error: BaseException = TimeoutError()
        async for _ in Attempts(READY_TIMEOUT_SECONDS, RETRY_SECONDS):
            for address in spec.addresses:
                try:
                    with anyio.fail_after(HANDSHAKE_TIMEOUT_SECONDS):
                        return await self._connect_to(address, spec.lease_port, group, node)
                except (HasysError, *STREAM_ERRORS) as e:
                    error = e
        raise error

    async def _connect_to(self, address: str, port: int, group: str, node: str) -> TLSStream:
        stream = await anyio.connect_tcp(address, port)
        try:
            await stream.send(f"hasys migration 1 {group}\n".encode())
            tls, peer = await self._start_tls(stream, server=False)
            if peer != node:
                raise TemporaryError(
                    msg("migration.wrong_peer", "{address} belongs to {node}", address=address, node=peer)
                )
        except BaseException:
            await anyio.aclose_forcefully(stream)
            raise
        return tls

    # ------------------------------------------------------------ the new node
    def _accept(self, sock: socket.socket, group: str) -> None:
        if self._incoming < MAX_TUNNELS:
            self._tasks.start_soon(self._serve, sock.dup(), group)
            self._incoming += 1

    async def _serve(self, sock: socket.socket, group: str) -> None:
        try:
            async with await SocketStream.from_socket(sock) as stream:
                with anyio.fail_after(HANDSHAKE_TIMEOUT_SECONDS):
                    tls, peer = await self._start_tls(stream, server=True)
                    request = await receive_message(tls)
                try:
                    handle = self.other_actions.get(str(request.get("action")), self._handle_request)
                    await handle(tls, group, peer, request)
                except (HasysError, OSError) as e:
                    await send_message(tls, {"error": str(e)})
        except (HasysError, ValueError, *STREAM_ERRORS) as e:  # ValueError if the client has already reset.
            log.info("%s: incoming migration tunnel: %r", group, e)
        except Exception:  # No connection may end the agent.
            log.exception("%s: incoming migration tunnel failed", group)
        finally:
            sock.close()
            self._incoming -= 1

    async def _handle_request(self, remote: ByteStream, group: str, peer: str, request: Mapping[str, Any]) -> None:
        resource, epoch, action = str(request.get("resource")), request.get("epoch"), request.get("action")
        if not isinstance(epoch, int) or action not in ("receive", "connect"):
            raise _invalid_message()
        move = Move(peer, self._config.name, epoch)
        migrator = await self._wait_for_migrator(group, resource, move)
        path = self.socket_path(group, resource, "receive")
        if action == "receive":
            path.unlink(missing_ok=True)
            await migrator.receive(move, path)
            await send_message(remote, {})
            return
        async with await anyio.connect_unix(path) as local:
            await send_message(remote, {})
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._cancel_when_move_ends, tasks.cancel_scope, group, resource, move)
                await _relay(local, remote)
                tasks.cancel_scope.cancel()

    def _find_migrator(self, group: str, resource: str, move: Move) -> Migrator | None:
        if group not in self._groups or find_planned_move(self._cache.groups.get(group)) != move:
            return None
        driver = self._groups[group].claim_for_migration(resource, move.epoch)
        return driver.migrator if isinstance(driver, SupervisedDriver) else None

    async def _wait_for_migrator(self, group: str, resource: str, move: Move) -> Migrator:
        """Return the migrator that expects this move. The old node may learn of the move before this one does."""
        async for _ in Attempts(READY_TIMEOUT_SECONDS, RETRY_SECONDS):
            if (migrator := self._find_migrator(group, resource, move)) is not None:
                return migrator
        raise TemporaryError(
            msg("migration.not_expected", "no move of {group} from {node} is expected", group=group, node=move.source)
        )

    async def _cancel_when_move_ends(self, scope: anyio.CancelScope, group: str, resource: str, move: Move) -> None:
        while self._find_migrator(group, resource, move) is not None:  # noqa: ASYNC110
            await anyio.sleep(CHECK_INTERVAL_SECONDS)
        scope.cancel()


async def _relay(first: ByteStream, second: ByteStream) -> None:
    """Copy bytes in both directions until one stream ends."""

    async def copy(source: ByteStream, target: ByteStream) -> None:
        with suppress(*STREAM_ERRORS):
            while True:
                await target.send(await source.receive(CHUNK_BYTES))
        tasks.cancel_scope.cancel()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(copy, first, second)
        tasks.start_soon(copy, second, first)


async def send_message(stream: ByteStream, message: Mapping[str, object]) -> None:
    await stream.send(json.dumps(message).encode() + b"\n")


async def receive_message(stream: ByteStream) -> Mapping[str, Any]:
    """Read one line of JSON and nothing beyond it. Raise ``TemporaryError`` if it is invalid."""
    line = b""
    while not line.endswith(b"\n") and len(line) < MAX_MESSAGE_BYTES:
        line += await stream.receive(1)
    with suppress(ValueError, RecursionError):
        if isinstance(message := json.loads(line), dict):
            return message
    raise _invalid_message()


def _invalid_message() -> TemporaryError:
    return TemporaryError(msg("migration.invalid_message", "the other node sent an invalid message"))


def _tunnel_error(move: Move, cause: BaseException | str) -> TemporaryError:
    if isinstance(cause, BaseException):
        cause = cause.__cause__ or cause
        cause = str(cause) or type(cause).__name__
    return TemporaryError(
        msg("migration.no_tunnel", "{node} cannot receive the migration ({cause})", node=move.destination, cause=cause)
    )
