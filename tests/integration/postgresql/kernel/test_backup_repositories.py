"""Test backups to repositories that the user's own pgBackRest configuration defines, and the checks before a set-up."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import anyio
import pytest

from hasys.lab.shell import until
from hasys.model.errors import Refused
from hasys.resources.postgresql.backup import setup_checks
from hasys.resources.postgresql.backup.certificates import create_files
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest, PgBackRestFailed, run_as_server_user
from hasys.resources.postgresql.backup.primary import request_backup
from hasys.resources.postgresql.backup.setup_checks import check_standby, prepare_primary
from hasys.resources.postgresql.local_instance_discovery import setpriv_prefix
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.backup_helpers import (
    Repository,
    create_database,
    pgbackrest_program,
    pgbackrest_version,
    report,
    write_segments,
)
from tests.integration.postgresql.kernel.environment import PASSWORD, SKIP_REASON, Environment
from tests.support.databases.s3_mock import ACCESS_KEY, BUCKET, run_s3_mock
from tests.support.files import read_if_exists
from tests.support.messages import has_message, pattern

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.anyio,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

SECRET = "not-for-the-store"
REPOSITORY_HOST_PORT = 58432
REMOTE_BACKUP_VERSION = (2, 55)
"""The first version of pgBackRest that can start a backup on another host than the repository host."""


def write_tls_files(env: Environment, address: str, password: str = "another password") -> dict[str, Path]:
    paths = {}
    for kind, text in create_files(password, address).items():
        paths[kind] = env.directory / f"{kind}.pem"
        paths[kind].write_text(text)
        paths[kind].chmod(0o600)
    subprocess.run(["chown", "postgres", *paths.values()], check=True)
    return paths


@contextmanager
def run_repository_host(env: Environment, repository: Repository) -> Iterator[None]:
    """Serve the repository as a repository host does, and make the database servers use it."""
    address, host_config = env.nodes[0].host, repository.config.with_name("host.conf")
    files = write_tls_files(env, address).items()
    host_config.write_text(repository.config.read_text())
    repository.config.write_text(
        f"[global]\nlog-level-file=off\nlock-path={env.directory}/client-lock\ncompress-type=lz4\nrepo1-host={address}\n"
        f"repo1-host-type=tls\nrepo1-host-port={REPOSITORY_HOST_PORT}\nrepo1-host-config={host_config}\n"
        + "".join(f"repo1-host-{kind}-file={path}\n" for kind, path in files)
    )
    argv = [*setpriv_prefix("postgres"), pgbackrest_program(), "server", "--no-config", "--tls-server-auth=hasys=*"]
    argv += [f"--tls-server-address={address}", f"--tls-server-port={REPOSITORY_HOST_PORT}"]
    with subprocess.Popen([*argv, *(f"--tls-server-{kind}-file={path}" for kind, path in files)], cwd="/") as server:
        try:
            yield
        finally:
            server.kill()


async def test_an_encrypted_s3_repository_has_no_gap_after_a_failover() -> None:
    async with create_database() as env:
        first, second = env.nodes
        files = write_tls_files(env, "127.0.0.1")
        with run_s3_mock(files["cert"], files["key"]) as s3:
            repository = Repository(
                env,
                f"repo1-type=s3\nrepo1-path=/db\nrepo1-s3-bucket={BUCKET}\nrepo1-s3-endpoint=127.0.0.1\n"
                f"repo1-storage-port={s3.server_port}\nrepo1-storage-ca-file={files['ca']}\nrepo1-s3-uri-style=path\n"
                f"repo1-s3-region=test\nrepo1-s3-key={ACCESS_KEY}\nrepo1-s3-key-secret={SECRET}\n"
                f"repo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass={SECRET}\nrepo1-bundle-size=2MiB\n"
                f"archive-async=y\nspool-path={env.directory}/spool",
            )
            repository.enable()
            assert (await repository.wait_for_event(first, "BackupCompleted")).endswith("read from n2")
            s3.accepts_writes = False
            await write_segments(first, range(1, 4))
            await first.power_off()
            s3.accepts_writes = True
            await env.promote(second)
            await repository.wait_until_archived()
            assert await repository.restore_rows() == [0, 1, 2, 3]

            text = repository.config.read_text()
            repository.config.write_text(text.replace(ACCESS_KEY, "expired-key"))
            with pytest.raises(Refused, match="403"):
                await request_backup(second.replica.context, "diff")
            visible = f"{env.reports()} {first.events} {second.events}"
            assert SECRET not in visible
            assert "expired-key" not in visible


async def test_hasys_completes_the_archive_of_a_repository_host_and_leaves_the_backups_to_it() -> None:
    async with create_database() as env:
        first, second = env.nodes
        repository = Repository(env)
        is_newer = pgbackrest_version() >= REMOTE_BACKUP_VERSION
        with run_repository_host(env, repository):
            repository.enable()
            cause = await repository.wait_for_event(first, "BackupCompleted" if is_newer else "BackupFailed")
            assert is_newer or has_message(cause, "postgresql_backup.repository_host_only")
            env.spec.backup.full_every.FromSeconds(0)
            options = [f"--pg1-path={first.data}", f"--pg1-socket-path={first.cluster.socket_dir}"]
            options += [f"--pg1-port={first.cluster.port}", "--reset-repo1-host", f"--repo1-path={repository.path}"]
            await anyio.to_thread.run_sync(repository.pgbackrest, "backup", "--start-fast", *options)
            with repository.unmounted():
                await write_segments(first, range(1, 3))
                await first.power_off()
            await env.promote(second)
            await repository.wait_until_archived()
            assert (len(report(second).backups), report(second).warning) == (1 + is_newer, "")
            assert await repository.restore_rows() == [0, 1, 2]


async def test_a_set_up_replaces_another_archive_command_only_on_request() -> None:
    async with create_database() as env:
        repository, context = Repository(env), env.primary.replica.context
        spec = pb.PostgreSQLBackup(stanza=repository.stanza, config=str(repository.config))
        await env.primary.query("alter system set archive_command = 'cat %p >/dev/null'")
        await env.primary.stop()
        await env.promote(env.primary)
        with pytest.raises(Refused, match=pattern("postgresql_backup.archives_elsewhere")):
            await prepare_primary(context, spec, replace_archiving=False)
        assert not any(repository.path.iterdir())
        found = await prepare_primary(context, spec, replace_archiving=True)
        assert found == {"needs_restart": False, "is_foreign": False, "backups": 0}


async def test_a_pgbackrest_that_is_too_old_is_reported_without_a_set_up(monkeypatch: pytest.MonkeyPatch) -> None:
    async with create_database() as env:
        monkeypatch.setitem(setup_checks._FIRST_SUPPORT, env.version, (99, 0))
        repository = Repository(env)
        repository.enable()
        cause = await repository.wait_for_event(env.primary, "BackupRepositoryUnusable")
        assert has_message(cause, "postgresql_backup.too_old")
        with pytest.raises(Refused, match=pattern("postgresql_backup.too_old")):
            await check_standby(env.sync_standby.cluster, env.spec.backup)


async def test_a_command_that_is_cancelled_at_once_leaves_no_process() -> None:
    def children() -> set[str]:
        return {pid for file in Path("/proc/self/task").glob("*/children") for pid in read_if_exists(file).split()}

    before = children()
    cluster = cast(Any, SimpleNamespace(user="postgres", version=15))
    with anyio.CancelScope() as scope:
        scope.cancel()
        await run_as_server_user(cluster, [pgbackrest_program(), "version"], 60)
    await anyio.to_thread.run_sync(until, lambda: children() <= before, 30, "the process to be reaped")


async def test_the_file_server_of_a_standby_accepts_only_replicas_of_its_database() -> None:
    async with create_database() as env:
        repository, standby = Repository(env), env.sync_standby
        repository.enable()
        await repository.wait_for_event(env.primary, "BackupCompleted")
        source, trusted = report(standby).source, env.directory / "trusted.pem"
        trusted.write_text(create_files(PASSWORD, standby.host)["ca"])

        async def list_files(password: str) -> str:
            files = write_tls_files(env, standby.host, password)
            options = [f"--repo1-host={source.address}", "--repo1-host-type=tls", f"--repo1-host-port={source.port}"]
            options += [f"--repo1-host-{kind}-file={path}" for kind, path in {**files, "ca": trusted}.items()]
            return await PgBackRest(env.primary.cluster, env.spec.backup).run("repo-ls", *options)

        assert "archive" in await list_files(PASSWORD)
        with pytest.raises(PgBackRestFailed):
            await list_files("the password of another database")
