"""Test which nodes a change of settings reaches while servers are down."""

import pytest

from hasys.api.schema.node_steps import postgresql_steps
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed
from hasys.workflows.postgresql import settings
from hasys.workflows.postgresql.lookup import Database
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


def servers(**states):
    view = api.DatabaseView(replicas=[{"node": node, "state": state} for node, state in states.items()])
    return settings.Servers(None, Database(pb.Group(), pb.PostgreSQL()), view)


@pytest.fixture
def repaired(monkeypatch):
    nodes = []

    async def call_step(cluster, node, call):
        assert call.step is postgresql_steps.repair_settings
        if node == "away":
            raise CallFailed(node, "lost")
        nodes.append(node)

    monkeypatch.setattr(settings, "call_step", call_step)
    return nodes


async def test_without_a_primary_every_reachable_node_is_changed(repaired):
    lines = []
    await settings.change_settings(servers(away="Unknown", n2="Broken", n3="InStep"), {"jit": None}, "", lines.append)
    assert repaired == ["n2", "n3"]
    assert any(has_message(line, "postgresql_settings.not_repaired") for line in lines)
    with pytest.raises(Refused, match="lost"):
        await settings.change_settings(servers(away="Unknown"), {"jit": None}, "", lines.append)


async def test_a_broken_standby_gets_its_own_value(repaired):
    await settings.change_settings(servers(n1="Primary", n2="Broken"), {"jit": "off"}, "n2", print)
    assert repaired == ["n2"]
