"""Test what ends when a user of the manager is locked, deleted or demoted."""

import time
from typing import Any

import pytest

from hasys.api.client import Client
from hasys.api.schema.user_roles import Role
from hasys.manager.auth.accounts import User
from hasys.manager.auth.sso import ExternalIdentity
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.server import Manager
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster
from tests.support.manager.enrollment import cluster, grant, watched
from tests.support.manager.http_api import PACKAGE, Browser, app, manager
from tests.support.messages import english

__all__ = ["app", "cluster", "manager", "watched"]
pytestmark = pytest.mark.anyio


@pytest.fixture
async def kim(app: Any) -> Browser:
    browser = Browser(app)
    await browser.login("kim")
    return browser


async def schedule(client: Client) -> str:
    spec = pb.OperationSpec(type="Switchover", group="web", at={"seconds": int(time.time()) + 3600})
    return (await client.create_operation(spec)).metadata.name


def cancellations(cluster: Cluster) -> list[tuple[str, str]]:
    specs = (obj.operation.spec for obj in cluster.machine.list("Operation"))
    return [(spec.cancels, spec.reason) for spec in specs if spec.cancels and spec.internal]


@pytest.mark.parametrize(
    ("method", "flags", "reason"),
    [("Put", {"locked": True}, "revocation.locked"), ("Delete", {}, "revocation.deleted")],
)
async def test_only_the_moves_of_the_blocked_account_are_cancelled(
    cluster: Cluster, watched: WatchedCluster, kim: Browser, method: str, flags: dict[str, bool], reason: str
) -> None:
    move = await schedule(await watched.client_for_user(User("lee")))
    await schedule(await watched.client_for_user(User("kim", administrator=True)))
    await schedule(await cluster.client("person", "lee"))
    status, response = await kim.call(f"{PACKAGE}.People/{method}", name="lee", **flags)
    assert (status, response.get("trouble")) == (200, None)
    assert cancellations(cluster) == [(move, english(reason, user="lee"))]
    assert move in (await kim.call(f"{PACKAGE}.People/Log"))[1]["deeds"][0]["what"]


async def test_demotion_cancels_a_move_unless_another_role_allows_it(
    manager: Manager, cluster: Cluster, watched: WatchedCluster, kim: Browser
) -> None:
    moves = {}
    for name in ("lee", "park"):
        await manager.accounts.put(user := User(name, administrator=True))
        moves[name] = await schedule(await watched.client_for_user(user))
        await kim.call(f"{PACKAGE}.People/Put", name=name)
    assert cancellations(cluster) == [(moves["park"], english("revocation.demoted", user="park"))]


async def test_move_is_cancelled_when_a_login_shows_that_its_author_left_the_directory_group(
    manager: Manager, cluster: Cluster, watched: WatchedCluster
) -> None:
    operators = grant("operators", Role.OPERATOR)
    operators.access.spec.person, operators.access.spec.directory_group = "", "operators"
    await (await cluster.client()).apply([operators])
    move = await schedule(watched.client.on_behalf("park", ["operators"]))
    watched.state.apply_status(api.StatusResponse(groups=[{"name": "web", "planned": [{"operation": move}]}]))
    for groups, expected in ((("operators",), 0), ((), 1)):
        await manager.accounts.admit_external_user(ExternalIdentity("park", groups))
        await manager.revoker.check()
        assert len(cancellations(cluster)) == expected


async def test_lock_warns_of_an_unreachable_cluster_and_cancels_when_it_returns(
    manager: Manager, cluster: Cluster, watched: WatchedCluster, kim: Browser
) -> None:
    move = await schedule(await watched.client_for_user(User("lee")))
    watched.error = "no server responds"
    _, response = await kim.call(f"{PACKAGE}.People/Put", name="lee", locked=True)
    assert response["trouble"] == english("revocation.pending", names=watched.name)
    watched.error = ""
    await manager.revoker.check()
    assert (cancellations(cluster)[0][0], manager.revoker.warning) == (move, "")


async def test_open_live_stream_ends_at_a_demotion(manager: Manager, app: Any, watched: WatchedCluster) -> None:
    await manager.accounts.put(User("lee", administrator=True))
    lee = Browser(app)
    await lee.login("lee")
    async with lee.live() as messages:
        assert b"Administrator" in (await messages.get())["bytes"]
        await manager.accounts.put(User("lee"))
        watched.state.apply_status(api.StatusResponse(groups=[{"name": "payroll"}]))
        manager.clusters.notify_change()
        while (message := await messages.get())["type"] != "websocket.close":
            assert b"payroll" not in message["bytes"]
    async with lee.live() as messages:
        assert b"Editor" in (await messages.get())["bytes"]
