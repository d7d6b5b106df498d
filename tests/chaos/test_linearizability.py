"""Check that the real store is linearizable under process and network faults, and that a violation is detected."""

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path
from typing import cast

import pytest

from hasys.api.client import Client
from hasys.model.errors import TimedOut, Unavailable, Unknown
from tests.chaos import linearize
from tests.chaos.checker import check
from tests.chaos.cluster import NAMES, StoreCluster
from tests.chaos.linearize import READY_SECONDS
from tests.chaos.nemesis import Nemesis, Proxies
from tests.chaos.registers import INITIAL, LABEL, MAX_THINK_SECONDS, DirectClient, HistoryRecorder
from tests.chaos.toxiproxy_launcher import toxiproxy_server
from tests.chaos.writers import make_group
from tests.support import waiting


@pytest.fixture
def server() -> Iterator[str]:
    with toxiproxy_server() as address:
        yield address


@pytest.mark.slow
def test_history_under_faults_is_linearizable(tmp_path: Path, server: str) -> None:
    (result,) = asyncio.run(linearize.run(tmp_path, server, random.Random(1), [20.0], 5 * MAX_THINK_SECONDS))
    assert not result.violations, linearize.explain(result)
    assert len(set(result.faults)) >= 5
    assert result.outcomes["done"] >= 50
    assert result.outcomes["read"] >= 100


async def read_from_partitioned_node(cluster: StoreCluster, nemesis: Nemesis, node: str) -> tuple[str, str, str]:
    """Change a value while ``node`` is partitioned from the other nodes.

    Return the result of a default read from that node, the result of a stale read from it, and the current value.
    """
    await cluster.wait_ready(READY_SECONDS)
    async with Client(cluster.context()) as client:
        await client.apply([make_group("r", **{LABEL: "old"})], timeout=READY_SECONDS)
    others = [name for name in NAMES if name != node]
    register = DirectClient(cluster.context([node]))
    try:
        await register.read("r")
        await nemesis.partition(node)
        async with Client(cluster.context(others)) as client:
            await client.apply([make_group("r", **{LABEL: "new"})], timeout=READY_SECONDS)
            current = (await client.get("Group", "r", timeout=READY_SECONDS)).group.metadata.labels[LABEL]
        try:
            default_read, _ = await register.read("r")
        except Unavailable, Unknown, TimedOut:
            default_read = "refused"
        stale_read, _ = await register.read("r", stale=True)
    finally:
        await register.close()
    return default_read, stale_read, current


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n3"])
def test_partitioned_member_returns_old_value_only_for_stale_read(tmp_path: Path, server: str, node: str) -> None:
    cluster = StoreCluster(tmp_path)
    proxies = Proxies(server, cluster)
    try:
        proxies.create()
        cluster.write_configs()
        cluster.start()
        nemesis = Nemesis(cluster, proxies, random.Random(1))
        assert asyncio.run(read_from_partitioned_node(cluster, nemesis, node)) == ("refused", "old", "new")
    finally:
        cluster.close()
        proxies.remove()


class FakeServer:
    """An in-process register server.

    With ``lagging``, it serves reads from a cache that lags behind the shared state.
    """

    def __init__(self, state: dict[str, tuple[str, int]], *, lagging: bool) -> None:
        self._state, self._lagging = state, lagging
        self._cache = dict(state)

    async def read(self, name: str) -> tuple[str, int]:
        result = (self._cache if self._lagging else self._state)[name]
        await asyncio.sleep(0)
        self._cache = dict(self._state)
        return result

    async def change(self, name: str, version: int, value: str) -> bool:
        if self._state[name][1] != version:
            return False
        self._state[name] = (value, version + 1)
        return True


class UnresponsiveServer(FakeServer):
    """A server that applies every change but never replies."""

    def __init__(self, state: dict[str, tuple[str, int]], changed: asyncio.Event) -> None:
        super().__init__(state, lagging=False)
        self._changed = changed

    async def change(self, name: str, version: int, value: str) -> bool:
        await super().change(name, version, value)
        self._changed.set()
        await asyncio.Event().wait()
        return True


def test_cancelled_change_is_recorded_with_unknown_outcome() -> None:
    """The end of a round cancels its clients. A change that was in flight must still be part of the history."""

    async def scenario() -> HistoryRecorder:
        state = {"r": (INITIAL, 1)}
        changed = asyncio.Event()
        servers = {"n1": UnresponsiveServer(state, changed)}
        recorder = HistoryRecorder(cast(dict[str, DirectClient], servers), ["r"], random.Random(3))
        client = asyncio.create_task(recorder.run_client("c1"))
        await changed.wait()
        await recorder.read_all_registers(1.0)
        client.cancel()
        await asyncio.gather(client, return_exceptions=True)
        return recorder

    recorder = asyncio.run(scenario())
    assert recorder.history[-1].value != INITIAL
    assert all(check(recorder.history, INITIAL))


def record_history(*, lagging: bool) -> HistoryRecorder:
    """Record 200 operations of two clients against two servers."""

    async def scenario() -> HistoryRecorder:
        state = {"r": (INITIAL, 1)}
        servers = {"n1": FakeServer(state, lagging=False), "n2": FakeServer(state, lagging=lagging)}
        recorder = HistoryRecorder(cast(dict[str, DirectClient], servers), ["r"], random.Random(3))
        async with asyncio.TaskGroup() as group:
            clients = [group.create_task(recorder.run_client(client)) for client in ("c1", "c2")]
            await waiting.until(lambda: len(recorder.history) >= 200, lambda: recorder.outcomes)
            for task in clients:
                task.cancel()
        return recorder

    return asyncio.run(scenario())


def test_server_that_serves_stale_reads_is_detected() -> None:
    good, bad = record_history(lagging=False), record_history(lagging=True)
    assert min(len(good.history), len(bad.history)) > 20
    assert all(check(good.history, INITIAL))
    assert not all(check(bad.history, INITIAL))
