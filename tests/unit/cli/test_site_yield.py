"""Tests that ``hasys site yield`` stops the site that responds, and no service of the other site."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.api.client import Context
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.site_recovery import find_yielding_site
from hasys.workflows.site_switchover import stop_groups_and_step_down
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


class AlreadyYieldedSite:
    """A fake client for a site that has already yielded on its own, so that the other site responds in its place."""

    def __init__(self, phase: str) -> None:
        self.phase, self.operations = phase, list[tuple[str, str]]()

    async def status(self) -> api.StatusResponse:
        phase = "Stopped" if self.operations else self.phase
        return api.StatusResponse(
            cluster=api.ClusterView(rival="dr1"), groups=[api.GroupView(name="shop", phase=phase)]
        )

    async def create_operation(self, spec: pb.OperationSpec) -> None:
        self.operations.append((pb.OperationSpec.Type.Name(spec.type), spec.group))

    async def yield_site(self) -> api.YieldSiteResponse:
        raise Refused("no other site that serves is met from here")


async def test_blocked_group_is_not_stopped_because_it_may_run_at_other_site() -> None:
    cluster = AlreadyYieldedSite("Blocked")
    with pytest.raises(Refused):
        await stop_groups_and_step_down(cluster, 5.0)  # type: ignore[arg-type]
    assert cluster.operations == []


async def test_named_site_yields_regardless_of_which_server_responds_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each site reports itself as the primary site."""
    (tmp_path / "client.yaml").write_text("cluster: shop\nservers: ['192.0.2.1:7411', '198.51.100.7:7411']\n")

    @asynccontextmanager
    async def client(context: Context) -> AsyncIterator[SimpleNamespace]:
        view = api.StatusResponse(cluster=api.ClusterView(home="busan" if "192" not in context.servers[0] else ""))
        view.nodes.add(name="n1", addresses=["192.0.2.1"])
        view.nodes.add(name="dr1", addresses=["198.51.100.7"], site="busan")

        async def status() -> api.StatusResponse:
            return view

        yield SimpleNamespace(status=status)

    monkeypatch.setattr("hasys.api.client.Client", client)
    for target, server, primary_site in (
        ("", "192.0.2.1", ""),
        ("n1", "192.0.2.1", ""),
        ("busan", "198.51.100.7", "busan"),
    ):
        servers, view = await find_yielding_site(tmp_path / "client.yaml", target)
        assert (servers, view.cluster.home) == ((f"{server}:7411",), primary_site)
    with pytest.raises(Refused, match=pattern("site_recovery.no_server_at_site", site="'pusan'")):
        await find_yielding_site(tmp_path / "client.yaml", "pusan")


async def test_stopped_groups_restart_when_yield_is_refused() -> None:
    cluster = AlreadyYieldedSite("Running")
    with pytest.raises(Refused):
        await stop_groups_and_step_down(cluster, 5.0)  # type: ignore[arg-type]
    assert cluster.operations == [("Stop", "shop"), ("Start", "shop")]
