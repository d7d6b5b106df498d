"""A text that is replicated with a PostgreSQL cluster: the comment of the role that hasys logs in as."""

import errno
import os
from dataclasses import dataclass

from hasys.model.errors import HasysError
from hasys.resources.postgresql.local_instance_discovery import find_client, find_directories
from hasys.resources.postgresql.settings import DATABASE, ROLE
from hasys.resources.postgresql.sql_session import session_options
from hasys.util import commands
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty

_TIMEOUT_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class RoleComment:
    """Implements :class:`hasys.resources.kind_registration.DataComment` with psql, which needs no agent."""

    cluster: str

    def read(self) -> str:
        return self._execute("select shobj_description(oid, 'pg_authid') from pg_roles where rolname = :'role'")

    def write(self, text: str) -> None:
        self._execute("comment on role :\"role\" is :'text'", text)

    def list_socket_directories(self) -> list[str]:
        return ["/run/postgresql"]

    def _execute(self, statement: str, text: str = "") -> str:
        data = find_directories(self.cluster)[1]
        lines = os.fsdecode(read_or_empty(data / "postmaster.pid", MAX_TEXT_BYTES)).splitlines()
        if len(lines) < 5:
            raise OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED), str(data))
        port, sockets = lines[3], data / lines[4]
        try:
            psql = find_client(self.cluster, "psql")
        except (HasysError, KeyError) as error:  # KeyError: the user is unknown.
            raise OSError(*error.args[:1]) from error
        argv = [
            *(*psql, "-XAqtw", f"--host={sockets}", f"--port={port}", f"--username={ROLE}", f"--dbname={DATABASE}"),
            *("--set=ON_ERROR_STOP=1", f"--set=role={ROLE}", f"--set=text={text}"),
        ]
        environment = {**commands.MINIMAL_ENVIRONMENT, "PGOPTIONS": session_options()}
        options = commands.Options(stdin=statement.encode(), environment=environment, cwd="/")
        return commands.run(argv, timeout=_TIMEOUT_SECONDS, **options).stdout.strip()
