"""Test from which node ``hasys doctor diff --fix`` copies."""

from unittest.mock import AsyncMock, Mock

import pytest

from hasys.features.protect.commands import diff_fix
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.asyncio_backend import anyio_backend  # noqa: F401
from tests.support.messages import pattern


@pytest.mark.anyio
async def test_returning_node_is_no_source_for_the_one_that_took_over(monkeypatch: pytest.MonkeyPatch) -> None:
    names, cluster = ("n1", "n2"), AsyncMock()
    status = cluster.status.return_value = api.StatusResponse(nodes=[{"name": n, "state": "Ready"} for n in names])
    view = status.groups.add(name="wiki", active="n2")
    cluster.get.return_value = pb.Object(group={"spec": {"nodes": [{"name": name} for name in names]}})
    cluster.differences.return_value = api.DifferencesResponse(group="wiki", active="n1")
    monkeypatch.setattr(diff_fix, "plan_repair", AsyncMock(side_effect=lambda _cluster, _comparison, node: node))
    with pytest.raises(Refused, match=pattern("cli_diff.source_outdated")):
        await diff_fix._plan(cluster, "wiki", Mock())
    view.active = "n1"  # Once the returning node is Ready, the status names it too.
    view.typed_alone.CopyFrom(pb.TypedReason(kind="TakeoverUnrecorded", nodes=["n2"]))
    with pytest.raises(Refused, match=pattern("cli_diff.source_outdated", node="n2")):
        await diff_fix._plan(cluster, "wiki", Mock())
    view.ClearField("typed_alone")
    for view.active in ("n1", ""):
        assert await diff_fix._plan(cluster, "wiki", Mock()) == ["n2"]
