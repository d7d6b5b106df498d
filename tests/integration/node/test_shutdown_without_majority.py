"""Tests that the last node of a cluster-wide shutdown does not wait for a drain that no leader can complete."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.config.node_yaml_parser import load
from hasys.model.errors import HasysError, TimedOut
from hasys.node.supervision import shutdown_drain, shutdown_stop
from hasys.v1 import api_pb2 as api
from tests.support.cli import virtual_time
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.workflows.manifests import web_manifests


def shutdown_time(
    simulation: SimulatedCluster,
    cluster_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    majority: bool,
    stop_seconds: float,
    is_old: bool = False,
) -> float:
    """Return how long n1 waits for a drain that is stored and never ends."""
    simulation.apply(*web_manifests())
    simulation.nodes.hang()
    began = simulation.loop.time()

    def lose_majority(request: object) -> None:
        if isinstance(request, api.CreateOperationRequest) and not majority:
            simulation.engine.elect(None)

    async def stop_groups(*_: object) -> bool:
        await asyncio.sleep(0 if is_old else stop_seconds)
        return not is_old

    async def read_leases(_config: object) -> list[float]:
        return [1.0] if virtual_time.now() - began < stop_seconds else []

    simulation.after_request = lose_majority
    monkeypatch.setattr(shutdown_drain, "_read_remaining_leases", read_leases)
    monkeypatch.setattr("hasys.node.supervision.shutdown_drain._create_client", lambda _config: simulation.client)
    monkeypatch.setattr("hasys.node.supervision.shutdown_drain._extend_shutdown_timeout", lambda *_: None)
    monkeypatch.setattr(shutdown_drain, "_stop_remaining_groups", stop_groups)

    async def shut_down() -> float:
        with pytest.raises(HasysError):
            await shutdown_drain._drain_node(load(cluster_dir / "n1"), print)
        return virtual_time.now() - began

    return simulation.complete(shut_down())


@pytest.mark.parametrize(
    ("majority", "stop_seconds", "expected"),
    [
        pytest.param(False, 0.0, 5.0, id="ends soon once the majority is gone"),
        pytest.param(False, 35.0, 40.0, id="waits until the groups have stopped in order"),
        pytest.param(True, 1.0, 130.0, id="waits for the stop timeout while there is a majority"),
    ],
)
def test_shutdown_waits_for_drain_only_while_it_has_majority_or_stops_groups(
    cluster_dir: Path,
    simulation: SimulatedCluster,
    monkeypatch: pytest.MonkeyPatch,
    majority: bool,
    stop_seconds: float,
    expected: float,
) -> None:
    elapsed = shutdown_time(simulation, cluster_dir, monkeypatch, majority=majority, stop_seconds=stop_seconds)
    assert elapsed == pytest.approx(expected, abs=1.0)


def test_stop_that_an_older_agent_has_begun_gets_its_time(
    cluster_dir: Path, simulation: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    elapsed = shutdown_time(simulation, cluster_dir, monkeypatch, majority=False, stop_seconds=40.0, is_old=True)
    assert elapsed == pytest.approx(40.0, abs=1.0)


def test_groups_are_stopped_although_the_guard_answers_late(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The supervisor stops the guard next, which kills whatever is still running or frozen."""
    config, stop_groups, lines = load(cluster_dir / "n1"), AsyncMock(), []

    @asynccontextmanager
    async def connect(_socket: Path) -> AsyncIterator[Mock]:
        yield Mock(status=AsyncMock(side_effect=TimedOut("guard: no response")))

    monkeypatch.setattr(shutdown_drain.guard, "connect", connect)
    monkeypatch.setattr(shutdown_stop, "stop_groups", stop_groups)
    assert virtual_time.run(shutdown_drain._stop_remaining_groups(config, lines.append))
    stop_groups.assert_awaited_once()


@pytest.mark.parametrize(("owned_after", "expected"), [(2.0, 2.0), (math.inf, shutdown_drain.PEER_LOCK_SECONDS)])
def test_node_with_an_arbiter_stays_until_its_peer_has_the_locks(
    cluster_dir: Path,
    simulation: SimulatedCluster,
    monkeypatch: pytest.MonkeyPatch,
    owned_after: float,
    expected: float,
) -> None:
    """The peer's grants end with this node. A group that has no lock by then is frozen, and no lock thaws it."""
    simulation.apply(*web_manifests())
    began = simulation.loop.time()

    async def read_status() -> dict[str, object]:
        return {"arbiter": {"peer_locks": ["web"] * (virtual_time.now() - began >= owned_after)}}

    @asynccontextmanager
    async def connect(_socket: Path) -> AsyncIterator[Mock]:
        yield Mock(status=read_status)

    monkeypatch.setattr(shutdown_drain.guard, "connect", connect)
    monkeypatch.setattr(shutdown_drain, "_create_client", lambda _config: simulation.client)
    monkeypatch.setattr(shutdown_drain, "_extend_shutdown_timeout", lambda *_: None)

    async def shut_down() -> float:
        await shutdown_drain._drain_node(replace(load(cluster_dir / "n1"), arbiter=Mock()), print)
        return virtual_time.now() - began

    assert simulation.complete(shut_down()) == pytest.approx(expected, abs=0.3)
