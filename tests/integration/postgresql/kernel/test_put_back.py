"""Test that a quarantined database replaces the present one, on real servers without a backup repository."""

import shutil
import time
from datetime import UTC, datetime

import pytest
from anyio import to_thread

from hasys.config.state.quarantine import QuarantineEntry
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import RecoveryTarget
from tests.integration.postgresql.kernel.environment import SKIP_REASON, Node, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import clear_quarantine, only_entry, query_data_dir
from tests.support.messages import pattern

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.deep,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]


async def quarantine(node: Node) -> QuarantineEntry:
    await node.replica.context.server.ensure_stopped()
    clear_quarantine(node)
    await to_thread.run_sync(node.replica.context.quarantine_writer.save_database_cluster, "a test")
    return only_entry(node)


async def put_back(node: Node, entry: QuarantineEntry) -> None:
    env, restorer = node.env, node.replica.restorer
    changed = await restorer.inspect_entry(entry.id, env.store.record)
    target = RecoveryTarget(datetime.fromtimestamp(changed, UTC).isoformat(), entry=entry.id)
    await restorer.prepare(target, env.store.record)
    await env.primary.stop()
    await restorer.commit(target, env.store.record)
    await env.promote(node)


@pytest.mark.parametrize("plain", [False, True])
async def test_crashed_primary_returns_with_its_wal_directory_and_tablespace(plain: bool) -> None:
    async with create_environment(1, plain=plain) as env:
        (node,) = env.nodes
        wal, tablespace = node.directory / "wal", node.directory / "space"
        (node.data / "pg_wal").rename(wal)
        (node.data / "pg_wal").symlink_to(wal)
        tablespace.mkdir()
        shutil.chown(tablespace, "postgres")
        await env.promote(node)
        await node.query(f"create tablespace own location '{tablespace}'")
        await node.query("create table r (n int) tablespace own")
        await node.query("checkpoint")
        before = time.time()
        await node.query("insert into r values (1)")
        await node.power_off()
        after, entry = time.time(), await quarantine(node)
        await env.promote(node)
        await node.query("update r set n = 2")
        assert before <= await node.replica.restorer.inspect_entry(entry.id, env.store.record) <= after

        await put_back(node, entry)
        assert await node.rows() == [1]
        assert (node.data / "pg_wal").resolve() == wal
        assert await node.query_value("show default_transaction_read_only") == "off"
        kept, previous = node.replica.context.quarantine_writer.quarantine.entries()
        assert await query_data_dir(kept.location / "data", "select n from r") == "1"
        assert await query_data_dir(previous.location / "data", "select n from r") == "2"

        await put_back(node, previous)  # Reading it has changed its files.
        assert await node.rows() == [2]


async def test_copy_of_a_standby_returns_and_unusable_entries_are_refused() -> None:
    async with create_environment(2) as env:
        await env.settle()
        primary, standby = env.primary, env.sync_standby
        restorer, writer = standby.replica.restorer, standby.replica.context.quarantine_writer
        await primary.query("insert into r values (1)")
        await standby.stop()
        entry = await quarantine(standby)
        await standby.start_standby()
        await env.wait_for_sync_standby(primary, standby)
        with pytest.raises(Refused, match=pattern("quarantine_restore.same_timeline")):
            await restorer.inspect_entry(entry.id, env.store.record)
        writer.save_wal("a test", [], "")
        with pytest.raises(Refused, match=pattern("quarantine_restore.not_whole")):
            await restorer.inspect_entry(writer.quarantine.entries()[-1].id, env.store.record)

        await primary.stop()
        await env.promote(primary)
        await env.wait_for_sync_standby(primary, standby)
        await primary.query("insert into r values (2)")
        await put_back(standby, entry)
        await primary.start_standby()
        await env.wait_for_sync_standby(standby, primary)
        assert await standby.rows() == await primary.rows() == [1]
