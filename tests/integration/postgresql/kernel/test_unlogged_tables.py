"""A planned move takes the unlogged tables along, or else the former primary quarantines them."""

import shutil

import pytest

from hasys.resources.postgresql import unlogged_table_transfer
from tests.integration.postgresql.kernel.environment import Environment, Node, create_environment
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
CREATE = """
create unlogged table carts (n serial primary key, p point, note text);
create index on carts using gist (p);
create unlogged table unused (n int);
insert into carts (p, note) select point(n, n), repeat(md5(n::text), n) from generate_series(1, 1000) n
"""
DIGEST = "select count(*) || coalesce(md5(string_agg(n || note, '' order by n)), '') from carts"


async def stop_and_send(env: Environment) -> tuple[Node, Node]:
    old, new = env.primary, env.sync_standby
    await old.stop()
    assert not await old.replica.send_unlogged_tables(old.peers(), lambda message: None)
    return old, new


async def finish_move(env: Environment, old: Node, new: Node) -> None:
    await env.promote(new)
    await old.start_standby()
    await env.wait_for_sync_standby(new, old)


def quarantined_bytes(node: Node) -> int:
    return sum(file.stat().st_size for file in node.data.parent.glob("*.quarantine/*/files/base/*/*"))


async def test_tables_of_every_database_move_there_and_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unlogged_table_transfer, "CHUNK_BYTES", 200_000)
    async with create_environment(2) as env:
        await env.settle()
        await env.primary.query("create database shop")
        async with env.primary.connect() as first, env.primary.connect("shop") as second:
            await first.execute(CREATE)
            await second.execute(CREATE)
        for next_id in (1001, 1002):
            digest = await env.primary.query_value(DIGEST)
            old, new = await stop_and_send(env)
            await finish_move(env, old, new)
            for database in ("postgres", "shop"):
                async with new.connect(database) as client:
                    assert await client.fetchval(DIGEST) == digest
                    await client.execute("set enable_seqscan = off; insert into unused values (1)")
                    assert await client.fetchval("select n from carts where p ~= point(7, 7)") == 7
                    assert await client.fetchval("insert into carts (note) values ('') returning n") == next_id
            assert not quarantined_bytes(old)
            assert [file.suffix for file in new.data.glob("global/pgsql_tmp*")] == [".received"]
        await new.power_off()
        await env.promote(new)
        assert await new.query_value(DIGEST) == "0", "a crash still empties them"


@pytest.mark.deep
@pytest.mark.parametrize("fault", ["full disk", "damaged", "outdated"])
async def test_tables_that_do_not_arrive_are_quarantined(fault: str) -> None:
    async with create_environment(2) as env:
        await env.settle()
        async with env.primary.connect() as client:
            await client.execute(CREATE)
        size = await env.primary.query_value("select pg_relation_size('carts')")
        old, new = await stop_and_send(env)
        [chunk] = new.data.glob("global/pgsql_tmp*.0")
        if fault == "full disk":
            unlogged_table_transfer.remove_chunks(new.cluster)
            chunk.symlink_to("/dev/full")
            [failure] = await old.replica.send_unlogged_tables(old.peers(), lambda message: None)
            assert has_message(failure, "postgresql.unlogged_copy_failed", node=new.name)
            assert old.replica.details.merged().unlogged.missing == [new.name]
        elif fault == "damaged":
            shutil.copyfile(new.data / "PG_VERSION", chunk)
        else:
            await env.promote(old)
            await env.wait_for_sync_standby(old, new)
            await old.query("delete from carts where n = 1")
            await old.stop()
        await finish_move(env, old, new)
        assert await new.query_value(DIGEST) == "0"
        assert quarantined_bytes(old) >= size
        assert not list(new.data.glob("global/pgsql_tmp*"))


async def test_former_primary_still_has_the_tables_that_its_successor_could_not_install(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(unlogged_table_transfer, "MEASURE_SECONDS", 0.1)
    async with create_environment(2) as env:
        await env.settle()
        old, new = env.primary, env.sync_standby
        async with old.connect() as client:
            await client.execute(CREATE)
        digest, size = await old.query_value(DIGEST), await old.query_value("select pg_relation_size('carts')")
        await env.wait_until(lambda: old.replica.details.merged().unlogged.size_bytes > size)
        await env.wait_until(lambda: new.replica.details.merged().unlogged.free_bytes > size)
        await stop_and_send(env)
        [chunk] = new.data.glob("global/pgsql_tmp*.0")
        shutil.copyfile(new.data / "PG_VERSION", chunk)
        await old.start_standby()
        await new.start_primary()
        await env.wait_until(lambda: new.replica.details.merged().unlogged.missing == [new.name])
        await new.stop()
        assert not new.replica.details.merged().unlogged.missing
        await env.promote(old)
        await new.start_standby()
        await env.wait_for_sync_standby(old, new)
        assert await old.query_value(DIGEST) == digest
