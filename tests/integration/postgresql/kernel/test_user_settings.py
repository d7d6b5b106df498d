"""Test that a database is as available and as protected under hasys as it is with the user's own settings alone."""

import dataclasses
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import asyncpg
import pytest

from hasys.resources.postgresql import (
    config_maintenance,
    fast_shutdown_blockers,
    former_primary_wal_archiver,
    remote_primary_queries,
)
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.settings import scram_verifier
from tests.integration.postgresql.kernel.environment import (
    BIN_DIR,
    PASSWORD,
    PORT,
    SKIP_REASON,
    Environment,
    Node,
    create_environment,
)
from tests.support.databases.postgresql_versions import requires_postgresql
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


def configure(node: Node, settings: str) -> None:
    (node.cluster.config.parent / "conf.d/10-own.conf").write_text(settings)


@asynccontextmanager
async def start_pair(settings: str) -> AsyncIterator[Environment]:
    """Start a primary and its synchronous standby, both with these settings."""
    async with create_environment(2) as env:
        for node in env.nodes:
            configure(node, settings)
        await env.settle()
        yield env


async def switch_over(env: Environment) -> None:
    old, new = env.primary, env.sync_standby
    await old.stop()
    await env.promote(new)
    await old.start_standby()
    await env.wait_for_sync_standby(new, old)


async def test_application_defaults_and_old_standby_settings_do_not_prevent_a_switchover() -> None:
    settings = """
        default_transaction_isolation = serializable
        default_transaction_read_only = on
        primary_slot_name = 'old_standby'
        archive_cleanup_command = 'pg_archivecleanup /nonexistent %r'
    """
    async with start_pair(settings) as env:
        first, second = env.nodes
        await first.query("insert into r values (1)")
        assert await second.query_value("show archive_cleanup_command") == ""
        with second.cluster.config.open("a") as file:
            file.write("work_mem 4 MB\n")
        await switch_over(env)
        assert await second.rows() == [1]
        async with second.connect() as client:
            assert await client.fetchval("show default_transaction_isolation") == "serializable"


async def test_the_retention_and_timeouts_of_the_user_apply() -> None:
    async with start_pair("max_slot_wal_keep_size = -1\nwal_sender_timeout = 5min\nwal_receiver_timeout = 4min") as env:
        first, second = env.nodes
        names = "max_slot_wal_keep_size", "wal_sender_timeout", "wal_receiver_timeout"
        assert [await first.query_value(f"show {name}") for name in names] == ["-1", "5min", "4min"]
        assert await second.query_value("show wal_receiver_timeout") == "5s"
        assert await first.query_value("show wal_keep_size") != "0"


async def test_a_removed_setting_that_needs_a_restart_is_no_syntax_error() -> None:
    async with start_pair("max_files_per_process = 900") as env:
        first = env.primary
        configure(first, "")
        assert await first.query_value("select count(*) from pg_file_settings where sourcefile is null") > 0
        await first.detach()
        assert (
            await config_maintenance.bypass_config_errors(
                first.replica._context.server, first.replica._context.settings
            )
            == ""
        )


async def test_a_rejected_user_stays_rejected_and_other_clients_are_admitted(monkeypatch: pytest.MonkeyPatch) -> None:
    async with create_environment(1) as env:
        (node,) = env.nodes
        # With clients, hasys would listen on all addresses, which collides with the servers of parallel tests.
        monkeypatch.setattr("hasys.resources.postgresql.settings._WILDCARD_ADDRESSES", {node.host})
        context = node.replica._context
        context.settings = dataclasses.replace(context.settings, clients=lambda: ["127.0.0.0/8"])
        node.cluster.hba.write_text("host all blocked all reject\n")
        await env.promote(node)
        for user in ("blocked", "allowed"):
            await node.query(f"create role {user} login password '{scram_verifier('secret')}'")
        target = {"host": node.host, "port": PORT, "database": "postgres", "password": "secret", "ssl": "require"}
        await (await asyncpg.connect(user="allowed", **target)).close()
        with pytest.raises(asyncpg.InvalidAuthorizationSpecificationError, match="rejects connection"):
            await asyncpg.connect(user="blocked", **target)


async def test_a_hanging_archive_command_does_not_hold_a_switchover(monkeypatch: pytest.MonkeyPatch) -> None:
    """The stop may take longer than the test, so only the handling of the archiver can end it."""
    monkeypatch.setattr("hasys.resources.postgresql.replica.STOP_TIMEOUT_SECONDS", 3600)
    monkeypatch.setattr(fast_shutdown_blockers, "ARCHIVER_TIMEOUT_SECONDS", 1)
    # The former primary runs the command once more before it follows, which the wait for the switchover includes.
    monkeypatch.setattr(former_primary_wal_archiver, "COMMAND_TIMEOUT_SECONDS", 1)
    async with start_pair("archive_command = 'sleep 3600'") as env:
        first, second = env.nodes
        await first.query("insert into r values (1)")
        await first.query("select pg_switch_wal()")
        await env.wait_until(lambda: bool(first.send_signal(0, "sleep")))
        await switch_over(env)
        assert await second.rows() == [1]
        assert ReplicaState.REWINDING not in first.states
        assert [entry.complete for entry in first.quarantine.entries()] == [True]


async def test_a_logical_consumer_that_reads_nothing_does_not_hold_a_switchover(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its sender blocks on a full socket, and PostgreSQL writes no shutdown checkpoint before that sender has ended."""
    monkeypatch.setattr("hasys.resources.postgresql.replica.STOP_TIMEOUT_SECONDS", 3600)
    async with start_pair("wal_level = logical\nwal_sender_timeout = 0") as env:
        first = env.primary
        await first.query("create table wide (t text)")
        await first.query("alter table wide alter t set storage external")
        await first.query("create publication everything for all tables")
        await first.query("select from pg_create_logical_replication_slot('changes', 'pgoutput')")
        await first.query("insert into wide select repeat('x', 100000) from generate_series(1, 30)")
        command = [BIN_DIR / "pg_recvlogical", "-h", first.cluster.socket_dir, "-p", str(PORT), "-U", "postgres"]
        command += ["-d", "postgres", "-S", "changes", "--start", "--no-loop", "-f", "-"]
        command += ["-o", "proto_version=1", "-o", "publication_names=everything"]
        async with await anyio.open_process(command) as consumer:
            try:
                assert consumer.stdout is not None
                await consumer.stdout.receive(1)  # Read nothing else, so that the consumer blocks on its output.
                await switch_over(env)
            finally:
                consumer.kill()
        assert ReplicaState.REWINDING not in first.states


async def test_a_slot_that_loses_its_wal_is_reported() -> None:
    async with create_environment(1) as env:
        (node,) = env.nodes
        configure(node, "wal_keep_size = 0\nmax_slot_wal_keep_size = 1MB")
        await env.promote(node)
        await node.query("select from pg_create_physical_replication_slot('slow', true)")
        await node.query("select pg_logical_emit_message(true, '', repeat('x', 5000000))")
        await node.query("checkpoint")
        await env.wait_until(
            lambda: has_message(dict(node.events).get("SlotsLost", ""), "postgresql.slots_invalidated", names="slow")
        )


async def test_the_cause_of_a_failed_start_is_read_from_the_logging_collector() -> None:
    async with create_environment(1) as env:
        (node,) = env.nodes
        configure(node, "logging_collector = on")
        node.cluster.hba.write_text("nonsense\n")
        await node.start_primary()
        await env.wait_until(lambda: bool(node.exits))
        assert "could not load" in str(node.exits[0])


@pytest.mark.deep
async def test_a_file_name_that_is_not_utf8_does_not_prevent_a_rewind(env: Environment) -> None:
    former, standby = env.primary, env.sync_standby
    name = os.fsdecode("메모.txt".encode("euc-kr"))
    (standby.data / name).write_text("note")
    try:
        await former.power_off()
        await env.promote(standby)
        peer = next(peer for peer in former.peers() if peer.name == standby.name)
        assert name in (await remote_primary_queries.query_state(former.cluster, peer, former.name, PASSWORD)).files
        (former.data / f"{name}.old").write_text("only here")
        await former.start_standby()
        await env.wait_until(lambda: former.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
        kept = [file.read_text() for file in former.directory.rglob(f"{name}.old")]
        assert kept == ["only here"]
    finally:
        for node in env.nodes:
            for file in node.data.glob(f"{name}*"):
                file.unlink()


@pytest.mark.deep
@requires_postgresql(17)
async def test_the_users_transaction_timeout_ends_only_the_transactions_of_clients() -> None:
    async with create_environment(2, version=17) as env:
        for node in env.nodes:
            configure(node, "transaction_timeout = 1s\n")
        await env.settle()
        primary, standby, slow = env.primary, env.sync_standby, "select 1 from pg_sleep(1.5)"
        async with primary.connect() as client:
            with pytest.raises(asyncpg.PostgresError):
                await client.execute(slow)
        assert await primary.query_value(slow) == 1
        assert await remote_primary_queries.query_value(standby.cluster, standby.peers()[0], PASSWORD, slow) == "1"
