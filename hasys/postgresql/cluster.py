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
from hasys.postgresql.threads import Threads
from hasys.resources.port import Permanent, Temporary

OLDEST = 13
"""The first version whose standbys take another source without a restart."""
ANSWER = 10.0
"""Seconds in which a program of PostgreSQL reads its settings, unless the disk hangs."""
LIBRARIES = (
    "/usr/lib/postgresql/{}/bin",
    "/usr/pgsql-{}/bin",
    "/usr/lib/postgresql{}/bin",
    "/usr/local/pgsql/bin",
    "/usr/bin",
)
"""Where distributions put the programs of one version."""
_DEBIAN = re.compile(r"(\d+)/([\w.-]+)")
OURS = "zz-hasys.conf"
"""The file among them that hasys writes."""
_ASKED = (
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
class Cluster:
    """Paths and settings, as PostgreSQL itself reads them; made by :func:`find`, and shared by all that need them."""

    name: str
    """As the user calls it: ``15/main``, or the data directory."""
    version: int
    programs: Path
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
    threads: Threads = field(default_factory=Threads, repr=False, compare=False)
    """For what touches its files."""
    read: tuple[int, ...] = ()
    """Of which times the files were in which this stands."""

    @property
    def debian(self) -> bool:
        """Are the settings apart from the data?"""
        return self.config.parent != self.data

    @property
    def socket(self) -> Path:
        """Where hasys asks it."""
        return self.sockets[0]

    def program(self, name: str) -> str:
        return str(self.programs / name)

    def renew(self) -> None:
        """Read the settings again if their files have changed. Raises ``Permanent``, ``Temporary``."""
        if self.read != (now := _times(self.config, self.data)):
            for name, value in _settings(self.programs, self.config.parent, self.user).items():
                setattr(self, name, value)
            self.read = now


def find(name: str, *, etc: Path = Path("/etc/postgresql"), logs: Path = Path("/var/log/postgresql")) -> Cluster:
    """Look it up; may block for a moment: call it in a thread. Raises ``Permanent``, which says what is missing."""
    if matched := _DEBIAN.fullmatch(name):
        version, folder = int(matched[1]), etc / name
        log = logs / f"postgresql-{version}-{matched[2]}.log" if logs.is_dir() else None
        made = f"pg_createcluster {version} {matched[2]}"
    elif name.startswith("/"):
        folder, log = Path(name), None
        localfiles.put_back(folder)  # a rewind or a clone may have been interrupted
        version, made = _version_of(folder), f"initdb -D {name}"
    else:
        raise Permanent(f"cluster {name!r}: write VERSION/NAME as pg_lsclusters shows it, or the data directory")
    if version < OLDEST:
        raise Permanent(f"cluster {name} is of PostgreSQL {version}: {OLDEST} is the oldest that can follow")
    programs = _programs(version)
    config = folder / "postgresql.conf"
    if not config.is_file():
        raise Permanent(f"{config} does not exist on this node: {made}")
    user = _owner(folder, config)
    settings = _settings(programs, folder, user)
    found = Cluster(name=name, version=version, programs=programs, config=config, user=user, log=log, **settings)
    found.read = _times(config, found.data)
    return found


def _settings(programs: Path, folder: Path, user: str) -> dict[str, Any]:
    """Fields of a cluster. Raises ``Permanent``, ``Temporary``."""
    asked = {word: _ask(programs, folder, user, word) for word in _ASKED}
    said = {word: read_setting(folder, asking) for word, asking in asked.items()}
    return {
        "data": Path(said["data_directory"]),
        "hba": Path(said["hba_file"]),
        "ident": Path(said["ident_file"]),
        "port": int(said["port"]),
        "sockets": tuple(Path(name.strip()) for name in said["unix_socket_directories"].split(",")),
        "listen": said["listen_addresses"],
        "ssl": said["ssl"] == "on",
        "level": said["wal_level"],
        "senders": int(said["max_wal_senders"]),
    }


def _times(config: Path, data: Path) -> tuple[int, ...]:
    """When the files were written last in which the user's settings are."""
    files = [config, data / "postgresql.auto.conf", *sorted(config.parent.glob("conf.d/*.conf"))]
    return tuple(file.stat().st_mtime_ns for file in files if file.exists() and file.name != OURS)


def _owner(*places: Path) -> str:
    """Who the server runs as: never root, to whom a file belongs that was edited or brought by other tools."""
    owners = [pwd.getpwuid(place.stat().st_uid).pw_name for place in places]
    return next((owner for owner in owners if owner != "root"), "postgres")


def _version_of(data: Path) -> int:
    try:
        return int((data / "PG_VERSION").read_text().split(".")[0])
    except (OSError, ValueError):
        raise Permanent(f"{data} is no data directory of PostgreSQL on this node: initdb -D {data}") from None


def _programs(version: int) -> Path:
    """Raises ``Permanent``."""
    for pattern in LIBRARIES:
        folder = Path(pattern.format(version))
        if (folder / "postgres").exists() and (folder / "pg_rewind").exists():
            return folder
    raise Permanent(f"PostgreSQL {version} is not installed on this node: apt install postgresql-{version}")


def ask_setting(cluster: Cluster, name: str) -> subprocess.Popen[str]:
    """What would this setting be now? :func:`read_setting` has the answer; several may be asked at a time."""
    return _ask(cluster.programs, cluster.config.parent, cluster.user, name)


def as_user(name: str) -> list[str]:
    """Words before those of a program that this user is to run. Not by user= of subprocess: Python then forks, and a
    fork runs the handlers of gRPC, which may abort it."""
    if os.geteuid() != 0:
        return []
    who = pwd.getpwnam(name)
    return ["setpriv", f"--reuid={who.pw_uid}", f"--regid={who.pw_gid}", "--init-groups", "--"]


def _ask(programs: Path, folder: Path, user: str, name: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [*as_user(user), programs / "postgres", "-D", folder, "-C", name],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd="/",
        env={"LC_ALL": "C", "PATH": "/usr/bin:/bin"},
    )


def read_setting(folder: Path, asked: subprocess.Popen[str]) -> str:
    """Raises ``Permanent`` with PostgreSQL's own words, ``Temporary`` when there are none."""
    with asked:
        try:
            answer, trouble = asked.communicate(timeout=ANSWER)
        except subprocess.TimeoutExpired:
            asked.kill()
            raise Temporary(f"the settings in {folder} cannot be read within {ANSWER:g} s") from None
    if asked.returncode:
        said = [line for line in trouble.splitlines() if line.strip()] or ["it does not say why"]
        raise Permanent(f"the settings in {folder} cannot be read: {said[-1]}")
    return answer.strip()
