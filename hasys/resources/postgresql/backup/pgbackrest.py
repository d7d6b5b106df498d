"""Build and run the pgBackRest command lines for a database.

hasys writes no pgBackRest configuration file. It passes the options that it knows on the command line. All others, and
every credential, stay in the user's file.
"""

import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, setpriv_prefix
from hasys.resources.postgresql.sql_session import session_options
from hasys.util import async_commands, commands
from hasys.v1 import objects_pb2 as pb

PROGRAM = "pgbackrest"
SEARCH_PATH = "/usr/local/bin:/usr/bin:/bin"
QUERY_TIMEOUT_SECONDS = 120.0
"""The timeout for a command that copies no data."""
_COMMANDS_WITH_DATA_DIRECTORY = frozenset(
    ("archive-get", "archive-push", "backup", "restore", "stanza-create", "stanza-upgrade")
)
"""The commands that take ``--pg1-path``. pgBackRest rejects an option that a command does not use."""
_ERROR = re.compile(r"ERROR: \[\d+\]: (.*)", re.DOTALL)
_MAX_ERROR_CHARS = 400


class PgBackRestFailed(HasysError):
    """pgBackRest failed, timed out or is not installed."""

    def __init__(self, message: str, exit_status: int | None = None) -> None:
        super().__init__(message)
        self.exit_status = exit_status
        """The exit status, which is pgBackRest's error code, or None if the program did not exit by itself."""


@dataclass(frozen=True, slots=True)
class PgBackRest:
    """pgBackRest for one replica on this node."""

    cluster: PostgresCluster
    spec: pb.PostgreSQLBackup

    def argv(self, command: str, *arguments: str) -> list[str]:
        """Return the command line for a pgBackRest command, which must run as the server's user.

        ``--pg1-path`` is the replica's data directory, unless ``arguments`` name another one.
        """
        spec = self.spec
        options = [f"--stanza={spec.stanza}"]
        if spec.config:
            options.append(f"--config={spec.config}")
        elif spec.repository:  # A file that differs between the nodes must not have an effect.
            options.append("--no-config")
            if command in ("archive-push", "backup"):
                options.append("--compress-type=zst")
        if spec.repository:
            options.append(f"--repo1-path={spec.repository}")
        if command in _COMMANDS_WITH_DATA_DIRECTORY and not any(item.startswith("--pg1-path=") for item in arguments):
            options.append(f"--pg1-path={self.cluster.data}")
        return [PROGRAM, *options, command, *arguments]

    def archive_command(self) -> str:
        """Return the value for PostgreSQL's ``archive_command``."""
        if self.spec.read_only:  # The user's own command must not apply either, because it may be that of production.
            return "/bin/true"
        return f"{_as_setting(self.argv('archive-push'))} %p"

    async def run(self, command: str, *arguments: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> str:
        """Run a command and return its standard output. Raise :class:`PgBackRestFailed` on failure."""
        options = ("--log-level-console=off", "--log-level-stderr=error")
        return await run_as_server_user(self.cluster, self.argv(command, *options, *arguments), timeout)


async def run_as_server_user(cluster: PostgresCluster, argv: Sequence[str], timeout: float) -> str:
    """Run a pgBackRest command line and return its standard output. Raise :class:`PgBackRestFailed` on failure.

    The processes end with the agent. Cancellation kills them without waiting for them, because they may hang on a
    network file system, and that must not delay a failover.
    """
    if shutil.which(PROGRAM, path=SEARCH_PATH) is None:
        raise PgBackRestFailed(
            msg("postgresql_backup.not_installed", "pgBackRest is not installed; install the package pgbackrest")
        )
    setpriv = setpriv_prefix(cluster.user)[:-1] or ["setpriv"]
    try:
        result = await async_commands.run(
            [*setpriv, "--pdeathsig=TERM", "--", *argv], timeout=timeout, check=False, wait_after_kill=False,
            environment=_environment(cluster), cwd="/", new_session=True,
        )  # fmt: skip
    except commands.CommandHung as error:
        raise PgBackRestFailed(concat("pgBackRest: ", str(error))) from None
    except commands.CommandTimeout:
        raise PgBackRestFailed(
            msg("postgresql_backup.timeout", "pgBackRest did not finish within {seconds:g} s", seconds=timeout)
        ) from None
    if result.status:
        raise PgBackRestFailed(describe_failure(result.stderr or f"exit status {result.status}"), result.status)
    return result.stdout


def describe_failure(output: str) -> str:
    """Return pgBackRest's error message as a single line."""
    match = _ERROR.search(output)
    line = " ".join((match[1] if match else output).split())
    return msg("postgresql_backup.pgbackrest_failed", "pgBackRest: {output}", output=line[:_MAX_ERROR_CHARS])


def _environment(cluster: PostgresCluster) -> Mapping[str, str]:
    """Return an environment in which the timeouts that the user has set for applications cannot end a backup."""
    return {"LC_ALL": "C", "PATH": SEARCH_PATH, "PGOPTIONS": session_options(cluster.version)}


def _as_setting(argv: Sequence[str]) -> str:
    """Return a shell command in which PostgreSQL finds no placeholder."""
    return shlex.join(argv).replace("%", "%%")
