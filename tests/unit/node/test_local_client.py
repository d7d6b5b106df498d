"""Test which calls of a workflow reach the agent on a node without a majority."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from hasys.model.errors import NoMajority
from hasys.node.recovery import local_client
from hasys.node.recovery.local_client import AgentState, LocalClient
from hasys.observation.reader import NodeObservation
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.workflows.timed_stops import STOP_SECONDS, renewing_stop

pytestmark = pytest.mark.anyio


async def test_agent_describes_its_database_and_servers_answer_other_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    group = pb.Group(metadata={"name": "db"}, spec={"nodes": [{"name": "n1"}]}, status={"phase": "Running"})
    database = pb.PostgreSQL(metadata={"name": "main", "group": "db"})
    database.status.copies["n1"].state = "Primary"
    objects = [pb.Object(group=group), pb.Object(postgresql=database)]
    state, servers = AgentState(Path("agent.sock"), pb.Node(metadata={"name": "n1"}), objects), AsyncMock()
    guard: Any = {"groups": [{"group": "db", "permitted": True}], "armed": True, "agent": {"connected": True}}
    observation = NodeObservation("n1", guard, store_pb2.Observation(objects=objects))
    monkeypatch.setattr(local_client, "observe", AsyncMock(return_value=observation))
    client = LocalClient(servers, state, NoMajority())

    assert (await client.status()).groups[0].resources[0].database.primary == "n1"
    assert servers.mock_calls == []
    assert await client.inventory("n1") is servers.inventory.return_value


async def test_stop_is_renewed_without_replacing_the_operation_that_is_watched(monkeypatch: pytest.MonkeyPatch) -> None:
    group = pb.Group(metadata={"name": "db"}, status={"phase": "Stopped", "starts_at": 1})
    state = AgentState(Path("agent.sock"), pb.Node(metadata={"name": "n1"}), [pb.Object(group=group)])
    renewed = asyncio.Event()

    async def exchange(socket: Path, request: bytes) -> bytes:
        spec = pb.OperationSpec.FromString(request)
        if spec.internal and spec.HasField("lasts"):
            renewed.set()
        return pb.Operation(status={"message": spec.Type.Name(spec.type)}).SerializeToString()

    monkeypatch.setattr(local_client, "read_agent_state", AsyncMock(return_value=state))
    monkeypatch.setattr("hasys.workflows.timed_stops.RENEWAL_SECONDS", 0)
    monkeypatch.setattr(local_client, "exchange_with_agent", exchange)
    client: Any = LocalClient(AsyncMock(**{"get.side_effect": NoMajority()}), state, NoMajority())
    async with asyncio.timeout(STOP_SECONDS), renewing_stop(client, "db", "restore"):
        await client.create_operation(pb.OperationSpec(type="Run"))
        await renewed.wait()
    assert (await anext(client.watch())).changes[0].object.operation.status.message == "Run"
