"""Write the files of one PgBouncer. They are below /run, and only its operating system user can read them."""

import re
import shutil
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.model.pgbouncer_settings import (
    DEFAULT_SETTINGS,
    find_settings_error,
    not_installed_message,
    render_check_file,
    render_settings,
)
from hasys.resources.application.process import DEFAULT_PATH
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.local_instance_discovery import setpriv_prefix
from hasys.util import commands, name_service

PROGRAM_TIMEOUT_SECONDS = 30.0
"""The timeout for a helper program."""
PREPARED_STATEMENTS_VERSION = (1, 21)
"""The first version of PgBouncer that supports named prepared statements in transaction mode."""


def find_program() -> str:
    """Return the path of PgBouncer. Raise ``PermanentError`` if it is not installed."""
    if program := shutil.which("pgbouncer", path=DEFAULT_PATH):
        return program
    raise PermanentError(not_installed_message())


@dataclass(frozen=True, slots=True)
class ConfigFiles:
    """The files of one PgBouncer. The methods block, and raise ``OSError`` on failure."""

    directory: Path
    port: int

    @property
    def main_file(self) -> Path:
        return self.directory / "pgbouncer.ini"

    @property
    def socket_path(self) -> Path:
        return self.directory / f".s.PGSQL.{self.port}"

    def create(self, user: str, addresses: Sequence[str]) -> None:
        """Create the directory with the files that do not change while PgBouncer runs as ``user``."""
        self.remove()
        self.directory.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
        self.directory.mkdir(mode=0o700)
        name_service.set_owner(self.directory, user)
        command = [sys.executable, "-m", "hasys.resources.postgresql.certificate"]
        pem = commands.run(command, timeout=PROGRAM_TIMEOUT_SECONDS)
        self._write("tls.pem", pem.stdout)
        required = {
            "listen_addr": ",".join(addresses),
            "listen_port": self.port,
            "unix_socket_dir": self.directory,
            "pool_mode": "transaction",  # A pause waits until every server connection is released.
            "server_login_retry": "0.1",
            "auth_type": "hba",
            "auth_hba_file": self.directory / "hba.conf",
            "auth_file": self.directory / "users.txt",
            "admin_users": "hasys",
        }
        self._write(
            self.main_file.name,
            f"[databases]\n%include {self.directory / 'server.ini'}\n"
            f"[pgbouncer]\n{render_settings(required)}%include {self.directory / 'settings.ini'}\n",
        )

    def remove(self) -> None:
        with suppress(FileNotFoundError):
            shutil.rmtree(self.directory)

    def write_server(self, host: str, port: int) -> bool:
        """Direct all databases to one server, and return whether that is a change."""
        return self._write("server.ini", f"* = host={host} port={port}\n")

    def write_users(self, text: str) -> bool:
        """Write ``auth_file``, and return whether it has changed."""
        return self._write("users.txt", text)

    def write_rules(self, text: str) -> bool:
        """Write ``auth_hba_file``, and return whether it has changed."""
        return self._write("hba.conf", text)

    def write_settings(self, settings: Mapping[str, str]) -> None:
        """Write the user's settings. If PgBouncer rejects them, keep the old ones and raise ``PermanentError``."""
        program, certificate = find_program(), self.directory / "tls.pem"
        defaults = {**DEFAULT_SETTINGS, "client_tls_cert_file": certificate, "client_tls_key_file": certificate}
        version = tuple(map(int, re.findall(r"\d+", self._run(program, "--version"))[:2]))
        if version >= PREPARED_STATEMENTS_VERSION:
            defaults["max_prepared_statements"] = "200"
        self._write("check.ini", render_check_file({**defaults, **settings}))
        if error := find_settings_error(self._run(program, str(self.directory / "check.ini"))):
            raise PermanentError(error)
        self._write("settings.ini", render_settings({**defaults, **settings}))

    def _run(self, *argv: str) -> str:
        command = [*setpriv_prefix(name_service.find_owner(self.directory)), *argv]
        return commands.run(
            command, timeout=PROGRAM_TIMEOUT_SECONDS, check=False, merge_stderr=True, environment={}, cwd="/"
        ).stdout

    def _write(self, name: str, text: str) -> bool:
        if text == read_file(self.directory / name):
            return False
        write_file(self.directory / name, text, name_service.find_owner(self.directory), durable=False)
        return True
