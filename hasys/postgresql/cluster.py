"""Where a database cluster is on this node: Debian's layout (``15/main``) or a plain data directory."""

from __future__ import annotations

import os
import pwd
import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from hasys.postgresql import localfiles
from hasys.postgresql.threads import DiskThreadPool
from hasys.resources.port import PermanentError, TemporaryError

MIN_VERSION = 13
"""The first version whose standbys take another source without a restart."""
SETTING_TIMEOUT_SECONDS = 10.0
"""Seconds in which a program of PostgreSQL reads its settings, unless the disk hangs."""
BIN_DIR_PATTERNS = (
    "/usr/lib/postgresql/{}/bin",
    "/usr/pgsql-{}/bin",
    "/usr/lib/postgresql{}/bin",
    "/usr/local/pgsql/bin",
    "/usr/bin",
)
"""Where distributions put the programs of one version."""
_DEBIAN_NAME = re.compile(r"(\d+)/([\w.-]+)")
MANAGED_CONFIG_NAME = "zz-hasys.conf"
"""The file among them that hasys writes."""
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


@dataclass(slots=True)
class PostgresCluster:
    """Paths and settings, as PostgreSQL itself reads them; made by :func:`find_cluster`, and shared by all that need them."""

    name: str
    """As the user calls it: ``15/main``, or the data directory."""
    version: int
    bin_dir: Path
    """Where ``postgres`` and its tools are."""
    data: Path
    config: Path
    """postgresql.conf."""
    hba: Path
    ident: Path
    user: str
    """Who the server runs as."""
    port: int
    sockets: tuple[Path, ...]
    """The directories of its sockets."""
    log: Path | None
    """Where the distribution has its log; None: hasys keeps the end of what it prints."""
    listen: str = "localhost"
    """The user's listen_addresses."""
    ssl: bool = False
    level: str = "replica"
    """The user's wal_level."""
    senders: int = 10
    """The user's max_wal_senders."""
    threads: DiskThreadPool = field(default_factory=DiskThreadPool, repr=False, compare=False)
    """For what touches its files."""
    config_mtimes: tuple[int, ...] = ()
    """Of which times the files were in which this stands."""

    @property
    def is_debian_layout(self) -> bool:
        """Are the settings apart from the data?"""
        return self.config.parent != self.data

    @property
    def socket_dir(self) -> Path:
        """Where hasys asks it."""
        return self.sockets[0]

    def program(self, name: str) -> str:
        return str(self.bin_dir / name)

    def refresh(self) -> None:
        """Read the settings again if their files have changed. Raises ``PermanentError``, ``TemporaryError``."""
        if self.config_mtimes != (mtimes := _config_mtimes(self.config, self.data)):
            for name, value in _read_settings(self.bin_dir, self.config.parent, self.user).items():
                setattr(self, name, value)
            self.config_mtimes = mtimes


def find_cluster(
    name: str, *, etc: Path = Path("/etc/postgresql"), logs: Path = Path("/var/log/postgresql")
) -> PostgresCluster:
    """Look it up; may block for a moment: call it in a thread. Raises ``PermanentError``, which says what is missing."""
    if matched := _DEBIAN_NAME.fullmatch(name):
        version, config_dir = int(matched[1]), etc / name
        log = logs / f"postgresql-{version}-{matched[2]}.log" if logs.is_dir() else None
        create_command = f"pg_createcluster {version} {matched[2]}"
    elif name.startswith("/"):
        config_dir, log = Path(name), None
        localfiles.copy_back(config_dir)  # a rewind or a clone may have been interrupted
        version, create_command = _version_of(config_dir), f"initdb -D {name}"
    else:
        raise PermanentError(f"cluster {name!r}: write VERSION/NAME as pg_lsclusters shows it, or the data directory")
    if version < MIN_VERSION:
        raise PermanentError(f"cluster {name} is of PostgreSQL {version}: {MIN_VERSION} is the oldest that can follow")
    bin_dir = _find_bin_dir(version)
    config = config_dir / "postgresql.conf"
    if not config.is_file():
        raise PermanentError(f"{config} does not exist on this node: {create_command}")
    user = _server_user(config_dir, config)
    settings = _read_settings(bin_dir, config_dir, user)
    cluster = PostgresCluster(
        name=name, version=version, bin_dir=bin_dir, config=config, user=user, log=log, **settings
    )
    cluster.config_mtimes = _config_mtimes(config, cluster.data)
    return cluster


def _read_settings(bin_dir: Path, config_dir: Path, user: str) -> dict[str, Any]:
    """Fields of a cluster. Raises ``PermanentError``, ``TemporaryError``."""
    queries = {setting: _spawn_query(bin_dir, config_dir, user, setting) for setting in _QUERIED_SETTINGS}
    values = {setting: read_setting(config_dir, query) for setting, query in queries.items()}
    return {
        "data": Path(values["data_directory"]),
        "hba": Path(values["hba_file"]),
        "ident": Path(values["ident_file"]),
        "port": int(values["port"]),
        "sockets": tuple(Path(name.strip()) for name in values["unix_socket_directories"].split(",")),
        "listen": values["listen_addresses"],
        "ssl": values["ssl"] == "on",
        "level": values["wal_level"],
        "senders": int(values["max_wal_senders"]),
    }


def _config_mtimes(config: Path, data: Path) -> tuple[int, ...]:
    """When the files were written last in which the user's settings are."""
    files = [config, data / "postgresql.auto.conf", *sorted(config.parent.glob("conf.d/*.conf"))]
    return tuple(file.stat().st_mtime_ns for file in files if file.exists() and file.name != MANAGED_CONFIG_NAME)


def _server_user(*paths: Path) -> str:
    """Who the server runs as: never root, to whom a file belongs that was edited or brought by other tools."""
    owners = [pwd.getpwuid(path.stat().st_uid).pw_name for path in paths]
    return next((owner for owner in owners if owner != "root"), "postgres")


def _version_of(data: Path) -> int:
    try:
        return int((data / "PG_VERSION").read_text().split(".")[0])
    except (OSError, ValueError):
        raise PermanentError(f"{data} is no data directory of PostgreSQL on this node: initdb -D {data}") from None


def _find_bin_dir(version: int) -> Path:
    """Raises ``PermanentError``."""
    for pattern in BIN_DIR_PATTERNS:
        directory = Path(pattern.format(version))
        if (directory / "postgres").exists() and (directory / "pg_rewind").exists():
            return directory
    raise PermanentError(f"PostgreSQL {version} is not installed on this node: apt install postgresql-{version}")


def start_setting_query(cluster: PostgresCluster, name: str) -> subprocess.Popen[str]:
    """What would this setting be now? :func:`read_setting` has the answer; several may be asked at a time."""
    return _spawn_query(cluster.bin_dir, cluster.config.parent, cluster.user, name)


def setpriv_prefix(name: str) -> list[str]:
    """Words before those of a program that this user is to run. Not by user= of subprocess: Python then forks, and a
    fork runs the handlers of gRPC, which may abort it."""
    if os.geteuid() != 0:
        return []
    account = pwd.getpwnam(name)
    return ["setpriv", f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--init-groups", "--"]


def _spawn_query(bin_dir: Path, config_dir: Path, user: str, name: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [*setpriv_prefix(user), bin_dir / "postgres", "-D", config_dir, "-C", name],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd="/",
        env={"LC_ALL": "C", "PATH": "/usr/bin:/bin"},
    )


def read_setting(config_dir: Path, query: subprocess.Popen[str]) -> str:
    """Raises ``PermanentError`` with PostgreSQL's own words, ``TemporaryError`` when there are none."""
    with query:
        try:
            stdout, stderr = query.communicate(timeout=SETTING_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            query.kill()
            raise TemporaryError(
                f"the settings in {config_dir} cannot be read within {SETTING_TIMEOUT_SECONDS:g} s"
            ) from None
    if query.returncode:
        lines = [line for line in stderr.splitlines() if line.strip()] or ["it does not say why"]
        raise PermanentError(f"the settings in {config_dir} cannot be read: {lines[-1]}")
    return stdout.strip()
