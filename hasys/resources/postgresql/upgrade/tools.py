"""Run the programs of PostgreSQL for an upgrade, and keep their output in a log file."""

import os
import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.model.coded_messages import msg, program_output
from hasys.model.output_decoding import decode_output
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import data_directories, remote_primary_queries
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, setpriv_prefix
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.server import TOOL_TIMEOUT_SECONDS
from hasys.resources.postgresql.upgrade.locations import beside
from hasys.util import name_service
from hasys.util.files import is_directory, path_exists

MAX_OUTPUT_BYTES = 1 << 16
"""The amount of a program's last output that is examined."""
MAX_ERROR_CHARACTERS = 700
_APPEND_TO_LOG_SCRIPT = 'log=$1; input=$2; shift 2; printf %s "$input" | "$@" >>"$log" 2>&1'


class ToolFailed(PermanentError):
    """A program exited with an error."""

    def __init__(self, program: str, log: Path, output: str, summary: str = "") -> None:
        """Create the error. ``summary`` is the part of ``output`` to show, by default its last lines."""
        lines = [line for line in output.splitlines() if line.strip()]
        text = " ".join((summary or " ".join(lines[-3:])).split())[:MAX_ERROR_CHARACTERS]
        super().__init__(
            msg(
                "major_upgrade.tool_failed",
                "{program} failed: {output} (see {path})",
                program=program,
                output=program_output(text),
                path=log,
            )
        )
        self.output = output


@dataclass(frozen=True, slots=True)
class Workspace:
    """A private temporary directory beside the old data directory, and the programs that run in it."""

    context: ReplicaContext
    directory: Path

    @property
    def log(self) -> Path:
        return log_file(self.context.cluster)

    async def run(
        self, program: Path | str, *args: object, statements: Sequence[str] = (), network: bool = False
    ) -> str:
        """Run a program as the server's user, and return its output. Raise :class:`ToolFailed` on failure.

        Unless ``network`` is true, the program has no network. A temporary server therefore cannot reach a publisher,
        a foreign server or the archive. Cancellation kills the program and every server that it has started.
        """
        cluster, paths = self.context.cluster, self.context.server.paths
        offset = await cluster.threads.run(output_files.file_size, self.log)
        argv = [*setpriv_prefix(cluster.user), "/bin/sh", "-c", _APPEND_TO_LOG_SCRIPT, "hasys-upgrade", self.log]
        argv += ["".join(f"{statement}\n" for statement in statements), program, *map(str, args)]
        environment = {"LC_ALL": "C", "HOME": str(self.directory)}
        if network:
            environment |= remote_primary_queries.libpq_environment(self.context.password, cluster.version)
        isolation = () if network else ("unshare", "--net")
        command = CommandSpec((*isolation, *map(str, argv)), "root", str(self.directory), environment)
        pipe = output_files.pipe_path(paths.output_file())
        result = await script_runner.run(command, tool_cgroup(self.context), pipe, TOOL_TIMEOUT_SECONDS)
        output = await cluster.threads.run(_read_tail, self.log, offset)
        if result.code != 0:
            raise ToolFailed(Path(program).name, self.log, output or result.cause)
        return output


@asynccontextmanager
async def workspace(context: ReplicaContext) -> AsyncIterator[Workspace]:
    """Yield an empty workspace, and remove it afterwards."""
    cluster = context.cluster
    await remove_workspace(context)
    await cluster.threads.run(_create_workspace, cluster)
    try:
        yield Workspace(context, _workspace_dir(cluster))
    finally:
        with anyio.CancelScope(shield=True):
            await remove_workspace(context)


async def remove_workspace(context: ReplicaContext) -> None:
    """Kill the programs of an upgrade and remove its workspace. They may be left from an earlier agent."""
    await tool_cgroup(context).destroy()
    await context.cluster.threads.run(remove_tree, _workspace_dir(context.cluster))


def tool_cgroup(context: ReplicaContext) -> Cgroup:
    helpers = context.server.paths.helper_cgroup.path
    return Cgroup(helpers.with_name(f"{helpers.name}.upgrade"))


def log_file(cluster: PostgresCluster) -> Path:
    return beside(cluster.data, "upgrade.log")


def remove_tree(path: Path) -> None:
    """Remove a file or a directory tree if it exists. A mount point is only emptied."""
    if path.is_symlink() or not is_directory(path):
        path.unlink(missing_ok=True)
    elif os.path.ismount(path):
        for entry in path.iterdir():
            remove_tree(entry)
    else:
        shutil.rmtree(path)


def create_directory(directory: Path, user: str) -> None:
    """Create a directory that is private to ``user``. Missing parents belong to that user too, as in the packages."""
    account = name_service.find_user(user)
    for parent in reversed([parent for parent in directory.parents if not path_exists(parent)]):
        parent.mkdir()
        parent.chmod(0o755)
        os.chown(parent, account.pw_uid, account.pw_gid)
    data_directories.ensure_private_dir(directory, user)


def _workspace_dir(cluster: PostgresCluster) -> Path:
    return beside(cluster.data, "upgrade.tmp")


def _create_workspace(cluster: PostgresCluster) -> None:
    directory = _workspace_dir(cluster)
    create_directory(directory, cluster.user)
    # The temporary servers have their only socket in this private directory.
    write_file(directory / "pg_hba.conf", "local all all trust\n", cluster.user, durable=False)
    if not path_exists(log_file(cluster)):
        write_file(log_file(cluster), "", cluster.user, durable=False)


def _read_tail(file: Path, offset: int) -> str:
    with open(os.open(file, os.O_RDONLY | os.O_NOFOLLOW), "rb") as reader:
        reader.seek(max(offset, reader.seek(0, os.SEEK_END) - MAX_OUTPUT_BYTES))
        return decode_output(reader.read())
