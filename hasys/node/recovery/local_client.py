"""An API client that asks this machine's agent, so that ordinary workflows run on a node without a majority.

The other end is :mod:`hasys.reconciler.host.local_operations`. Only root can reach it.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError

from hasys.api.client import Client, Context
from hasys.api.client.impersonation import REQUESTER_VARIABLE
from hasys.api.schema import kinds
from hasys.api.schema.operation_validation import LOCAL_TYPES
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.farm_names import farm_of, is_instance
from hasys.model.placement_records import Phase
from hasys.store.leader.database_status import add_local_database_view
from hasys.util.group_state_files import AGENT_SOCKET
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

LIST_TIMEOUT_SECONDS = 3.0


@dataclass(frozen=True, slots=True)
class AgentState:
    """What an agent knew at one moment."""

    socket: Path
    node: pb.Node
    objects: Sequence[pb.Object]

    @property
    def held_groups(self) -> set[str]:
        return {farm_of(obj.group.metadata.name) for obj in self.objects if obj.group.status.phase}

    def add_groups(self, status: api.StatusResponse, only: str = "") -> None:
        """Add the groups that ``status`` lacks. A store that has booted alone knows only its last snapshot."""
        names = {obj.group.metadata.name for obj in self.objects if obj.HasField("group")}
        reason = msg("group_status.no_quorum", "{node} cannot reach a majority", node=self.node.metadata.name)
        for name in sorted(names - {group.name for group in status.groups}):
            if only in ("", name) and not is_instance(name):
                set_prose(status.groups.add(name=name, phase=Phase.BLOCKED.value), reason=reason)

    def describe_held_groups(self, status: api.StatusResponse) -> None:
        """Replace the recorded state of the groups that this node holds by their present one."""
        node = self.node.metadata.name
        held = {obj.group.metadata.name: obj.group for obj in self.objects if obj.group.status.phase}
        for view in (view for view in status.groups if view.name in held):
            group = held[view.name]
            if group.status.phase in (Phase.STOPPED, Phase.STOPPING):
                view.phase, view.active = group.status.phase, ""
                set_prose(
                    view,
                    reason=msg(
                        "local_operation.stopped", "{group} is stopped; run 'hasys start {group}'", group=view.name
                    ),
                )
            elif group.status.phase == Phase.STARTING and view.phase == Phase.DEGRADED and not view.held_by:
                view.phase = group.status.phase
            for obj in self.objects:
                if (resource := kinds.unwrap_resource(obj)) is None or resource.metadata.group != view.name:
                    continue
                name = resource.metadata.name
                row = next((row for row in view.resources if row.name == name), None) or view.resources.add(name=name)
                row.kind, row.node, row.state = kinds.kind_name(resource), node, resource.status.state
                set_prose(row, message=get_prose(resource.status, "message"))
                add_local_database_view(row, group, obj, node)


async def read_agent_state(socket: Path) -> AgentState | None:
    """Return the state of the agent at this socket, or None if it is unreachable or has no objects yet."""
    with suppress(OSError, DecodeError):
        async with asyncio.timeout(LIST_TIMEOUT_SECONDS):
            objects = api.ListResponse.FromString(await _exchange(socket, b"")).objects
        return next((AgentState(socket, obj.node, objects) for obj in objects if obj.HasField("node")), None)
    return None


async def find_holding_agent(context: Context) -> AgentState | None:
    """Return the state of the agent on this machine that belongs to the context's cluster, if it holds any group."""
    for run_dir in _list_run_directories(context.cluster):
        if (state := await read_agent_state(run_dir / AGENT_SOCKET)) is not None and state.held_groups:
            # Another cluster may have the same name.
            endpoints = member_from_proto(state.node.metadata.name, state.node.spec).api_endpoints
            if {*endpoints} & {*context.servers}:
                return state
    return None


def _list_run_directories(cluster: str) -> list[Path]:
    custom = os.environ.get("HASYS_RUN")
    return [Path(custom)] if custom else sorted(Path("/run/hasys").glob(f"{cluster}-*"))


async def request_operation(socket: Path, spec: pb.OperationSpec) -> pb.OperationStatus | None:
    """Return the answer of the agent at this socket, or None if it is unreachable or has exited."""
    with suppress(OSError, DecodeError):
        if reply := await _exchange(socket, spec.SerializeToString()):
            return pb.Operation.FromString(reply).status
    return None


async def _exchange(socket: Path, request: bytes) -> bytes:
    reader, writer = await asyncio.open_unix_connection(socket)
    with closing(writer):
        writer.write(request)
        writer.write_eof()
        return await reader.read()


class LocalClient:
    """A proxy for ``servers`` that takes lists, the status and the operations of held groups to the agent.

    ``refusal`` is the servers' error, which remains the answer to any operation that the agent cannot carry out.
    """

    def __init__(self, servers: Client, state: AgentState, refusal: Exception) -> None:
        self._servers, self._state, self._refusal = servers, state, refusal
        self._pending: asyncio.Task[pb.Operation] | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._servers, name)

    async def _refresh(self) -> AgentState:
        if (state := await read_agent_state(self._state.socket)) is None:
            raise self._refusal
        return state

    async def list(self, kind: str = "", group: str = "", **_: Any) -> api.ListResponse:
        refs = ((kinds.ref_of(obj), obj) for obj in (await self._refresh()).objects)
        return api.ListResponse(
            objects=[o for ref, o in refs if kind in ("", ref.kind) and group in ("", ref.group or ref.name)]
        )

    async def status(self, group: str = "", **_: Any) -> api.StatusResponse:
        state, status = await self._refresh(), api.StatusResponse()
        state.add_groups(status, group)
        state.describe_held_groups(status)
        return status

    async def create_operation(self, spec: pb.OperationSpec, **_: Any) -> pb.Operation:
        """Begin an operation, whose result :meth:`watch` delivers."""
        is_held = spec.type in LOCAL_TYPES and spec.group in self._state.held_groups
        if spec.node not in ("", self._state.node.metadata.name) or not (is_held or spec.type == pb.OperationSpec.Run):
            raise self._refusal
        operation = pb.Operation(
            metadata=pb.Metadata(name="local"), spec=spec, status=pb.OperationStatus(state="Running")
        )
        operation.spec.actor = os.environ.get(REQUESTER_VARIABLE) or os.environ.get("SUDO_USER") or "root"
        if spec.type == pb.OperationSpec.Stop and spec.internal:  # A renewal runs beside the operation that is watched.
            return await self._execute(operation)
        self._pending = asyncio.create_task(self._execute(operation))
        return operation

    async def _execute(self, operation: pb.Operation) -> pb.Operation:
        if (status := await request_operation(self._state.socket, operation.spec)) is not None:
            return pb.Operation(metadata=operation.metadata, status=status)
        raise Refused(
            msg("agent.operation_result_unknown", "the agent exited during the operation; the result is unknown")
        )

    async def watch(self, *args: Any, **kwargs: Any) -> AsyncIterator[api.WatchResponse]:
        if self._pending is None:
            raise self._refusal
        response = api.WatchResponse()
        response.changes.add(type=api.WatchResponse.MODIFIED).object.operation.CopyFrom(await self._pending)
        yield response
