"""Tests that the last node of a cluster-wide shutdown does not wait for a drain that no leader can complete."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.config.node_yaml_parser import load
from hasys.model.errors import HasysError
from hasys.node.supervision import shutdown_drain
from tests.support.cli import virtual_time
from tests.support.cli.fake_cluster import FakeCluster, web_group


def shutdown_time(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch, *, majority: bool, lease_until: float) -> float:
    """Return how long n1 waits for a drain that is stored and never ends."""
    cluster = FakeCluster()
    cluster.put(web_group())
    cluster.view.cluster.quorum = majority

    @asynccontextmanager
    async def connect(_socket: Path, timeout: float) -> AsyncIterator[SimpleNamespace]:
        async def status() -> dict[str, object]:
            return {"groups": [{"permitted": virtual_time.now() < lease_until, "remaining_ms": 0}]}

        yield SimpleNamespace(status=status)

    monkeypatch.setattr("hasys.node.supervision.shutdown_drain._create_client", lambda _config: cluster)
    monkeypatch.setattr("hasys.node.supervision.shutdown_drain._extend_shutdown_timeout", lambda *_: None)
    monkeypatch.setattr("hasys.guard.client.connect", connect)

    async def shut_down() -> float:
        with pytest.raises(HasysError):
            await shutdown_drain._drain_node(load(cluster_dir / "n1"), print)
        return virtual_time.now()

    return virtual_time.run(shut_down())


@pytest.mark.parametrize(
    ("majority", "lease_until", "expected"),
    [
        pytest.param(False, 1.0, 5.0, id="ends soon once the majority and the lease are gone"),
        pytest.param(False, 40.0, 40.0, id="waits while a group may still be stopping in order"),
        pytest.param(True, 1.0, 70.0, id="waits for the stop timeout while there is a majority"),
    ],
)
def test_shutdown_waits_for_drain_only_while_it_has_majority_or_lease(
    cluster_dir: Path, monkeypatch: pytest.MonkeyPatch, majority: bool, lease_until: float, expected: float
) -> None:
    elapsed = shutdown_time(cluster_dir, monkeypatch, majority=majority, lease_until=lease_until)
    assert elapsed == pytest.approx(expected, abs=1.0)
