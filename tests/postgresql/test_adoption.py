"""hasys takes over an existing cluster without losing its data or stopping a server that is not its own."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from hasys.postgresql import unlogged
from hasys.postgresql.port import State
from hasys.postgresql.server import servers_in
from tests.postgresql.stage import Node, Stage, stage

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
CREATE = "create unlogged table staging as select n, point(n, n) as p from generate_series(1, 1000) n"
COUNT = "select count(*) from staging"


@asynccontextmanager
async def running_without_hasys(node: Node) -> AsyncIterator[subprocess.Popen[bytes]]:
    server = node.start_by_hand()
    pid_file = node.data / "postmaster.pid"
    try:
        await node.stage.until(lambda: pid_file.exists() and "ready" in pid_file.read_text())
        yield server
    finally:
        server.send_signal(signal.SIGINT)
        server.wait()


async def test_unlogged_tables_survive_the_adoption_and_a_clean_restart_but_not_a_crash() -> None:
    async with stage(1) as one:
        node = one.nodes[0]
        async with running_without_hasys(node), node.client() as client:
            await client.execute(f"{CREATE}; create index places on staging using gist (p)")
            index = await client.fetchval("select pg_relation_filenode('places')")
            await one.take_over(node)
        assert await node.one(COUNT) == 1000
        assert await node.one("select pg_relation_filenode('places')") != index, "the GiST index is rebuilt"
        await node.stop()
        await one.take_over(node)
        assert await node.one(COUNT) == 1000
        await node.power_off()
        await one.take_over(node)
        assert await node.one(COUNT) == 0


@pytest.mark.deep
async def test_a_crash_right_after_the_promotion_empties_unlogged_tables(
    three: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their init forks are still hidden then, and clients may have written to them."""
    primary = three.primary
    await primary.ask(CREATE)
    await primary.stop()

    async def skip(server: object) -> None:
        return None

    with monkeypatch.context() as patch:
        patch.setattr(unlogged, "finish", skip)
        await three.take_over(primary)
        await primary.power_off()
    await three.take_over(primary)
    assert await primary.one(COUNT) == 0
    await primary.ask("drop table staging")


async def test_an_unrelated_database_with_tables_keeps_running() -> None:
    async with stage(2, packaged=True) as two:
        first, second = two.nodes
        await two.take_over(first)
        async with running_without_hasys(second), second.client() as client:
            await client.execute("create table shop as select 1")
            await second.follow()
            await two.until(lambda: second.state is State.BROKEN)
            await second.stop()
            await second.copy.give_back(primary=False)
            assert await client.fetchval("select count(*) from shop") == 1


async def test_a_standby_that_hasys_did_not_set_up_is_neither_stopped_nor_promoted() -> None:
    async with stage(1) as one:
        node = one.nodes[0]
        (node.data / "standby.signal").touch()
        (node.data / "postgresql.auto.conf").write_text("max_connections = 100\n")  # as initdb recorded it
        async with running_without_hasys(node), node.client() as client:
            await node.lead()
            await one.until(lambda: node.state in (State.BROKEN, State.PRIMARY))
            assert "is a standby" in node.copy.standing.message
            assert await client.fetchval("select pg_is_in_recovery()")


async def test_a_restore_that_has_not_recovered_is_left_untouched() -> None:
    def files(node: Node) -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in node.data.rglob("*")}

    async with stage(1) as one:
        node = one.nodes[0]
        (node.data / "recovery.signal").touch()
        (node.data / "postgresql.auto.conf").write_text("recovery_target_name = 'before'\n")
        before = files(node)
        await node.lead()
        await one.until(lambda: node.state in (State.BROKEN, State.PRIMARY))
        assert "has not finished recovery" in node.copy.standing.message
        assert files(node) == before
        assert not servers_in(node.data)
        await node.copy.give_back(primary=True)
        assert files(node) == before
