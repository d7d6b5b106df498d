"""Locate a PostgreSQL cluster on this node, in Debian's layout (``15/main``) or as a plain data directory."""

import os
import re
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.postgresql_endpoints import check_socket_directories, split_list
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import config_preservation, distribution_unit
from hasys.resources.postgresql.distribution_unit import ServerUnit
from hasys.resources.postgresql.program_directories import command_as_owner, find_bin_dir, program_version
from hasys.util import commands, name_service
from hasys.util.files import MAX_TEXT_BYTES, is_directory, is_regular_file, path_exists, read_note, read_or_empty

MIN_VERSION = 13
"""The first version whose standbys can switch to another primary without a restart."""
SETTING_TIMEOUT_SECONDS = 10.0
"""The time within which ``postgres -C`` reads a setting, unless the disk hangs."""
_DATA_DIRECTORY_SETTING = re.compile(r"^[ \t]*data_directory\b\s*+=?\s*'([^']+)'", re.M)
_LOG_PREFIX = re.compile(r"^.*?(?=\b[A-Z]+:  )")
_DEBIAN_NAME = re.compile(r"(\d+)/([\w.-]+)")
MANAGED_CONFIG_NAME = "zz-hasys.conf"
"""The name of the configuration file that hasys writes."""
_QUERIED_SETTINGS = (
    "data_directory",
    "port",
    "unix_socket_directories",
    "hba_file",
    "ident_file",
    "listen_addresses",
    "ssl",
    "wal_level",
    "max_wal_senders",
)


class SettingsError(PermanentError):
    """PostgreSQL rejects its settings. A rebuild of the replica would not help."""


@dataclass(slots=True)
class PostgresCluster:
    """The paths and settings of a cluster, as PostgreSQL itself reads them.

    :func:`find_cluster` creates the object, and all components of a replica share it.
    """

    name: str
    """The name that the user gave: ``15/main``, or the data directory."""
    version: int
    bin_dir: Path
    """The directory that contains ``postgres`` and its tools."""
    data: Path
    config: Path
    """The path of postgresql.conf."""
    hba: Path
    ident: Path
    user: str
    """The operating system user that the server runs as."""
    port: int
    sockets: tuple[Path, ...]
    """The directories of the server's Unix sockets. A relative one begins at the data directory."""
    log: Path | None
    """The distribution's log file. If it is None, hasys captures the end of the server's output."""
    listen_addresses: str = "localhost"
    """The user's ``listen_addresses``."""
    ssl: bool = False
    wal_level: str = "replica"
    """The user's ``wal_level``."""
    max_wal_senders: int = 10
    """The user's ``max_wal_senders``."""
    threads: DiskThreadPool = field(default_factory=DiskThreadPool, repr=False, compare=False)
    """The thread pool for calls that touch the cluster's files."""
    config_mtimes: tuple[int, ...] = ()
    """The modification times of the configuration files when the settings were read."""
    units: tuple[ServerUnit, ...] = ()
    """The systemd units that would start the server without hasys, except Debian's."""

    @property
    def is_debian_layout(self) -> bool:
        """Whether the configuration is kept outside the data directory."""
        return self.config.parent != self.data

    @property
    def socket_dir(self) -> Path:
        """The socket directory through which hasys connects."""
        return self.data / self.sockets[0]

    def program(self, name: str) -> str:
        return str(self.bin_dir / name)

    def command(self, name: str) -> list[str]:
        """Return the command for a program that the agent runs without switching to the server's user itself."""
        return command_as_owner(self.bin_dir / name)

    def refresh(self) -> None:
        """Read the settings again if their files have changed.

        Raise ``PermanentError`` or ``TemporaryError`` on failure.
        """
        if self.config_mtimes != (mtimes := _config_mtimes(self.config, self.data)):
            for name, value in _read_settings(self.bin_dir, self.config.parent, self.user).items():
                setattr(self, name, value)
            self.config_mtimes = mtimes


def find_cluster(
    name: str, *, etc: Path = Path("/etc/postgresql"), logs: Path = Path("/var/log/postgresql")
) -> PostgresCluster:
    """Locate the cluster ``name``. Raise ``PermanentError`` naming whatever is missing.

    The call may block briefly, so run it in a thread.
    """
    units: tuple[ServerUnit, ...] = ()
    if matched := _DEBIAN_NAME.fullmatch(name):
        version, config_dir = int(matched[1]), etc / name
        log = logs / f"postgresql-{version}-{matched[2]}.log" if is_directory(logs) else None
        create_command = f"pg_createcluster {version} {matched[2]}"
    elif name.startswith("/"):
        config_dir, log = Path(name), None
        config_preservation.copy_saved_config_back(config_dir)  # A rewind or a clone may have been interrupted.
        units = distribution_unit.find_units(config_dir)
        version, create_command = _version_of(config_dir, units), f"initdb -D {name}"
    else:
        raise PermanentError(
            msg(
                "postgresql.invalid_cluster_name",
                t"invalid cluster {name!r}; use VERSION/NAME as shown by pg_lsclusters, or the path of the data "
                t"directory",
            )
        )
    if version < MIN_VERSION:
        raise PermanentError(
            msg(
                "postgresql.version_too_old",
                "cluster {name} uses PostgreSQL {version}; the oldest supported version is {minimum}",
                name=name,
                version=version,
                minimum=MIN_VERSION,
            )
        )
    bin_dir = find_bin_dir(version, (unit.bin_dir for unit in units))
    config = config_dir / "postgresql.conf"
    if not is_regular_file(config):
        raise PermanentError(
            msg(
                "postgresql.config_missing",
                "{path} does not exist on this node; create the cluster with '{command}'",
                path=config,
                command=create_command,
            )
        )
    user = _server_user(config_dir, config)
    settings = _read_settings(bin_dir, config_dir, user)
    cluster = PostgresCluster(
        name=name, version=version, bin_dir=bin_dir, config=config, user=user, log=log, units=units, **settings
    )
    cluster.config_mtimes = _config_mtimes(config, cluster.data)
    return cluster


def _read_settings(bin_dir: Path, config_dir: Path, user: str) -> dict[str, Any]:
    """Return the :class:`PostgresCluster` fields that come from settings.

    Raise ``PermanentError`` or ``TemporaryError``.
    """
    values = _query_settings(bin_dir, config_dir, user, _QUERIED_SETTINGS)
    if problem := check_socket_directories(values["unix_socket_directories"], values["data_directory"]):
        raise PermanentError(problem)
    return {
        "data": Path(values["data_directory"]),
        "hba": Path(values["hba_file"]),
        "ident": Path(values["ident_file"]),
        "port": int(values["port"]),
        "sockets": tuple(map(Path, split_list(values["unix_socket_directories"]))),
        "listen_addresses": values["listen_addresses"],
        "ssl": values["ssl"] == "on",
        "wal_level": values["wal_level"],
        "max_wal_senders": int(values["max_wal_senders"]),
    }


def _config_mtimes(config: Path, data: Path) -> tuple[int, ...]:
    """Return the modification times of the user's configuration files."""
    files = [config, data / "postgresql.auto.conf", *sorted(config.parent.glob("conf.d/*.conf"))]
    return tuple(file.stat().st_mtime_ns for file in files if path_exists(file) and file.name != MANAGED_CONFIG_NAME)


def _server_user(*paths: Path) -> str:
    """Return the user that the server runs as. It is never root, which may own files that other tools wrote."""
    owners = [name_service.find_owner(path) for path in paths]
    return next((owner for owner in owners if owner != "root"), "postgres")


def find_directories(name: str, *, etc: Path = Path("/etc/postgresql")) -> tuple[Path, Path]:
    """Return the configuration directory and the data directory of a cluster, even if its settings have errors."""
    return etc / name, _configured_data_directory(etc / name)


def find_client(name: str, program: str) -> list[str]:
    """Return the command that runs one of a cluster's programs as the server's user, without reading its settings.

    Raise ``PermanentError`` or ``TemporaryError``.
    """
    config_dir = find_directories(name)[0]
    units = distribution_unit.find_units(config_dir) if name.startswith("/") else ()
    bin_dir = find_bin_dir(_version_of(config_dir, units), (unit.bin_dir for unit in units))
    return [*setpriv_prefix(_server_user(config_dir, config_dir / "postgresql.conf")), str(bin_dir / program)]


def _configured_data_directory(config_dir: Path) -> Path:
    text = read_or_empty(config_dir / "postgresql.conf", MAX_TEXT_BYTES).decode(errors="replace")
    return Path([config_dir, *_DATA_DIRECTORY_SETTING.findall(text)][-1])


def _version_of(config_dir: Path, units: Sequence[ServerUnit]) -> int:
    """Return the major version of the cluster whose postgresql.conf is in ``config_dir``."""
    data = _configured_data_directory(config_dir)
    for directory in (data, config_dir):
        with suppress(ValueError):
            return int(read_note(directory / "PG_VERSION").split(".")[0])
    # An interrupted clone leaves a separate data directory empty.
    if data != config_dir and units and (version := program_version(units[0].bin_dir)):
        return version
    raise PermanentError(
        msg(
            "postgresql.not_a_data_directory",
            "{path} is not a PostgreSQL data directory on this node; create it with 'initdb -D {path}'",
            path=shell_word(data),
        )
    )


def query_setting(cluster: PostgresCluster, name: str) -> str:
    """Return the configured value of one setting. See :func:`query_settings`."""
    return query_settings(cluster, [name])[name]


def query_settings(cluster: PostgresCluster, names: Iterable[str]) -> dict[str, str]:
    """Return the configured values of settings, which are queried in parallel.

    Raise ``PermanentError`` with PostgreSQL's error message, or ``TemporaryError`` on a timeout.
    """
    return _query_settings(cluster.bin_dir, cluster.config.parent, cluster.user, names)


def setpriv_prefix(name: str) -> list[str]:
    """Return the command prefix that runs a program as the user ``name``.

    The ``user`` argument of subprocess is not an option. It makes Python fork, which runs gRPC's fork handlers, and
    those may abort the process.
    """
    if os.geteuid() != 0:
        return []
    account = name_service.find_user(name)
    groups = name_service.list_groups(account)
    return ["setpriv", *name_service.setpriv_arguments(account.pw_uid, account.pw_gid, groups), "--"]


def _query_settings(bin_dir: Path, config_dir: Path, user: str, names: Iterable[str]) -> dict[str, str]:
    argv = [*setpriv_prefix(user), str(bin_dir / "postgres"), "-D", str(config_dir), "-C"]
    start = partial(
        commands.Process, timeout=SETTING_TIMEOUT_SECONDS, environment=commands.MINIMAL_ENVIRONMENT, cwd="/"
    )
    try:
        with ExitStack() as stack:
            queries = {name: stack.enter_context(start([*argv, name])) for name in names}
            results = {name: query.wait() for name, query in queries.items()}
    except commands.CommandTimeout:
        raise TemporaryError(
            msg(
                "postgresql.settings_timeout",
                "reading the configuration in {path} timed out after {seconds:g} s",
                path=config_dir,
                seconds=SETTING_TIMEOUT_SECONDS,
            )
        ) from None
    if failed := next((result for result in results.values() if result.status), None):
        # The last line says only that a file has errors. The one before it names the parameter.
        lines = [line for line in failed.stderr.strip().splitlines() if "HINT:" not in line]
        output = " ".join(_LOG_PREFIX.sub("", line) for line in lines[-2:]) or msg(
            "postgresql.no_error_output", "no error message"
        )
        raise SettingsError(
            msg(
                "postgresql.settings_unreadable",
                "cannot read the configuration in {path}: {output}",
                path=config_dir,
                output=output,
            )
        )
    return {name: result.exact_stdout.strip() for name, result in results.items()}
