"""Test point-in-time restores and replicas from backups on real servers, judged by the rows that a client reads."""

import re
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.model.errors import HasysError
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.resources.postgresql import replica_files
from hasys.resources.postgresql.backup.primary import request_backup
from hasys.resources.postgresql.backup.setup_checks import prepare_primary
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.local_instance_discovery import setpriv_prefix
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.resources.postgresql.restore import installation, recovery
from hasys.resources.postgresql.restore.staging_area import StagingArea
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.backup_helpers import Repository, report, write_segments
from tests.integration.postgresql.kernel.environment import SKIP_REASON, Environment, Node, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import clear_quarantine, only_entry, query_data_dir
from tests.proofs import proves
from tests.support.messages import has_message, pattern

pytestmark = [
    proves("K3"),
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.deep,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

LATEST = RecoveryTarget()


@asynccontextmanager
async def database_with_backup(
    *, plain: bool = False, options: str = "", customize: Callable[[Node], None] = lambda node: None
) -> AsyncIterator[tuple[Environment, Repository]]:
    """Yield two nodes whose table has the row 0, with a repository that has one backup."""
    async with create_environment(2, plain=plain) as env:
        for node in env.nodes:
            customize(node)
        await env.settle()
        await env.primary.query("insert into r values (0)")
        repository = Repository(env)
        repository.config.write_text(repository.config.read_text() + options)
        repository.enable()
        await repository.wait_for_event(env.primary, "BackupCompleted")
        await wait_past_backup(env)
        clear_quarantine(*env.nodes)
        yield env, repository


async def wait_past_backup(env: Environment) -> None:
    """Wait for the next second, because pgBackRest records the end of a backup only in whole seconds."""
    second = int(datetime.now(UTC).timestamp())
    await env.wait_until(lambda: datetime.now(UTC).timestamp() > second + 1)


async def insert(env: Environment, row: int) -> RecoveryTarget:
    """Commit a row, and return the time right after that."""
    await env.primary.query("insert into r values ($1)", row)
    return RecoveryTarget(time=datetime.now(UTC).isoformat())


async def commit_restore(node: Node, target: RecoveryTarget) -> RecoveryResult:
    """Take the steps of the command up to the start of the group."""
    env = node.env
    await node.replica.restorer.prepare(target, env.store.record)
    await env.primary.stop()
    return await node.replica.restorer.commit(target, env.store.record)


async def restore(node: Node, target: RecoveryTarget) -> list[int]:
    """Restore on a node, wait until the other one is in sync again, and return the rows."""
    former = node.env.primary
    await commit_restore(node, target)
    await node.env.promote(node)
    if former is not node:
        await former.start_standby()
    await node.env.wait_for_sync_standby(node)
    return await node.rows()


async def assert_refused(node: Node, target: RecoveryTarget, code: str) -> None:
    with pytest.raises(HasysError) as raised:
        await node.replica.restorer.prepare(target, node.env.store.record)
    assert has_message(str(raised.value), code), raised.value
    assert not StagingArea(node.cluster, "restore").root.exists()


async def lose_standby(env: Environment) -> None:
    await env.sync_standby.power_off()
    await env.primary.query("update r set n = 0 where n = 0")  # The primary drops a standby only if a commit waits.


async def fail_over(env: Environment) -> None:
    former, standby = env.primary, env.sync_standby
    await former.power_off()
    await env.promote(standby)
    await former.start_standby()
    await env.wait_for_sync_standby(standby)


async def test_a_time_selects_its_timeline_across_failovers_and_earlier_restores() -> None:
    async with database_with_backup() as (env, repository):
        first = await insert(env, 1)
        await insert(env, 2)
        await fail_over(env)
        third = await insert(env, 3)
        await request_backup(env.primary.replica.context, "diff")  # The first restore abandons this backup.
        await insert(env, 4)
        await env.primary.query("alter system set work_mem = '7MB'")
        primary, standby = env.primary, env.sync_standby
        clear_quarantine(*env.nodes)

        assert await restore(primary, first) == [0, 1]
        assert await primary.query_value("show work_mem") == "7MB"
        for node in env.nodes:
            assert await query_data_dir(only_entry(node).location / "data", "select max(n) from r") == "4"
        fifth = await insert(env, 5)
        await insert(env, 6)
        assert await restore(standby, third) == [0, 1, 2, 3]
        assert await restore(standby, fifth) == [0, 1, 5]
        await fail_over(env)
        assert await env.primary.rows() == [0, 1, 5]
        await repository.wait_until_archived()
        assert not report(env.primary).warning


async def test_a_time_after_the_last_commit_a_name_and_an_lsn_need_no_archiving_first() -> None:
    async with database_with_backup() as (env, _):
        primary = env.primary
        await insert(env, 1)
        lsn = await primary.query_value("select pg_current_wal_lsn()::text")
        await insert(env, 2)
        await primary.query("select pg_create_restore_point('배포 전')")
        idle = await insert(env, 3)
        assert await restore(primary, idle) == [0, 1, 2, 3]
        assert await restore(primary, RecoveryTarget(name="배포 전")) == [0, 1, 2]
        assert await restore(primary, RecoveryTarget(lsn=lsn)) == [0, 1]


async def test_a_time_excludes_the_later_changes_that_no_rollback_undoes() -> None:
    async with database_with_backup() as (env, _):
        await write_segments(env.primary, range(1, 4))
        await fail_over(env)
        primary = env.primary
        await write_segments(primary, range(4, 12))  # The search needs more than one batch.
        await primary.query("create sequence numbers start 1000")
        await primary.query("create database shop")
        async with primary.connect("shop") as client:
            await client.execute("create table orders as select 7 as n")
        target = await insert(env, 12)
        async with primary.connect() as client:
            await client.execute("begin; select setval('numbers', 1)")
            await primary.query("drop database shop", timeout=60)
            await client.execute("commit")
        segment = primary.data / "pg_wal" / await primary.query_value("select pg_walfile_name(pg_current_wal_lsn())")
        dump = (await anyio.run_process([env.bin_dir / "pg_waldump", segment], check=False)).stdout.decode()
        (commit,) = re.findall(r"desc: DROP .*?lsn: (\S+), prev \S+ desc: COMMIT", dump, re.DOTALL)
        await assert_refused(primary, RecoveryTarget(lsn=commit), "postgresql_restore.half_dropped")

        assert await restore(primary, target) == list(range(13))
        assert await primary.query_value("select nextval('numbers')") == 1000
        async with primary.connect("shop") as client:
            assert await client.fetchval("select n from orders") == 7


async def test_a_backup_that_no_commit_follows_is_restored_despite_an_older_invalid_database() -> None:
    async with database_with_backup() as (env, _):
        primary = env.primary
        await primary.query("create database shop")
        await primary.query("create database leftover")
        await primary.query("update pg_database set datconnlimit = -2 where datname = 'leftover'")
        await request_backup(primary.replica.context, "diff")
        await wait_past_backup(env)
        target = RecoveryTarget(time=datetime.now(UTC).isoformat())
        await primary.query("drop database shop", timeout=60)
        assert await restore(primary, target) == [0]
        async with primary.connect("shop") as client:
            assert await client.fetchval("select current_database()") == "shop"


async def test_latest_includes_the_commits_made_during_the_recovery() -> None:
    async with database_with_backup() as (env, _):
        primary = env.primary
        await primary.replica.restorer.prepare(LATEST, env.store.record)
        await write_segments(primary, range(1, 3))
        await insert(env, 3)
        await primary.power_off()
        await primary.replica.restorer.prepare(LATEST, env.store.record)  # The new agent starts again.
        assert (await primary.replica.restorer.commit(LATEST, env.store.record)).is_complete
        await env.promote(primary)
        await env.wait_for_sync_standby(primary)
        await primary.replica.restorer.prepare(LATEST, env.store.record)
        await write_segments(primary, range(4, 6))
        await insert(env, 6)
        assert await restore(primary, LATEST) == list(range(7))


async def test_latest_is_not_committed_unasked_if_the_last_wal_of_the_node_is_damaged() -> None:
    async with database_with_backup() as (env, _):
        primary = env.primary
        await write_segments(primary, range(1, 2))
        assert (await primary.replica.restorer.prepare(LATEST, env.store.record)).is_complete
        await insert(env, 2)
        ((name, offset),) = await primary.query("select * from pg_walfile_name_offset(pg_current_wal_lsn())")
        await primary.query("insert into r select generate_series(3, 1000)")  # The damaged page is not written again.
        with (primary.data / "pg_wal" / name).open("r+b") as segment:
            segment.seek(offset)
            segment.write(b"damaged" * 10)
        await primary.stop()
        with pytest.raises(HasysError, match=pattern("postgresql_restore.became_incomplete")):
            await primary.replica.restorer.commit(LATEST, env.store.record)
        assert await primary.replica.restorer.read_committed_target(env.store.record) is None
        assert not (await primary.replica.restorer.prepare(LATEST, env.store.record)).is_complete


async def test_an_unreachable_target_is_refused_while_the_database_keeps_running() -> None:
    async with database_with_backup() as (env, repository):
        primary, record = env.primary, env.store.record
        before_gap = await insert(env, 1)
        await write_segments(primary, range(2, 4))
        await primary.query("insert into r values (4)")
        lost = await primary.query_value("select pg_walfile_name(pg_switch_wal())")
        await write_segments(primary, range(5, 7))
        after_gap = await insert(env, 7)
        await repository.wait_until_archived()
        await assert_refused(
            primary, RecoveryTarget(time="2001-01-01T00:00:00+09:00"), "postgresql_restore.target_too_early"
        )
        await assert_refused(primary, RecoveryTarget(time="2999-01-01T00:00:00+09:00"), "postgresql_restore.future")
        await assert_refused(primary, RecoveryTarget(name="typo"), "postgresql_restore.name_not_found")
        await assert_refused(primary, RecoveryTarget(lsn="FF/0"), "postgresql_restore.target_not_reached")
        await assert_refused(primary, RecoveryTarget(timeline=99), "postgresql_restore.unknown_timeline")

        (archived,) = repository.path.glob(f"archive/*/*/*/{lost}-*")
        archived.write_bytes(archived.read_bytes()[:100])
        await assert_refused(primary, LATEST, "postgresql_backup.pgbackrest_failed")
        archived.unlink()
        (primary.data / "pg_wal" / lost).unlink()
        await assert_refused(primary, LATEST, "postgresql_restore.archive_gap")
        await assert_refused(primary, after_gap, "postgresql_restore.archive_gap")
        assert (env.store.record.line, await primary.rows()) == (record.line, list(range(8)))
        assert await restore(primary, before_gap) == [0, 1]


async def test_the_users_pgbackrest_options_apply_except_those_that_restore_less() -> None:
    options = "repo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass=words\ndelta=y\ndb-exclude=postgres\n"
    async with database_with_backup(options=options + "recovery-option=recovery_target=immediate\n") as (env, _):
        await fail_over(env)
        target = await insert(env, 1)
        await insert(env, 2)
        assert await restore(env.primary, target) == [0, 1]


@pytest.mark.parametrize("unreadable", [1, 2])
async def test_one_readable_repository_is_enough(unreadable: int) -> None:
    async with create_environment(2) as env:
        await env.settle()
        await env.primary.query("insert into r values (0)")
        paths = {number: env.directory / f"repo{number}" for number in (1, 2)}
        for path in paths.values():
            path.mkdir()
            shutil.chown(path, "postgres", "postgres")
        repository = Repository(env, f"repo1-path={paths[1]}\nrepo2-path={paths[2]}")
        repository.enable()
        await repository.wait_for_event(env.primary, "BackupCompleted")
        await write_segments(env.primary, range(1, 3))
        await repository.wait_until_archived()
        paths[unreadable].chmod(0)
        await insert(env, 3)
        if unreadable == 1:  # It has the only backup, so the error must be about reading it.
            await assert_refused(env.primary, LATEST, "postgresql_backup.pgbackrest_failed")
            return
        result = await env.primary.replica.restorer.prepare(LATEST, env.store.record)
        assert result.is_complete
        assert str(paths[2]) in result.repository_error
        assert await restore(env.primary, LATEST) == [0, 1, 2, 3]


async def test_the_recovery_passes_a_higher_max_connections() -> None:
    async with database_with_backup() as (env, _):
        primary = env.primary
        await primary.query("alter system set max_connections = 70")
        await primary.stop()
        await env.promote(primary)
        await env.wait_for_sync_standby(primary)
        target = await insert(env, 1)
        await insert(env, 2)
        assert await restore(primary, target) == [0, 1]


async def test_a_timeline_from_a_test_restore_elsewhere_is_ignored() -> None:
    async with database_with_backup() as (env, repository):
        primary = env.primary
        await insert(env, 1)
        fork = await primary.query_value("select pg_current_wal_lsn()::text")
        history = (primary.data / f"pg_wal/{env.store.record.line:08X}.history").read_text()
        foreign = env.directory / f"{env.store.record.line + 1:08X}.history"
        foreign.write_text(f"{history}{env.store.record.line}\t{fork}\tno recovery target specified\n")
        repository.pgbackrest("archive-push", f"--pg1-path={primary.data}", str(foreign))
        await insert(env, 2)
        assert await restore(primary, LATEST) == [0, 1, 2]
        assert env.store.record.line > int(foreign.stem, 16)


def _move_wal_directory(node: Node) -> None:
    (node.data / "pg_wal").symlink_to((node.data / "pg_wal").rename(node.directory / "wal"))


@pytest.mark.parametrize(
    ("owner", "step"),
    [
        (QuarantineWriter, "save_database_cluster"),
        (replica_files, "remove"),
        (installation, "link_tree"),
        (StagingArea, "remove"),
    ],
)
async def test_a_power_loss_during_the_installation_is_completed_at_the_next_start(
    monkeypatch: pytest.MonkeyPatch, owner: object, step: str
) -> None:
    """The data directory holds the configuration, and the WAL has a directory of its own."""
    async with database_with_backup(plain=True, customize=_move_wal_directory) as (env, _):
        primary = env.primary
        target = await insert(env, 1)
        await insert(env, 2)
        with primary.cluster.config.open("a") as config:
            config.write("work_mem = '9MB'\n")
        await commit_restore(primary, target)
        original = getattr(owner, step)

        def interrupted(*arguments: Any, **options: Any) -> None:
            if step != "remove" or owner is replica_files:
                original(*arguments, **options)
            raise OSError("power loss")

        with monkeypatch.context() as patch:
            patch.setattr(owner, step, interrupted)
            await primary.start_primary()
            await env.wait_until(lambda: not primary.has_role)
        await primary.power_off()
        assert not env.store.record.can_serve("n2")
        primary.discover_cluster()
        await primary.start_standby()
        await env.promote(primary)
        await env.wait_for_sync_standby(primary)
        assert (await primary.rows(), await primary.query_value("show work_mem")) == ([0, 1], "9MB")
        assert (primary.data / "pg_wal").resolve() == primary.directory / "wal"
        assert await query_data_dir(only_entry(primary).location / "data", "select max(n) from r") == "2"


async def test_a_committed_restore_is_void_once_the_group_has_run_elsewhere() -> None:
    async with database_with_backup() as (env, repository):
        first, second = env.nodes
        await commit_restore(first, await insert(env, 1))
        await first.power_off()
        await env.promote(second)
        await insert(env, 2)
        await first.start_standby()
        await repository.wait_for_event(first, "RestoreAbandoned")
        await env.wait_for_sync_standby(second)
        await fail_over(env)
        assert await first.rows() == [0, 1, 2]
        assert not StagingArea(first.cluster, "restore").root.exists()


async def test_the_replay_does_not_touch_the_tablespaces_of_the_running_server() -> None:
    """The nodes share one file system here, so only one of them can have the tablespaces."""
    async with database_with_backup() as (env, _):
        await lose_standby(env)
        primary = env.primary

        async def add_tablespace(name: str) -> None:
            (location := env.directory / name).mkdir()
            shutil.chown(location, "postgres", "postgres")
            await primary.query(f"create tablespace {name} location '{location}'")
            await primary.query(f"create table {name} tablespace {name} as select 1 as n")

        async def values(*tables: str) -> list[int]:
            return [await primary.query_value(f"select n from {table}") for table in tables]

        await add_tablespace("backed_up")
        await request_backup(primary.replica.context, "full")
        await wait_past_backup(env)
        await add_tablespace("later")
        await add_tablespace("dropped")
        target = await insert(env, 1)
        for statement in ("update backed_up set n = 2", "update later set n = 2", "drop table dropped"):
            await primary.query(statement)
        await primary.query("drop tablespace dropped")
        await add_tablespace("too_late")
        await primary.replica.restorer.prepare(target, env.store.record)
        await primary.stop()  # The restart empties the cache, so the rows come from the files.
        await env.promote(primary)
        assert await values("backed_up", "later", "too_late") == [2, 2, 1]

        await commit_restore(primary, target)
        await env.promote(primary)
        assert await values("backed_up", "later", "dropped") == [1, 1, 1]
        assert not list((env.directory / "too_late").iterdir())
        saved = await query_data_dir(only_entry(primary).location / "data", "select * from backed_up, later, too_late")
        assert saved == "2|2|1"


async def test_new_servers_restore_the_database_after_a_total_loss() -> None:
    async with database_with_backup() as (lost, repository):
        await lost.primary.query("alter system set work_mem = '7MB'")
        await request_backup(lost.primary.replica.context, "diff")
        await wait_past_backup(lost)
        await fail_over(lost)
        await insert(lost, 1)
        second = await insert(lost, 2)
        await insert(lost, 3)
        await restore(lost.primary, RecoveryTarget(time=second.time))
        await insert(lost, 4)
        await repository.wait_until_archived()
        too_late = await insert(lost, 5)
        for node in lost.nodes:
            await node.power_off()

        async with create_environment(2, packaged=True) as env:
            new, other = reversed(env.nodes)  # The data of n2 has another system identifier than the lost database.
            await env.promote(new)
            await other.start_standby()
            await env.wait_for_sync_standby(new)
            env.spec.backup.CopyFrom(lost.spec.backup)
            await assert_refused(new, too_late, "postgresql_restore.target_not_reached")
            assert not (await new.replica.restorer.prepare(LATEST, env.store.record)).is_complete
            with pytest.raises(HasysError, match=pattern("postgresql_restore.needs_read_only")):
                await new.replica.restorer.commit(LATEST, env.store.record)
            env.spec.backup.read_only = True
            assert await restore(new, LATEST) == [0, 1, 2, 4]
            assert await new.query_value("show work_mem") == "7MB"
            assert env.store.record.line > lost.store.record.line
            await fail_over(env)
            assert await other.rows() == [0, 1, 2, 4]

            await env.wait_until(lambda: other.replica.details.merged().archiver.state == "Off")
            env.spec.backup.read_only = False
            repository.env = env
            await env.wait_until(lambda: bool(report(other).system))
            await insert(env, 6)
            await repository.wait_until_archived()
            await env.wait_until(lambda: not report(other).warning, 120, "a new backup has closed any gap")
            await env.wait_until(
                lambda: len(list(repository.path.rglob("0*.history"))) == env.store.record.line - 1, 120
            )
            assert await repository.restore_rows() == [0, 1, 2, 4, 6]


@asynccontextmanager
async def new_servers(production: Environment) -> AsyncIterator[Environment]:
    """Yield two nodes with another, empty database, which read the stanza of ``production``."""
    async with create_environment(2, packaged=True) as env:
        await env.promote(env.nodes[1])
        await env.nodes[0].start_standby()
        await env.wait_for_sync_standby(env.primary)
        env.spec.backup.CopyFrom(production.spec.backup)
        env.spec.backup.read_only = True
        yield env


async def test_a_rehearsal_writes_nothing_to_the_repository_and_can_be_repeated() -> None:
    async with database_with_backup() as (production, repository), new_servers(production) as copy:
        await repository.wait_until_archived()
        await production.primary.stop()
        before = {path: path.stat().st_mtime_ns for path in repository.path.rglob("*")}
        assert await restore(copy.primary, LATEST) == [0]
        await write_segments(copy.primary, range(100, 104))
        await fail_over(copy)
        warning = await repository.wait_for_event(copy.primary, "BackupRepositoryUnusable")
        assert has_message(warning, "postgresql_backup.read_only")
        with pytest.raises(HasysError, match=pattern("postgresql_backup.read_only")):
            await request_backup(copy.primary.replica.context, "full")
        found = await prepare_primary(copy.primary.replica.context, copy.spec.backup, replace_archiving=False)
        assert found["has_other_writer"]
        assert {path: path.stat().st_mtime_ns for path in repository.path.rglob("*")} == before

        await production.promote(production.primary)
        await insert(production, 1)
        await repository.wait_until_archived()
        assert await restore(copy.primary, LATEST) == [0, 1]
        await fail_over(copy)
        assert await copy.primary.rows() == [0, 1]


async def _run_careless_copy(repository: Repository) -> list[Path]:
    """Restore with plain pgBackRest, write more WAL than production does, and return the files of the new timeline."""
    env, data = repository.env, repository.env.directory / "restored"
    await repository.wait_until_archived()
    await repository.restore_rows()
    statements = "".join(f"insert into r values ({row});\nselect pg_switch_wal();\n" for row in range(100, 108))
    argv = [*setpriv_prefix("postgres"), env.bin_dir / "postgres", "--single", "-D", data, "-c", "wal_keep_size=1GB"]
    await anyio.run_process([*argv, "postgres"], input=statements.encode(), cwd="/")
    return sorted(data.glob(f"pg_wal/{env.store.record.line + 1:08X}*"))[:9]


def _push(repository: Repository, files: list[Path]) -> None:
    for file in files:
        repository.pgbackrest("archive-push", f"--pg1-path={file.parents[1]}", str(file))


async def test_production_avoids_a_timeline_that_a_copy_has_archived(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recovery, "MAX_CLOCK_SKEW", timedelta())
    async with database_with_backup() as (env, repository):
        own = env.store.record.line
        _push(repository, await _run_careless_copy(repository))
        target = await insert(env, 1)
        await env.primary.restart_agent()  # A new agent reads the repository at once.
        warning = await repository.wait_for_event(env.primary, "BackupRepositoryUnusable")
        assert has_message(warning, "postgresql_backup.foreign_timeline")
        await repository.wait_until_archived()
        async with new_servers(env) as new:
            await assert_refused(new.primary, LATEST, "postgresql_restore.two_writers")
            assert await restore(new.primary, RecoveryTarget(timeline=own)) == [0, 1]

        former, standby = env.primary, env.sync_standby
        await former.stop()
        await env.promote(standby)
        await former.start_standby()
        assert env.store.record.line == own + 2
        await insert(env, 2)
        await repository.wait_until_archived()
        assert await restore(env.primary, target) == [0, 1]


async def test_a_restore_prefers_the_nodes_wal_to_that_of_a_copy_with_the_same_timeline() -> None:
    async with database_with_backup() as (env, repository):
        _push(repository, await _run_careless_copy(repository))
        await insert(env, 1)
        await fail_over(env)
        await write_segments(env.primary, range(2, 3))
        await insert(env, 3)
        assert (await commit_restore(env.primary, LATEST)).archive_error
        await env.promote(env.primary)
        assert await env.primary.rows() == [0, 1, 2, 3]


async def _rebuild_standby(env: Environment) -> str:
    """Empty the standby, wait until it is in sync again, and return its last message while it was being copied."""
    standby, messages = env.sync_standby, list[str]()
    await lose_standby(env)
    await anyio.run_process(["find", standby.data, "-mindepth", "1", "-delete"])
    context = standby.replica.context
    notify = context.on_change

    def on_change() -> None:
        messages.extend([context.status.message] if standby.state is ReplicaState.COPYING else [])
        notify()

    context.on_change = on_change
    await standby.start_standby()
    await env.wait_for_sync_standby(env.primary)
    return messages[-1]


async def test_a_new_replica_comes_from_the_backup_or_else_from_the_primary() -> None:
    async with database_with_backup() as (env, repository):
        await fail_over(env)
        await write_segments(env.primary, range(1, 3))
        await env.primary.query("alter system set work_mem = '7MB'")
        assert has_message(await _rebuild_standby(env), "postgresql_restore.cloning")
        await fail_over(env)
        assert (await env.primary.rows(), await env.primary.query_value("show work_mem")) == ([0, 1, 2], "7MB")

        for bundle in repository.path.glob("backup/*/*/bundle/*"):
            await anyio.Path(bundle).write_bytes(b"damaged")
        assert has_message(await _rebuild_standby(env), "postgresql.taking_base_backup")
        await fail_over(env)
        assert await env.primary.rows() == [0, 1, 2]


async def test_a_clone_reports_its_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.resources.postgresql.rebuild_progress.REPORT_SECONDS", 0.01)
    async with database_with_backup() as (env, repository):
        amounts, set_part = list[int](), ReplicaDetails.set

        def record(details: ReplicaDetails, part: str, fields: pb.PostgreSQLReplica) -> None:
            set_part(details, part, fields)
            amounts.append(details.merged().rebuild_bytes)

        monkeypatch.setattr(ReplicaDetails, "set", record)
        for source in ("postgresql_restore.cloning", "postgresql.taking_base_backup"):
            amounts.clear()
            assert has_message(await _rebuild_standby(env), source)
            assert max(amounts) > 1 << 20
            assert env.sync_standby.replica.details.merged().rebuild_bytes == 0
            for bundle in repository.path.glob("backup/*/*/bundle/*"):
                await anyio.Path(bundle).write_bytes(b"damaged")
