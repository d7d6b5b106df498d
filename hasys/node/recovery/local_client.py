"""An API client that asks this machine's agent, so that ordinary workflows run on a node without a majority.

The other end is :mod:`hasys.reconciler.host.local_operations`. Only root can reach it.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError

from hasys.api.client import Client, Context
from hasys.api.client.impersonation import REQUESTER_VARIABLE
from hasys.api.schema import kinds
from hasys.api.schema.operation_validation import LOCAL_TYPES
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.farm_names import farm_of
from hasys.observation.reader import ask_agent, exchange_with_agent, observe
from hasys.observation.status import add_observation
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


async def read_agent_state(socket: Path) -> AgentState | None:
    """Return the state of the agent at this socket, or None if it is unreachable or has no objects yet."""
    observation = await ask_agent(socket, LIST_TIMEOUT_SECONDS)
    objects = observation.objects if observation is not None else ()
    return next((AgentState(socket, obj.node, objects) for obj in objects if obj.HasField("node")), None)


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
        if reply := await exchange_with_agent(socket, spec.SerializeToString()):
            return pb.Operation.FromString(reply).status
    return None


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
        node, run_dir, status = self._state.node.metadata.name, self._state.socket.parent, api.StatusResponse()
        observation = await observe(node, run_dir, LIST_TIMEOUT_SECONDS)
        if observation.agent is None:
            raise self._refusal
        add_observation(status, observation, group)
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
