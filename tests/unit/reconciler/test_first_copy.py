"""Before the first start, only the node that ``firstCopy`` names opens its database."""

import anyio
import pytest

from hasys.v1 import objects_pb2 as pb
from tests.unit.reconciler.fakes import group, world

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("first_copy", "leads"), [("n1", True), ("", True), ("n2", False)])
async def test_only_the_first_copy_is_opened_at_the_first_start(tmp_path, first_copy, leads):
    spec = pb.PostgreSQLSpec(cluster="15/main", first_copy=first_copy)
    async with world(tmp_path) as w:
        w.put(group("n1", 1), pb.PostgreSQL(metadata=pb.Metadata(name="db", group="web", uid="7"), spec=spec))
        w.permit("web", 1)
        await anyio.sleep(1)
        assert ("db leads" in w.take_log()) is leads
