"""Test archiving and backups with pgBackRest by restoring from the repository after each kind of fault."""

import os
import random
import socket
from contextlib import nullcontext

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.resources.postgresql.backup.file_server import PORT_OFFSET
from hasys.resources.postgresql.backup.primary import request_backup
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.backup_helpers import Repository, create_database, report, write_segments
from tests.integration.postgresql.kernel.environment import PORT, SKIP_REASON, Environment, Node
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    proves("K3"),
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

KEEP_NO_WAL = "wal_keep_size = 0\nmin_wal_size = 2MB"
"""Settings with which only a replication slot retains WAL after a checkpoint."""
MOVES = int(os.environ.get("HASYS_ARCHIVE_MOVES", "50"))
"""The number of random switchovers and failovers."""


async def start_backups(env: Environment, options: str = "") -> Repository:
    """Turn backups on, and wait for the first one."""
    repository = Repository(env, options)
    repository.enable()
    await repository.wait_for_event(env.primary, "BackupCompleted")
    return repository


async def remove_old_wal(primary: Node, standby: Node) -> None:
    """Make a standby remove all WAL that nothing retains."""
    await primary.query("checkpoint")
    position = await primary.query_value("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
    await primary.env.wait_until(
        lambda: standby.replica.status.position >= position and not standby.replica.status.replay_backlog
    )
    await standby.query("checkpoint")


async def test_the_archive_is_complete_although_the_former_primary_never_returns() -> None:
    async with create_database(settings=KEEP_NO_WAL) as env:
        first, second = env.nodes
        repository = await start_backups(env)
        assert first.events[-1][1].endswith("read from n2")
        with repository.unmounted():
            await write_segments(first, range(1, 6))
            await remove_old_wal(first, second)
            await first.query("insert into r values (6)")
            await first.power_off()
            await env.promote(second)
            cause = await repository.wait_for_event(second, "BackupRepositoryUnusable")
            assert has_message(cause, "postgresql_backup.stanza_missing")
        assert await request_backup(second.replica.context, "diff")
        await repository.wait_until_archived()
        assert not report(second).warning
        assert second.events.count(("ProblemResolved", "BackupRepositoryUnusable")) == 1
        assert await repository.restore_rows(f"--set={report(second).backups[0].label}") == list(range(7))


@pytest.mark.deep
async def test_a_former_primary_retains_unarchived_wal_for_its_next_promotion() -> None:
    async with create_database(settings=KEEP_NO_WAL) as env:
        first, second = env.nodes
        repository = await start_backups(env)
        with repository.unmounted():
            await write_segments(first, range(1, 6))
            await first.stop()
            await env.promote(second)
            await first.start_standby()
            await env.wait_for_sync_standby(second)
            await write_segments(second, range(6, 8))
            await remove_old_wal(second, first)
            await second.power_off()
        await env.promote(first)
        await repository.wait_until_archived()
        assert await repository.restore_rows(f"--set={report(first).backups[0].label}") == list(range(8))
        assert first.quarantine.entries() == []


@pytest.mark.deep
async def test_a_restore_finds_the_latest_timeline_after_failed_promotions() -> None:
    async with create_database(3) as env:
        repository = await start_backups(env)
        first, second = env.primary, env.sync_standby
        await first.query("insert into r values (1)")
        await first.power_off()
        with repository.unmounted():
            unused = await env.promote_and_crash(second)
        await env.promote(first)
        assert env.store.record.line > unused
        await write_segments(first, range(2, 4))
        await repository.wait_until_archived()
        await env.wait_until(lambda: any(repository.path.glob(f"archive/*/*/{unused:08X}.history")))
        assert await repository.restore_rows() == [0, 1, 2, 3]


@pytest.mark.deep
async def test_a_second_partial_segment_of_a_timeline_does_not_block_the_archiver() -> None:
    async with create_database() as env:
        repository = await start_backups(env)
        first, second = env.nodes
        await first.query("insert into r values (1)")
        env.store.rejects_promotions = True
        await second.start_primary()  # The store never learns of this promotion.
        await env.wait_until(lambda: any(repository.path.glob("archive/*/*/*/00000002*.partial-*")))
        await second.power_off()
        async with first.connect() as connection:
            await connection.execute("set synchronous_commit = local; insert into r values (2)")
        await first.power_off()
        env.store.rejects_promotions = False
        await env.promote(first)
        await write_segments(first, range(3, 5))
        await repository.wait_until_archived()
        assert await repository.restore_rows() == [0, 1, 2, 3, 4]


@pytest.mark.deep
async def test_a_gap_is_reported_and_ends_with_a_new_backup() -> None:
    async with create_database(settings=KEEP_NO_WAL) as env:
        first, second = env.nodes
        repository = await start_backups(env)
        with repository.unmounted():
            await second.query("alter system set max_slot_wal_keep_size = '1MB'")
            await second.query("select pg_reload_conf()")
            await write_segments(first, range(1, 8))
            await remove_old_wal(first, second)
            await first.power_off()
        await env.promote(second)
        assert has_message(await repository.wait_for_event(second, "WalArchiveGap"), "postgresql_backup.gap")
        await repository.wait_for_event(second, "BackupCompleted")
        assert not report(second).warning
        assert await repository.restore_rows() == list(range(8))

        await first.start_standby()  # It archives the missing files, although the power loss has emptied /run.
        await env.wait_for_sync_standby(second)
        assert await repository.restore_rows(f"--set={report(second).backups[0].label}") == list(range(8))


@pytest.mark.deep
async def test_a_backup_reads_the_primary_if_the_standby_cannot_serve() -> None:
    async with create_database() as env:
        first, second = env.nodes
        with socket.create_server((second.host, PORT + PORT_OFFSET)):
            repository = await start_backups(env)
            assert first.events[-1][1].endswith("read from n1")
            assert "cannot listen" in report(second).warning
        await env.wait_until(lambda: report(second).HasField("source"))
        await request_backup(first.replica.context, "diff")
        assert first.events[-1][1].endswith("read from n2")
        assert not report(second).warning

        await first.query("insert into r values (1)")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(request_backup, first.replica.context, "full")
            pids = "select count(*) from pg_stat_activity where application_name like 'pgBackRest%'"
            while not await second.query_value(pids):  # noqa: ASYNC110
                await anyio.sleep(0.01)
            await second.power_off()
        assert "read from the primary" in report(first).warning
        assert await repository.restore_rows() == [0, 1]


@pytest.mark.deep
async def test_a_switchover_interrupts_a_backup_and_the_schedule_continues() -> None:
    async with create_database() as env:
        first, second = env.nodes
        repository = await start_backups(env)
        due = report(first).backups[0].label

        async def expect_interruption() -> None:
            with pytest.raises(Refused, match="interrupted"):
                await request_backup(first.replica.context, "full")

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(expect_interruption)
            await env.wait_until(lambda: len(list(repository.path.glob("backup/*/2*"))) > 1)
            await first.stop()
        await env.promote(second)
        await first.start_standby()
        await env.wait_until(lambda: report(second).HasField("next_due"))
        assert [backup.label for backup in report(second).backups] == [due]
        env.spec.backup.keep_full = 1
        await second.query("insert into r values (1)")
        label = await request_backup(second.replica.context, "full")
        assert [backup.label for backup in report(second).backups] == [label]
        assert await repository.restore_rows() == [0, 1]


@pytest.mark.deep
async def test_timeouts_for_applications_do_not_end_a_backup() -> None:
    async with create_database() as env:
        await env.primary.query("alter database postgres set statement_timeout = '1ms'")
        await env.primary.query("alter database postgres set default_transaction_isolation = 'serializable'")
        if env.version >= 14:
            await env.primary.query("alter role all set idle_session_timeout = '50ms'")
            await env.primary.query("alter role hasys set idle_session_timeout = '300ms'")
        await start_backups(env)
        assert env.primary.events[-1][1].endswith("read from n2")


@pytest.mark.deep
async def test_an_outage_of_the_repository_is_reported_until_it_ends() -> None:
    async with create_database() as env:
        repository, primary = await start_backups(env), env.primary
        with repository.unmounted():
            await write_segments(primary, range(1, 3))
            cause = await repository.wait_for_event(primary, "WalArchiveFailing")
            assert has_message(cause, "postgresql_backup.stanza_missing")
            with pytest.raises(Refused, match="has no stanza"):
                await request_backup(primary.replica.context, "diff")
        await write_segments(primary, range(3, 4))
        await repository.wait_for_event(primary, "WalArchiveResumed")
        await request_backup(primary.replica.context, "diff")
        assert not report(primary).warning


@pytest.mark.deep
async def test_no_wal_accumulates_after_backups_are_turned_off() -> None:
    async with create_database() as env:
        primary = env.primary
        for node in env.nodes:  # As if hasys had turned archive_mode on.
            config = anyio.Path(node.cluster.config)
            await config.write_text((await config.read_text()).replace("\narchive_", "\n#archive_"))
        repository = await start_backups(env)
        env.spec.ClearField("backup")
        while await primary.query_value("select current_setting('archive_command')"):  # noqa: ASYNC110
            await anyio.sleep(0.2)
        await repository.wait_for_event(primary, "BackupsTurnedOff")
        await write_segments(primary, range(1, 4))
        await env.wait_until(lambda: not any(primary.data.glob("pg_wal/archive_status/*.ready")))
        await primary.stop()
        await env.promote(primary)
        await env.wait_until(lambda: not (primary.data / "pg_replslot/hasys_archive").exists())
        assert await primary.query_value("select current_setting('archive_mode')") == "off"
        assert not primary.replica.details.merged().HasField("backup")


@pytest.mark.deep
@pytest.mark.timeout(120 + 30 * MOVES)
async def test_the_first_backup_restores_every_commit_after_random_moves() -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance, rows = random.Random(seed), 1
    async with create_database() as env:
        repository = await start_backups(env)
        label = report(env.primary).backups[0].label
        for _ in range(MOVES):
            former, standby, count = env.primary, env.sync_standby, chance.randrange(4)
            with repository.unmounted() if chance.random() < 0.5 else nullcontext():
                await write_segments(former, range(rows, rows + count))
                await former.query("insert into r values ($1)", rows + count)
                rows += count + 1
                await (former.power_off() if chance.random() < 0.5 else former.stop())
            await env.promote(standby)
            await anyio.sleep(chance.choice((0, 0, 2)))  # The next move may come before the archive is repaired.
            await former.start_standby()
            await env.wait_for_sync_standby(standby)
            await env.wait_until(lambda node=former: node.state is ReplicaState.IN_SYNC)  # type: ignore[misc]
        await repository.wait_until_archived()
        assert [event for node in env.nodes for event in node.events if event[0] == "WalArchiveGap"] == []
        assert await repository.restore_rows(f"--set={label}") == list(range(rows))
