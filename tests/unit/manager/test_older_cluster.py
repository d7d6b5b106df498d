"""Tests that the manager watches a cluster whose version, or whose leader's version, lacks some object kinds."""

import asyncio
from pathlib import Path

import pytest

from hasys.api.schema.kinds import KINDS
from hasys.api.server import resources_service
from hasys.manager.cluster_registry import WATCHED_KINDS
from hasys.v1 import api_pb2 as api
from tests.support.asyncio_backend import anyio_backend  # noqa: F401
from tests.support.manager.registry import Registry

pytestmark = pytest.mark.anyio


async def test_watch_falls_back_to_kinds_that_cluster_supports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    supported = {name: kind for name, kind in KINDS.items() if kind.level <= 2}
    monkeypatch.setattr(resources_service, "KINDS", supported)
    clusters = Registry(tmp_path, lambda: 0.0)
    cluster = clusters.add("a")
    requests = list[api.WatchRequest]()
    clusters.stores["a"].after_request = requests.append
    following = asyncio.create_task(cluster._follow_objects())
    await asyncio.wait_for(cluster._objects_loaded.wait(), 1)
    following.cancel()
    assert [request.kinds for request in requests] == [[kind for kind in WATCHED_KINDS if kind in supported]]
    assert not cluster.state.supports_users
