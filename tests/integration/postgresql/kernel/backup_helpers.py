"""A pgBackRest repository for the kernel tests, and a restore from it that uses nothing of hasys."""

import os
import re
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.api.schema.field_rules import fill_defaults
from hasys.resources.postgresql.backup import pgbackrest
from hasys.resources.postgresql.local_instance_discovery import setpriv_prefix
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.environment import Environment, Node, create_environment


class Repository:
    """The repository of an environment. ``options`` are lines for pgBackRest's configuration file."""

    def __init__(self, env: Environment, options: str = "") -> None:
        self.env, self.path, self.config = env, env.directory / "repository", env.directory / "pgbackrest.conf"
        self.stanza = f"test{os.getpid()}"
        self.path.mkdir()
        shutil.chown(self.path, "postgres", "postgres")
        self.config.write_text(
            f"[global]\nlog-level-file=off\nlock-path={env.directory}/lock\ncompress-type=lz4\nrepo1-bundle=y\n"
            f"io-timeout=3\n{options or f'repo1-path={self.path}'}\n"
        )

    def enable(self) -> None:
        """Set ``spec.backup``."""
        self.env.spec.backup.CopyFrom(pb.PostgreSQLBackup(stanza=self.stanza, config=str(self.config)))
        fill_defaults(self.env.spec.backup)

    @contextmanager
    def unmounted(self) -> Iterator[None]:
        """Replace the repository with an empty, writable directory."""
        hidden = self.path.rename(self.path.with_name("hidden"))
        self.path.mkdir()
        shutil.chown(self.path, "postgres", "postgres")
        yield
        self.path.rmdir()  # This fails if anything was written to the mount point.
        hidden.rename(self.path)

    async def wait_for_event(self, node: Node, reason: str, count: int = 1) -> str:
        """Wait until a node has recorded ``count`` events with this reason, and return the cause of the last one."""

        def causes() -> list[str]:
            return [cause for recorded, cause in node.events if recorded == reason]

        await self.env.wait_until(lambda: len(causes()) >= count, 120, reason)
        return causes()[-1]

    async def wait_until_archived(self) -> None:
        """Wait until the primary has checked the archive and pushed all of its WAL."""
        primary = self.env.primary
        position = await primary.query_value("select (pg_current_wal_lsn() - '0/0')::bigint")
        await primary.query("select pg_switch_wal()")
        await self.env.wait_until(lambda: report(primary).archived_position >= position, 120, "the WAL is archived")

    async def restore_rows(self, *options: str) -> list[int]:
        """Restore with plain pgBackRest into a scratch directory, and return the rows of the table ``r``."""
        return await to_thread.run_sync(self._restore_rows, options)

    def _restore_rows(self, options: tuple[str, ...]) -> list[int]:
        data, programs = self.env.directory / "restored", self.env.bin_dir
        shutil.rmtree(data, ignore_errors=True)
        self.pgbackrest("restore", f"--pg1-path={data}", "--archive-mode=off", *options)
        (data / "postgresql.conf").write_text(
            f"listen_addresses = ''\nunix_socket_directories = '{data}'\nshared_buffers = 16MB\nhot_standby = off\n"
            "max_prepared_transactions = 4\ndynamic_shared_memory_type = mmap\n"
        )
        (data / "pg_hba.conf").write_text("local all all trust\n")
        log = self.env.directory / "restored.log"
        try:
            _run(programs / "pg_ctl", "-D", data, "-l", log, "start")
            # Without hot_standby, the first connection succeeds when the recovery has ended.
            script = 'for i in $(seq 600); do "$@" && exit; sleep 0.1; done; exit 1'
            query = (programs / "psql", "-XAt", "-h", data, "-c", "select n from r order by n")
            return [int(line) for line in _run("sh", "-c", script, "wait", *query).split()]
        except AssertionError as e:
            raise AssertionError(log.read_text()[-3000:]) from e
        finally:
            if (data / "postmaster.pid").exists():
                _run(programs / "pg_ctl", "-D", data, "-m", "immediate", "stop")

    def pgbackrest(self, *arguments: str) -> str:
        """Run pgBackRest as an administrator would, and return its output."""
        return _run(pgbackrest_program(), f"--config={self.config}", f"--stanza={self.stanza}", *arguments)


def pgbackrest_program() -> str:
    """Return the path of the pgBackRest that hasys uses with the default version of PostgreSQL."""
    return shutil.which(pgbackrest.PROGRAM, path=pgbackrest.SEARCH_PATH) or pgbackrest.PROGRAM


def pgbackrest_version() -> tuple[int, ...]:
    """Return the version of that program."""
    return tuple(map(int, re.findall(r"\d+", _run(pgbackrest_program(), "version"))))


def _run(*argv: str | Path) -> str:
    command = [*setpriv_prefix("postgres"), *argv]
    result = subprocess.run(command, capture_output=True, text=True, cwd="/", timeout=180, check=False)
    assert result.returncode == 0, result.stdout + result.stderr[-1000:]
    return result.stdout


def report(node: Node) -> pb.PostgreSQLBackupStatus:
    """Return what a node reports about backups."""
    return node.replica.details.merged().backup


@asynccontextmanager
async def create_database(count: int = 2, settings: str = "") -> AsyncIterator[Environment]:
    """Yield a running database with the row 0 and with ``settings`` in the configuration of every node."""
    async with create_environment(count) as env:
        for node in env.nodes:
            config = anyio.Path(node.cluster.config)
            await config.write_text(f"{settings}\n{await config.read_text()}")
        await env.settle()
        await env.primary.query("insert into r values (0)")
        yield env


async def write_segments(primary: Node, rows: range) -> None:
    """Commit each row in a WAL segment of its own."""
    for row in rows:
        await primary.query("insert into r values ($1)", row)
        await primary.query("select pg_switch_wal()")
