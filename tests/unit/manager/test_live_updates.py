"""Tests for the live update stream to a user's browser: the full state first, then only the changes."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.websockets import WebSocket

from hasys.api.schema.user_roles import Role
from hasys.manager.auth.accounts import User
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.live_updates import STALE_SECONDS, stream_updates
from hasys.manager.routes import SESSION_COOKIE, Routes
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.support.asyncio_backend import anyio_backend  # noqa: F401
from tests.support.cli import virtual_time
from tests.support.manager.enrollment import grant
from tests.support.manager.registry import Registry

pytestmark = pytest.mark.anyio
REQUESTER = Requester("192.0.2.1", user=User("kim"))


def wall_clock() -> float:
    return 100.0 + virtual_time.now()


@pytest.fixture
async def clusters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Registry:
    """Return the clusters ``a`` and ``b``, which have just responded and which kim may view."""
    monkeypatch.setattr("hasys.manager.cluster_registry.time", SimpleNamespace(monotonic=virtual_time.now))
    registry = Registry(tmp_path, wall_clock)
    for name in ("a", "b"):
        cluster = registry.add(name)
        await registry.set_access(name, grant("kim", Role.VIEWER))
        cluster.state.apply_status(api.StatusResponse(groups=[api.GroupView(name="web")]))
        cluster.last_contact = virtual_time.now()
    return registry


def cluster_ids(message: pb.Live) -> list[str]:
    return [cluster.id for cluster in message.clusters]


async def test_update_includes_only_changed_clusters(clusters: Registry) -> None:
    stream = stream_updates(clusters, REQUESTER, wall_clock)
    assert cluster_ids(await anext(stream)) == ["a", "b"]
    assert cluster_ids(await anext(stream)) == []
    clusters.find("b").state.apply_status(api.StatusResponse(groups=[api.GroupView(name="web", active="n2")]))
    second = await anext(stream)
    assert cluster_ids(second) == ["b"]
    assert [group.view.active for group in second.clusters[0].groups] == ["n2"]
    await stream.aclose()


@proves("F10")
async def test_update_reports_joined_and_removed_nodes(clusters: Registry) -> None:
    stream = stream_updates(clusters, REQUESTER, wall_clock)
    await anext(stream)
    for nodes in (["n1", "n2"], ["n2"]):  # The browser never receives n1.
        status = api.StatusResponse(
            groups=[api.GroupView(name="web")], nodes=[api.NodeView(name=node) for node in nodes]
        )
        clusters.find("a").state.apply_status(status)
    (left,) = (await anext(stream)).clusters
    assert ([node.name for node in left.nodes], list(left.gone_nodes)) == (["n2"], [])
    clusters.find("a").state.apply_status(
        api.StatusResponse(groups=[api.GroupView(name="web")], nodes=[api.NodeView(name="n3")])
    )
    (changed,) = (await anext(stream)).clusters
    assert ([node.name for node in changed.nodes], list(changed.gone_nodes)) == (["n3"], ["n2"])
    await stream.aclose()


async def test_unreachable_cluster_is_reported_once_with_last_contact_time(clusters: Registry) -> None:
    stream = stream_updates(clusters, REQUESTER, wall_clock)
    await anext(stream)
    await asyncio.sleep(STALE_SECONDS + 1)
    clusters.find("a").last_contact = virtual_time.now()
    unreachable = await anext(stream)
    assert [(cluster.id, cluster.heard.seconds) for cluster in unreachable.clusters] == [("b", 100)]
    assert cluster_ids(await anext(stream)) == []
    clusters.find("b").last_contact = virtual_time.now()
    recovered = await anext(stream)
    assert [(cluster.id, cluster.HasField("heard")) for cluster in recovered.clusters] == [("b", False)]
    await stream.aclose()


async def test_full_state_is_resent_when_user_regains_permissions(clusters: Registry) -> None:
    stream = stream_updates(clusters, REQUESTER, wall_clock)
    await anext(stream)
    await clusters.set_access("a")
    (lost,) = (await anext(stream)).clusters
    assert (lost.id, lost.role, len(lost.groups)) == ("a", "", 0)
    await clusters.set_access("a", grant("kim", Role.OPERATOR))
    (regained,) = (await anext(stream)).clusters
    assert (regained.role, len(regained.groups)) == ("Operator", 1)
    await stream.aclose()


async def test_abrupt_browser_disconnect_raises_no_error(tmp_path: Path) -> None:
    async def authenticate(_: str) -> object:
        return SimpleNamespace(user_name="kim", digest="d")

    async def find(_: str) -> User:
        return User("kim")

    sent_types: list[str] = []

    async def send(message: Any) -> None:
        sent_types.append(message["type"])
        if sent_types.count("websocket.send") == 2:
            raise RuntimeError("Unexpected ASGI message 'websocket.send', after sending 'websocket.close'.")

    async def receive() -> dict[str, str]:
        return {"type": "websocket.connect"}

    sessions: Any = SimpleNamespace(
        authenticate=authenticate, get=lambda _: None, is_recently_authenticated=lambda _: False
    )
    accounts: Any = SimpleNamespace(find=find, revision=0)
    routes = Routes(accounts, sessions, ClusterRegistry(tmp_path, lambda: 0.0), {}, lambda: 0.0, tmp_path)
    headers = [(b"cookie", f"{SESSION_COOKIE}=secret".encode())]
    scope = {"type": "websocket", "path": "/api/live", "headers": headers, "client": ("192.0.2.1", 1)}
    await routes._serve_live_updates(WebSocket(scope, receive, send))
    assert sent_types == ["websocket.accept", "websocket.send", "websocket.send"]
