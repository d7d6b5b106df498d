"""Let a backup freeze an Application, which usually runs on another node.

The request takes the way of a migration tunnel. The Active replies when the program is frozen, the other node sends a
line when its clone is complete, and the Active then replies whether the freeze has lasted until then.
"""

from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any

import anyio
from anyio.abc import ByteStream, TaskGroup

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import encode_codes, msg, restore_codes
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.network.migration_tunnels import STREAM_ERRORS, TunnelService, receive_message, send_message
from hasys.resources.application.quiescer import MARGIN_SECONDS, Quiescer, expired, not_running
from hasys.resources.driver import ResourceInstance, TemporaryError
from hasys.v1 import objects_pb2 as pb

ACTION = "quiesce"


class QuiescingService:
    """Both ends of these requests. It implements ``Quiescing``."""

    def __init__(self, node: str, cache: ObjectCache, tunnels: TunnelService, tasks: TaskGroup) -> None:
        self._node, self._cache, self._tunnels, self.tasks = node, cache, tunnels, tasks
        self._offered: dict[tuple[str, str], Quiescer] = {}
        tunnels.other_actions[ACTION] = self._serve

    def socket_path(self, instance: ResourceInstance) -> Path:
        return self._tunnels.socket_path(instance.group, instance.name, ACTION)

    @contextmanager
    def offer(self, instance: ResourceInstance, quiescer: Quiescer) -> Iterator[None]:
        self._tunnels.listen()
        self._offered[key := (instance.group, instance.name)] = quiescer
        try:
            yield
        finally:
            if self._offered.get(key) is quiescer:
                del self._offered[key]

    def hold(self, application: Resource) -> AbstractAsyncContextManager[None]:
        group = application.metadata.group
        if quiescer := self._offered.get((group, application.metadata.name)):
            return quiescer.hold()
        node = self._cache.groups.get(group, pb.Group()).status.assignment.node
        if node in ("", self._node):
            raise not_running()
        return self._hold_on(node, application)

    @asynccontextmanager
    async def _hold_on(self, node: str, application: Resource) -> AsyncIterator[None]:
        settings = resource_kind(application).quiesce(application) or pb.Quiesce()
        timeout = duration_field_seconds(settings, "timeout") + 2 * MARGIN_SECONDS
        try:
            stream = await self._tunnels.connect(application.metadata.group, node)
        except (HasysError, *STREAM_ERRORS):
            raise _no_answer(node) from None
        try:
            await _ask(stream, node, {"action": ACTION, "resource": application.metadata.name}, timeout)
            yield
            await _ask(stream, node, {}, timeout)
        finally:
            await anyio.aclose_forcefully(stream)

    async def _serve(self, remote: ByteStream, group: str, peer: str, request: Mapping[str, Any]) -> None:
        quiescer = self._offered.get((group, str(request.get("resource"))))
        nodes = self._cache.groups.get(group, pb.Group()).spec.nodes
        try:
            if quiescer is None or all(node.name != peer for node in nodes):
                raise not_running()
            async with quiescer.hold():
                await send_message(remote, {})
                with anyio.move_on_after(quiescer.limit) as wait:
                    await receive_message(remote)
                if wait.cancelled_caught:
                    raise expired(quiescer.limit)
        except HasysError as error:
            await send_message(remote, {"error": str(error), "codes": encode_codes(str(error))})
        else:
            await send_message(remote, {})


async def _ask(stream: ByteStream, node: str, request: Mapping[str, object], timeout: float) -> None:
    """Send a line, and raise ``HasysError`` unless the reply confirms it."""
    try:
        with anyio.fail_after(timeout):
            with suppress(*STREAM_ERRORS):  # After the limit, the Active has replied and closed the connection.
                await send_message(stream, request)
            reply = await receive_message(stream)
    except STREAM_ERRORS:
        raise _no_answer(node) from None
    if "error" in reply:
        raise TemporaryError(restore_codes(str(reply["error"]), str(reply.get("codes", ""))))


def _no_answer(node: str) -> TemporaryError:
    return TemporaryError(msg("quiesce.no_answer", t"the agent on {node} does not answer"))
