"""The verdict with which ``hasys protect`` ends."""

from unittest.mock import AsyncMock

import pytest

from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.protection.protect import wait_for_redundancy

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("skipped", "expected"), [([], "uses php"), (["php.service"], "")])
async def test_group_with_a_linked_unit_waits_for_its_comparison(skipped: list[str], expected: str) -> None:
    cluster, views = AsyncMock(), iter([api.GroupView(redundant=True)])
    cluster.status.side_effect = lambda _: AsyncMock(groups=[next(views, api.GroupView(alone="uses php"))])
    metadata = {"labels": {"linked-units": "php.service"}}
    cluster.get.return_value = pb.Object(group={"metadata": metadata, "spec": {"local_units": skipped}})
    assert await wait_for_redundancy(cluster, "shop") == expected
