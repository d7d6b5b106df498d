"""Test which node gets the service back after a failed installation."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.schema.kinds import wrap
from hasys.model.service_protection import Handback
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.rollback import Undo, _with_current_holder
from tests.support.stored_data import reported_directory


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("reports", "reachable", "holder"),
    [
        pytest.param({"n1": "a", "n2": "b"}, "n1 n2", "n1", id="in sync"),
        pytest.param({"n1": "rebooted", "n2": "b"}, "n1 n2", "n2", id="rebooted"),
        pytest.param({"n1": "rebooted", "n2": "b"}, "n1", "n1", id="rebooted and alone"),
        pytest.param(None, "n1", "n1", id="directory already deleted"),
    ],
)
async def test_holder_after_a_failover_to_n2(reports: dict[str, str] | None, reachable: str, holder: str) -> None:
    async def status() -> api.StatusResponse:
        return api.StatusResponse(nodes=[{"name": name, "state": "Ready"} for name in reachable.split()])

    async def list_objects(*_: str) -> api.ListResponse:
        return api.ListResponse(objects=[wrap(reported_directory("web", **reports))] if reports else [])

    cluster: Any = SimpleNamespace(status=status, list=list_objects)
    group = pb.Group(status={"directories": {"members": {"n1": "a", "n2": "b"}, "writer": "n2"}})
    undo = Undo(Handback("web", "n1", ("n1", "n2"), directories=("/srv",)), {"n1": ()}, (), has_managed_data=False)
    assert (await _with_current_holder(cluster, undo, group)).handback.holder == holder
