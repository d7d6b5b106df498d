"""Test that a copy of a database, made with another tool, writes nothing to the stanza of its original."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from hasys.model.errors import HasysError
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.resources.postgresql.backup import ownership
from hasys.resources.postgresql.backup.primary import request_backup
from hasys.resources.postgresql.backup.setup_checks import prepare_primary
from tests.integration.postgresql.kernel import environment
from tests.integration.postgresql.kernel.backup_helpers import Repository, create_database, report, write_segments
from tests.integration.postgresql.kernel.environment import BIN_DIR, PORT, SKIP_REASON, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import AS_POSTGRES
from tests.support.messages import has_message, pattern

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.deep,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

TOOLS = ("pg_basebackup", "pgbackrest", "snapshot")
_RUN_ELSEWHERE = f"""
mount --bind "$1" "$2"
mount -t tmpfs none "$3"
run() {{ program=$1; shift; {" ".join(AS_POSTGRES)} {BIN_DIR}/$program "$@"; }}
run pg_ctl start -D "$2" -l "$1.log" -o "-h '' -k $2 -c config_file=$4 -c synchronous_commit=local"
trap 'run pg_ctl stop -D "$2"' EXIT
for attempt in $(seq 600); do
    run psql -X -h "$2" -p {PORT} -c 'insert into r values (99)' && break
    sleep 0.1
done
for row in $(seq 100 110); do
    run psql -X -h "$2" -p {PORT} -c "insert into r values ($row); select pg_switch_wal()"
done
"""
"""Runs a copy as on another machine: with the same paths, but an empty /run. The shutdown waits for the archiver."""


@asynccontextmanager
async def production(*, plain: bool = False) -> AsyncIterator[Repository]:
    """Yield the repository of a database whose own, overridden ``archive_command`` names the same stanza."""
    async with create_environment(1, plain=plain) as env:
        (node,), repository = env.nodes, Repository(env)
        command = f"pgbackrest --config={repository.config} --stanza={repository.stanza} --pg1-path={node.data}"
        node.cluster.config.write_text(f"{node.cluster.config.read_text()}archive_command='{command} archive-push %p'")
        node.cluster.hba.write_text(f"{node.cluster.hba.read_text()}local replication all trust\n")
        repository.enable()
        await env.promote(node)
        await node.query("create table r (n int)")
        await repository.wait_for_event(node, "BackupCompleted")
        yield repository


async def make_copy(repository: Repository, tool: str) -> Path:
    node, copy = repository.env.primary, repository.env.directory / f"{tool}-copy"
    if tool == "pg_basebackup":
        source = ("-h", node.cluster.socket_dir, "-p", str(PORT))
        await anyio.run_process([*AS_POSTGRES, BIN_DIR / tool, *source, "-D", copy, "-Ncfast"], cwd="/")
    elif tool == "pgbackrest":
        repository.pgbackrest("restore", f"--pg1-path={copy}")
        settings = copy / "postgresql.auto.conf"
        settings.write_text(settings.read_text().replace(str(copy), str(node.data)))
    else:
        with node.paused():
            await anyio.run_process(["cp", "-a", node.data, copy])
        for name in ("postmaster.pid", "postmaster.opts"):
            (copy / name).unlink()
    return copy


def list_files(repository: Repository) -> set[Path]:
    return {path for path in repository.path.rglob("*") if path.is_file()}


@pytest.mark.parametrize("plain", [False, True])
async def test_a_copy_that_is_started_by_hand_archives_nothing(plain: bool) -> None:
    async with production(plain=plain) as repository:
        node, writers = repository.env.primary, []
        copies = [await make_copy(repository, tool) for tool in TOOLS]
        await node.stop()
        before = list_files(repository)
        for copy in copies:
            paths = (copy, node.data, node.directory / "run", node.cluster.config)
            await anyio.run_process(["unshare", "--mount", "sh", "-ec", _RUN_ELSEWHERE, "sh", *paths], cwd="/")
            if added := list_files(repository) - before:
                writers.append(copy.name)
            for path in added:
                path.unlink()
        assert writers == []

        await repository.env.promote(node)
        await write_segments(node, range(2))
        await repository.wait_until_archived()
        assert await repository.restore_rows() == [0, 1]


@pytest.mark.parametrize("tool", TOOLS)
async def test_a_copy_with_the_manifest_of_production_archives_only_after_a_take_over(
    tool: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with production() as repository:
        if tool == "pgbackrest":  # hasys accepts only a restore whose recovery has ended.
            await repository.restore_rows()
            data = repository.env.directory / "restored"
        else:
            data = await make_copy(repository, tool)
        await repository.env.primary.stop()
        before = list_files(repository)
        monkeypatch.setattr(environment, "PASSWORD", "the-password-of-another-cluster")
        async with create_environment(2) as env:
            first, second = env.nodes
            shutil.rmtree(first.data)
            data.rename(first.data)
            env.spec.CopyFrom(repository.env.spec)
            await env.promote(first)
            await second.start_standby()
            await env.wait_for_sync_standby(first)
            await write_segments(first, range(3))
            await first.stop()
            assert list_files(repository) == before

            await env.promote(second)
            await first.start_standby()
            context = second.replica.context
            warning = await repository.wait_for_event(second, "BackupRepositoryUnusable")
            assert has_message(warning, "postgresql_backup.copy")
            with pytest.raises(HasysError, match=pattern("postgresql_backup.copy")):
                await request_backup(context, "full")
            assert (await prepare_primary(context, env.spec.backup, replace_archiving=False))["is_copy"]
            assert (await second.replica.restorer.prepare(RecoveryTarget(), env.store.record)).is_copy
            await second.replica.restorer.cancel()
            await env.wait_for_sync_standby(second)
            assert list_files(repository) == before

            await prepare_primary(context, env.spec.backup, replace_archiving=False, take_over=True)
            await repository.wait_for_event(second, "ProblemResolved")
            assert await request_backup(context, "full")
            await env.wait_until(lambda: not report(first).repository_unusable)
            await second.power_off()
            await env.promote(first)
            await write_segments(first, range(3, 4))
            repository.env = env
            await repository.wait_until_archived()
            assert await repository.restore_rows(f"--target-timeline={env.store.record.line}") == [0, 1, 2, 3]


async def test_a_clone_of_the_cluster_archives_only_after_a_take_over(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ownership, "read_hardware_ids", lambda: {"production"})
    async with create_database() as env:
        (repository := Repository(env)).enable()
        first, second = env.primary, env.sync_standby
        for node in (first, second):
            await node.stop()
        await env.promote(first)
        await second.start_standby()
        await repository.wait_for_event(first, "BackupCompleted")
        await repository.wait_until_archived()
        for node in (first, second):
            await node.stop()
        before = list_files(repository)

        monkeypatch.setattr(ownership, "read_hardware_ids", lambda: {"clone"})
        for primary, standby in ((second, first), (first, second)):
            await standby.stop()
            await env.promote(primary)
            await standby.start_standby()
            await env.wait_for_sync_standby(primary)
            await write_segments(primary, range(env.store.record.line * 10, env.store.record.line * 10 + 2))
            warning = await repository.wait_for_event(primary, "WalArchiveFailing")
            assert has_message(warning, "postgresql_backup.copy")
            assert list_files(repository) == before

        await prepare_primary(first.replica.context, env.spec.backup, replace_archiving=False, take_over=True)
        await repository.wait_for_event(first, "WalArchiveResumed")
        for row in range(100, 130):
            await write_segments(first, range(row, row + 1))
            await repository.wait_until_archived()
            if not second.replica.context.stanza_ownership.is_withheld(env.spec.backup):
                break
        await first.power_off()
        await env.promote(second)
        await write_segments(second, range(200, 201))
        await repository.wait_until_archived()


async def test_a_copy_without_backups_does_not_run_the_archive_command_of_production(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with production() as repository:
        env, (node,) = repository.env, repository.env.nodes
        await node.stop()
        node.cluster.config.write_text(f"archive_mode = on\n{node.cluster.config.read_text()}")
        env.spec.ClearField("backup")
        await env.promote(node)
        assert "archive-push" in await node.query_value("show archive_command"), "production keeps its own command"
        await node.stop()
        before = list_files(repository)

        monkeypatch.setattr(environment, "PASSWORD", "the-password-of-another-cluster")
        monkeypatch.setattr("socket.gethostname", lambda: "test-server")
        node.reset_replica()
        await env.promote(node)
        await write_segments(node, range(3))
        assert has_message(await repository.wait_for_event(node, "BackupRepositoryUnusable"), "postgresql_backup.copy")
        await node.stop()
        assert list_files(repository) == before
