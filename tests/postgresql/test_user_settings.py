"""A database under hasys is as available and as protected as it is with the user's own settings alone."""

from __future__ import annotations

import dataclasses
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import asyncpg
import pytest

from hasys.postgresql import pairing, shutdown, typos
from hasys.postgresql.port import State
from hasys.postgresql.settings import verifier
from tests.postgresql.stage import PORT, PROGRAMS, Node, Stage, missing, stage

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(missing), reason=missing)]


def configure(node: Node, settings: str) -> None:
    (node.cluster.config.parent / "conf.d/10-own.conf").write_text(settings)


@asynccontextmanager
async def pair(settings: str) -> AsyncIterator[Stage]:
    """Start a primary and its synchronous standby, both with these settings."""
    async with stage(2) as two:
        for node in two.nodes:
            configure(node, settings)
        await two.settle()
        yield two


async def switch_over(two: Stage) -> None:
    old, new = two.primary, two.partner
    await old.stop()
    await two.take_over(new)
    await old.follow()
    await two.paired(new, old)


async def test_application_defaults_and_leftovers_of_a_standby_do_not_prevent_a_switchover() -> None:
    settings = """
        default_transaction_isolation = serializable
        default_transaction_read_only = on
        primary_slot_name = 'old_standby'
        archive_cleanup_command = 'pg_archivecleanup /nonexistent %r'
    """
    async with pair(settings) as two:
        first, second = two.nodes
        await first.ask("insert into r values (1)")
        assert await second.one("show archive_cleanup_command") == ""
        with second.cluster.config.open("a") as file:
            file.write("work_mem 4 MB\n")
        await switch_over(two)
        assert await second.rows() == [1]
        async with second.client() as client:
            assert await client.fetchval("show default_transaction_isolation") == "serializable"


async def test_the_retention_and_timeouts_of_the_user_apply() -> None:
    async with pair("max_slot_wal_keep_size = -1\nwal_sender_timeout = 5min\nwal_receiver_timeout = 4min") as two:
        first, second = two.nodes
        names = "max_slot_wal_keep_size", "wal_sender_timeout", "wal_receiver_timeout"
        assert [await first.one(f"show {name}") for name in names] == ["-1", "5min", "4min"]
        assert await second.one("show wal_receiver_timeout") == "5s"
        assert await first.one("show wal_keep_size") != "0"


async def test_a_removed_setting_that_needs_a_restart_is_no_syntax_error() -> None:
    async with pair("max_files_per_process = 900") as two:
        first = two.primary
        configure(first, "")
        assert await first.one("select count(*) from pg_file_settings where sourcefile is null") > 0
        await first.leave()
        assert await typos.pass_typos(first.copy._here.server, first.copy._here.settings) == ""


async def test_a_rejected_user_stays_rejected_and_other_clients_are_admitted(monkeypatch: pytest.MonkeyPatch) -> None:
    async with stage(1) as one:
        (node,) = one.nodes
        # With clients, hasys would listen on all addresses, which collides with the servers of parallel tests.
        monkeypatch.setattr("hasys.postgresql.settings._ANYWHERE", {node.host})
        here = node.copy._here
        here.settings = dataclasses.replace(here.settings, clients=lambda: ["127.0.0.0/8"])
        node.cluster.hba.write_text("host all blocked all reject\n")
        await one.take_over(node)
        for user in ("blocked", "allowed"):
            await node.ask(f"create role {user} login password '{verifier('secret')}'")
        target = {"host": node.host, "port": PORT, "database": "postgres", "password": "secret", "ssl": "require"}
        await (await asyncpg.connect(user="allowed", **target)).close()
        with pytest.raises(asyncpg.InvalidAuthorizationSpecificationError, match="rejects connection"):
            await asyncpg.connect(user="blocked", **target)


async def test_a_hanging_archive_command_does_not_hold_a_switchover(monkeypatch: pytest.MonkeyPatch) -> None:
    """The stop may take longer than the test, so only the handling of the archiver can end it."""
    monkeypatch.setattr("hasys.postgresql.copy.STOP", 3600)
    monkeypatch.setattr(shutdown, "ARCHIVER_TIMEOUT", 1)
    async with pair("archive_command = 'sleep 3600'") as two:
        first, second = two.nodes
        await first.ask("insert into r values (1)")
        await first.ask("select pg_switch_wal()")
        await two.until(lambda: bool(first.signal(0, "sleep")))
        await switch_over(two)
        assert await second.rows() == [1]
        assert State.REWINDING not in first.states


async def test_a_logical_consumer_that_reads_nothing_does_not_hold_a_switchover(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its sender blocks on a full socket, and PostgreSQL writes no shutdown checkpoint before that sender has ended."""
    monkeypatch.setattr("hasys.postgresql.copy.STOP", 3600)
    async with pair("wal_level = logical\nwal_sender_timeout = 0") as two:
        first = two.primary
        await first.ask("create table wide (t text)")
        await first.ask("alter table wide alter t set storage external")
        await first.ask("create publication everything for all tables")
        await first.ask("select from pg_create_logical_replication_slot('changes', 'pgoutput')")
        await first.ask("insert into wide select repeat('x', 100000) from generate_series(1, 30)")
        command = [PROGRAMS / "pg_recvlogical", "-h", first.cluster.socket, "-p", str(PORT), "-U", "postgres"]
        command += ["-d", "postgres", "-S", "changes", "--start", "--no-loop", "-f", "-"]
        command += ["-o", "proto_version=1", "-o", "publication_names=everything"]
        async with await anyio.open_process(command) as consumer:
            try:
                assert consumer.stdout is not None
                await consumer.stdout.receive(1)  # nothing else is read, so the consumer blocks on its output
                await switch_over(two)
            finally:
                consumer.kill()
        assert State.REWINDING not in first.states


async def test_slots_are_announced_before_a_switchover_and_recreated_or_reported_after_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pairing, "SLOT_INTERVAL", 0)
    async with pair("wal_level = logical") as two:
        first, second = two.nodes
        for name in ("backup", "retired"):
            await first.ask("select from pg_create_physical_replication_slot($1, true)", name)
        await first.ask("select from pg_create_logical_replication_slot('earlier', 'pgoutput')")
        await two.until(lambda: "slots earlier" in first.copy.standing.message)
        await first.ask("select from unnest(array['retired', 'earlier']) as name, pg_drop_replication_slot(name)")
        await first.ask("select from pg_create_logical_replication_slot('changes', 'pgoutput')")
        await two.until(lambda: first.copy.standing.message.endswith("logical replication slots changes"))
        assert not [reason for reason, _ in first.events if reason.startswith("Slots")]
        await switch_over(two)
        assert [event for event in second.events if event[0].startswith("Slots")] == [
            ("SlotsRecreated", "backup"),
            ("SlotsLost", "changes existed only on the former primary"),
        ]
        assert [row[0] for row in await second.ask("select slot_name::text from pg_replication_slots")] == ["backup"]


async def test_a_slot_that_loses_its_wal_is_reported() -> None:
    async with stage(1) as one:
        (node,) = one.nodes
        configure(node, "wal_keep_size = 0\nmax_slot_wal_keep_size = 1MB")
        await one.take_over(node)
        await node.ask("select from pg_create_physical_replication_slot('slow', true)")
        await node.ask("select pg_logical_emit_message(true, '', repeat('x', 5000000))")
        await node.ask("checkpoint")
        await one.until(lambda: "slow fell too far behind" in dict(node.events).get("SlotsLost", ""))


async def test_the_cause_of_a_failed_start_is_read_from_the_logging_collector() -> None:
    async with stage(1) as one:
        (node,) = one.nodes
        configure(node, "logging_collector = on")
        node.cluster.hba.write_text("nonsense\n")
        await node.lead()
        await one.until(lambda: bool(node.endings))
        assert "could not load" in str(node.endings[0])
