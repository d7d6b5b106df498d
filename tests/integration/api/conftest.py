"""Provide a three-member cluster on loopback, with real gRPC and TLS and an in-memory engine."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.api.cluster import Cluster, running_cluster


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running_cluster(tmp_path) as started:
        yield started
