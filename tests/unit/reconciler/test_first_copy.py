"""Tests that at the first start only the node that ``firstCopy`` names may become the primary."""

import anyio
import pytest

from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import group, running_agent

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("first_copy", "is_primary"), [("n1", True), ("", True), ("n2", False)])
async def test_only_first_copy_node_becomes_primary_at_first_start(tmp_path, first_copy, is_primary):
    spec = pb.PostgreSQLSpec(cluster="15/main", first_copy=first_copy)
    async with running_agent(tmp_path) as agent:
        agent.put(group("n1", 1), pb.PostgreSQL(metadata=pb.Metadata(name="db", group="web", uid="7"), spec=spec))
        agent.permit("web", 1)
        await anyio.sleep(1)
        assert ("db leads" in agent.take_log()) is is_primary
