"""Test in virtual time how long a command waits for a start or stop that makes progress."""

import asyncio
from collections.abc import Callable

import anyio
import pytest

from hasys.api.schema.kinds import Ref
from hasys.util.commands import IdleTimeout
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.workflows.resource_progress import ResyncWatch, timeout_unless_progressing
from tests.support.asyncio_backend import anyio_backend  # noqa: F401
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.workflows.manifests import web_manifests

pytestmark = pytest.mark.anyio


async def report_progress_for_a_day(store: SimulatedCluster) -> None:
    """Afterward the status keeps changing, but shows no progress."""
    for minute in range(1, 2000):
        with store.nodes.editing(Ref("VirtualIP", "web", "web-ip")) as status:
            status.node, status.state = "n1", "Stopping"
            status.message, status.progress = f"minute {minute}", min(minute, 1440)
        await anyio.sleep(60)


@pytest.mark.parametrize(
    ("timeout", "group", "waited"), [(IdleTimeout(90), "web", 86430), (IdleTimeout(90), "db", 90), (90.0, "web", 90)]
)
async def test_idle_timeout_counts_from_the_last_progress_of_its_group(timeout: float, group: str, waited: int) -> None:
    store = SimulatedCluster(is_idle=True)
    await store.client.apply(web_manifests())
    began, agent = anyio.current_time(), asyncio.create_task(report_progress_for_a_day(store))
    with pytest.raises(TimeoutError):
        async with timeout_unless_progressing(store.client, timeout, [group]):
            await anyio.sleep_forever()
    agent.cancel()
    assert anyio.current_time() - began == pytest.approx(waited, abs=5)


@pytest.mark.parametrize(("timeout", "waited"), [(IdleTimeout(600), 5600), (600.0, 600)])
async def test_wait_for_a_replica_lasts_while_its_resync_advances(timeout: float, waited: int) -> None:
    status, watch = api.StatusResponse(), ResyncWatch("n2", timeout)
    replica = status.groups.add().resources.add().copies.add(node="n2", state="Joining")
    async for elapsed in (attempts := Attempts(timeout, 10)):
        replica.bytes_left = max(1, 5000 - round(elapsed))
        watch.extend(attempts, status)
    assert attempts.elapsed == pytest.approx(waited)


def with_database(state: str, node: str = "n2", **fields: object) -> api.StatusResponse:
    replica = {"node": node, "state": state, **fields}
    return api.StatusResponse(groups=[{"resources": [{"database": {"replicas": [replica]}}]}])


def with_volume(state: str, out_of_sync: int, node: str = "n2") -> api.StatusResponse:
    volume = {"peers": [{"state": state, "out_of_sync": out_of_sync}]}
    return api.StatusResponse(nodes=[{"name": node, "figures": {"volumes": {"uid": volume}}}])


@pytest.mark.parametrize(
    ("status_at", "waited"),
    [
        pytest.param(lambda t: with_database("Copying", details={"rebuild_bytes": t}), 5600, id="clone"),
        pytest.param(lambda t: with_database("Copying", details={"rebuild_bytes": t % 100}), 690, id="failing clone"),
        pytest.param(lambda t: with_database("Copying", "n3", details={"rebuild_bytes": t}), 600, id="other clone"),
        pytest.param(lambda t: with_database("Following", lag={"replay_bytes": 6000 - t}), 5600, id="catching up"),
        pytest.param(lambda t: with_database("Following", lag={"replay_bytes": 9 + t % 20}), 600, id="steady lag"),
        pytest.param(lambda t: with_volume("SyncTarget", 6000 - t), 5600, id="DRBD"),
        pytest.param(lambda t: with_volume("SyncTarget", 6000 - t, "n3"), 600, id="other DRBD"),
    ],
)
async def test_wait_follows_databases_and_volumes(status_at: Callable[[int], api.StatusResponse], waited: int) -> None:
    watch = ResyncWatch("n2", IdleTimeout(600))
    async for elapsed in (attempts := Attempts(600, 10)):
        watch.extend(attempts, status_at(min(5000, round(elapsed))))
    assert attempts.elapsed == pytest.approx(waited)
