"""Tests that ``hasys cluster site yield`` stops the site that responds, and no service of the other site."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.api.client import Context
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.sites.recovery import find_yielding_site, surviving_servers_if_behind
from hasys.workflows.sites.switchover import stop_groups_and_step_down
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

    async def call(self, _path: str, request: object, *_: object, changes: bool) -> api.TrackCommandResponse:
        assert isinstance(request, api.TrackCommandRequest)
        return api.TrackCommandResponse()

    async def list(self, kind: str, group: str = "") -> api.ListResponse:
        return api.ListResponse()

    async def create_operation(self, spec: pb.OperationSpec) -> None:
        self.operations.append((pb.OperationSpec.Type.Name(spec.type), spec.group))

    async def yield_site(self) -> api.YieldSiteResponse:
        raise Refused("no other site that serves is met from here")


async def test_blocked_group_is_not_stopped_because_it_may_run_at_other_site() -> None:
    cluster = AlreadyYieldedSite("Blocked")
    with pytest.raises(Refused):
        await stop_groups_and_step_down(cluster, 5.0)  # type: ignore[arg-type]
    assert cluster.operations == []


@pytest.fixture(params=[["192.0.2.1:7411", "198.51.100.7:7411"], ["192.0.2.1:7411"]], ids=["listed", "added later"])
def settings(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the client settings for two sites, each of which reports itself as the primary site.

    The settings do not list a member that was added after ``hasys init``.
    """
    (tmp_path / "client.yaml").write_text(f"cluster: shop\nservers: {request.param}\n")

    @asynccontextmanager
    async def client(context: Context) -> AsyncIterator[SimpleNamespace]:
        is_remote = "192" not in context.servers[0]
        view = api.StatusResponse(cluster=api.ClusterView(home="busan" if is_remote else "", behind=int(is_remote)))
        view.nodes.add(name="n1", addresses=["192.0.2.1"])
        view.nodes.add(name="dr1", addresses=["198.51.100.7"], site="busan")

        async def status(timeout: float = 0.0) -> api.StatusResponse:
            return view

        async def members() -> api.ListMembersResponse:
            response = api.ListMembersResponse()
            for node in view.nodes:
                response.members.add(
                    name=node.name, role="Voter", addresses=node.addresses, api_port=7411, site=node.site
                )
            response.members.add(name="no-store", role="Observer", addresses=["192.0.2.9"], api_port=7411)
            return response

        yield SimpleNamespace(status=status, members=members)

    monkeypatch.setattr("hasys.api.client.Client", client)
    return tmp_path / "client.yaml"


async def test_named_site_yields_regardless_of_which_server_responds_first(settings: Path) -> None:
    for target, server, primary_site in (
        ("", "192.0.2.1", ""),
        ("n1", "192.0.2.1", ""),
        ("busan", "198.51.100.7", "busan"),
    ):
        servers, view = await find_yielding_site(settings, target)
        assert (servers, view.cluster.home) == ((f"{server}:7411",), primary_site)
    with pytest.raises(Refused, match=pattern("site_recovery.no_server_at_site", site="'pusan'")):
        await find_yielding_site(settings, "pusan")


async def test_surviving_site_is_found_when_it_is_behind(settings: Path) -> None:
    assert await surviving_servers_if_behind(settings, ("192.0.2.1:7411",)) == ("198.51.100.7:7411",)
    assert await surviving_servers_if_behind(settings, ("198.51.100.7:7411",)) == ()


async def test_stopped_groups_restart_when_yield_is_refused() -> None:
    cluster = AlreadyYieldedSite("Running")
    with pytest.raises(Refused):
        await stop_groups_and_step_down(cluster, 5.0)  # type: ignore[arg-type]
    assert cluster.operations == [("Stop", "shop"), ("Start", "shop")]
