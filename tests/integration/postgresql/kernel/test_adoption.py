"""Test that hasys adopts an existing cluster without losing data or stopping a server that it does not manage."""

import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from hasys.resources.postgresql import unlogged_table_preservation
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.server import find_postmasters
from tests.integration.postgresql.kernel.environment import Environment, Node, create_environment
from tests.support.files import read_if_exists
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
CREATE = "create unlogged table staging as select n, point(n, n) as p from generate_series(1, 1000) n"
COUNT = "select count(*) from staging"


@asynccontextmanager
async def running_without_hasys(node: Node) -> AsyncIterator[subprocess.Popen[bytes]]:
    server = node.start_unmanaged()
    pid_file = node.data / "postmaster.pid"
    try:
        await node.env.wait_until(lambda: "ready" in read_if_exists(pid_file))
        yield server
    finally:
        server.send_signal(signal.SIGINT)
        server.wait()


async def test_unlogged_tables_survive_adoption_and_a_clean_restart_but_not_a_crash() -> None:
    async with create_environment(1) as env:
        node = env.nodes[0]
        async with running_without_hasys(node), node.connect() as client:
            await client.execute(f"{CREATE}; create index places on staging using gist (p)")
            index = await client.fetchval("select pg_relation_filenode('places')")
            await env.promote(node)
        assert await node.query_value(COUNT) == 1000
        assert await node.query_value("select pg_relation_filenode('places')") != index, "the GiST index is rebuilt"
        await node.stop()
        await env.promote(node)
        assert await node.query_value(COUNT) == 1000
        await node.power_off()
        await env.promote(node)
        assert await node.query_value(COUNT) == 0


@pytest.mark.deep
async def test_a_crash_right_after_the_promotion_empties_unlogged_tables(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The init forks of the tables are still hidden at that point, and clients may have written to the tables."""
    primary = env.primary
    await primary.query(CREATE)
    await primary.stop()

    async def skip(server: object) -> None:
        return None

    with monkeypatch.context() as patch:
        patch.setattr(unlogged_table_preservation, "restore_unlogged_after_promotion", skip)
        await env.promote(primary)
        await primary.power_off()
    await env.promote(primary)
    assert await primary.query_value(COUNT) == 0
    await primary.query("drop table staging")


async def test_an_unrelated_database_with_tables_keeps_running() -> None:
    async with create_environment(2, packaged=True) as env:
        first, second = env.nodes
        await env.promote(first)
        async with running_without_hasys(second), second.connect() as client:
            await client.execute("create table shop as select 1")
            await second.start_standby()
            await env.wait_until(lambda: second.state is ReplicaState.BROKEN)
            await second.stop()
            await second.replica.unmanage(was_primary=False)
            assert await client.fetchval("select count(*) from shop") == 1


async def test_a_standby_that_hasys_did_not_set_up_is_neither_stopped_nor_promoted() -> None:
    async with create_environment(1) as env:
        node = env.nodes[0]
        (node.data / "standby.signal").touch()
        (node.data / "postgresql.auto.conf").write_text("max_connections = 100\n")  # as initdb recorded it
        async with running_without_hasys(node), node.connect() as client:
            await node.start_primary()
            await env.wait_until(lambda: node.state in (ReplicaState.BROKEN, ReplicaState.PRIMARY))
            assert has_message(node.replica.status.message, "postgresql.data_is_standby")
            assert await client.fetchval("select pg_is_in_recovery()")


async def test_a_restore_that_has_not_recovered_is_left_untouched() -> None:
    def modification_times(node: Node) -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in node.data.rglob("*")}

    async with create_environment(1) as env:
        node = env.nodes[0]
        (node.data / "recovery.signal").touch()
        (node.data / "postgresql.auto.conf").write_text("recovery_target_name = 'before'\n")
        before = modification_times(node)
        await node.start_primary()
        await env.wait_until(lambda: node.state in (ReplicaState.BROKEN, ReplicaState.PRIMARY))
        assert has_message(node.replica.status.message, "postgresql.restore_not_finished")
        assert modification_times(node) == before
        assert not find_postmasters(node.data)
        await node.replica.unmanage(was_primary=True)
        assert modification_times(node) == before
