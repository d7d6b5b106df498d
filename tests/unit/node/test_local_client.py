"""Test which calls of a workflow reach the agent on a node without a majority."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from hasys.model.errors import NoMajority
from hasys.node.recovery import local_client
from hasys.node.recovery.local_client import AgentState, LocalClient
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio


async def test_agent_describes_its_database_and_servers_answer_other_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    group = pb.Group(metadata={"name": "db"}, spec={"nodes": [{"name": "n1"}]}, status={"phase": "Running"})
    database = pb.PostgreSQL(metadata={"name": "main", "group": "db"})
    database.status.copies["n1"].state = "Primary"
    objects = [pb.Object(group=group), pb.Object(postgresql=database)]
    state, servers = AgentState(Path("agent.sock"), pb.Node(metadata={"name": "n1"}), objects), AsyncMock()
    monkeypatch.setattr(local_client, "read_agent_state", AsyncMock(return_value=state))
    client = LocalClient(servers, state, NoMajority())

    assert (await client.status()).groups[0].resources[0].database.primary == "n1"
    assert servers.mock_calls == []
    assert await client.inventory("n1") is servers.inventory.return_value
