"""One PostgreSQL instance that listens only on a Unix socket, and that the test itself starts."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import anyio
import pytest

from hasys.config.state.quarantine import Quarantine
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import ResourceInstance
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, find_cluster, setpriv_prefix
from hasys.resources.postgresql.replica import PostgresReplica
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.environment import BIN_DIR, SKIP_REASON
from tests.support.databases import postgresql_versions

MARKS = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


def run_as_postgres(*argv: str | Path, check: bool = True) -> subprocess.CompletedProcess[str]:
    command, environment = [*setpriv_prefix("postgres"), *argv], {"PATH": os.defpath, "PGUSER": "hasys"}
    result = subprocess.run(command, capture_output=True, text=True, cwd="/", env=environment, timeout=300, check=False)
    assert not (check and result.returncode), result.stdout + result.stderr
    return result


class SingleServer:
    """The instance, and a replica for it that has no role."""

    def __init__(self, directory: Path, encoding: str) -> None:
        self.name, self.directory, self.data, self.spec = "n1", directory, directory / "data", pb.PostgreSQLSpec()
        run_as_postgres(BIN_DIR / "initdb", "-N", "-U", "hasys", "-E", encoding, "--wal-segsize=1", self.data)
        self.configure("listen_addresses = ''", f"unix_socket_directories = '{directory}'", "fsync = off")
        self.discover_cluster()

    def configure(self, *lines: str) -> None:
        with (self.data / "postgresql.conf").open("a") as file:
            file.writelines(f"{line}\n" for line in lines)

    def discover_cluster(self) -> None:
        self.cluster, run_dir = find_cluster(str(self.data)), self.directory / "run"
        run_dir.mkdir(exist_ok=True)
        instance, unused = ResourceInstance(self.name, "db", "pg", 1), Cgroup(run_dir / "cgroup")
        paths = ServicePaths(instance, unused, unused, RuntimeRecords(run_dir / "resources"), OutputFiles(run_dir))
        self.replica = PostgresReplica(
            self.cluster, paths, self.name, "", lambda: None, get_spec=lambda: self.spec, quarantine=Quarantine(run_dir)
        )

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the server, and then let it crash."""
        try:
            run_as_postgres(BIN_DIR / "pg_ctl", "-D", self.data, "-l", self.directory / "log", "start")
            yield
        finally:
            self.replica.context.server.disconnect()
            run_as_postgres(BIN_DIR / "pg_ctl", "-D", self.data, "-m", "immediate", "stop", check=False)

    def query(self, *statements: str) -> str:
        options = (f"--command={statement}" for statement in ("set client_encoding = utf8", *statements))
        argv = (BIN_DIR / "psql", "-XAtq", "-vON_ERROR_STOP=1", "-h", self.directory, *options, "postgres")
        return run_as_postgres(*argv).stdout.strip()


@contextmanager
def single_server(encoding: str = "UTF8") -> Iterator[SingleServer]:
    postgresql_versions.expose_in_this_process()
    with tempfile.TemporaryDirectory(prefix="hasys-postgresql-") as directory:
        shutil.chown(directory, "postgres", "postgres")
        yield SingleServer(Path(directory), encoding)


@asynccontextmanager
async def all_connections_taken(cluster: PostgresCluster) -> AsyncIterator[None]:
    """Take every connection that is or becomes free, as the pool of an application with a superuser's login does."""
    sessions, is_full = [Session(cluster)], anyio.Event()

    async def take() -> None:
        async for _ in Attempts(300, 0.02):
            try:
                await sessions[-1].query("select", timeout=60)
                sessions.append(Session(cluster))
            except QueryFailed:
                is_full.set()

    try:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(take)
            await is_full.wait()
            yield
            tasks.cancel_scope.cancel()
    finally:
        for session in sessions:
            session.close()
