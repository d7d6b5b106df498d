"""Loopback clusters for the security tests: API servers that share one state, and consensus engines over real TLS."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.api import cluster as api
from tests.support.raft import engine_cluster as raft


@pytest.fixture
async def api_cluster(tmp_path: Path) -> AsyncIterator[api.Cluster]:
    """Yield three members that serve the API, with n1 as the leader."""
    async with api.running_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def raft_cluster(tmp_path: Path) -> AsyncIterator[raft.Cluster]:
    """Yield three consensus engines after they have elected a leader."""
    cluster = raft.Cluster(tmp_path)
    for name in raft.NAMES:
        cluster.start(name)
    await cluster.wait_until(lambda: cluster.leader() is not None)
    yield cluster
    await cluster.stop()
