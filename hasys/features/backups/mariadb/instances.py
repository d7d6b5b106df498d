"""Find the MariaDB databases in a group's directories, and read the settings that decide about a replay."""

import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.features.backups.mariadb.log_file import LogName
from hasys.model.coded_messages import msg
from hasys.util import commands

ENVIRONMENT = {"LC_ALL": "C.UTF-8", "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/libexec"}
QUERY_TIMEOUT_SECONDS = 120.0
SEARCH_DEPTH = 4
"""The number of levels below a replicated directory in which a database is found."""
LOGS_OFF = msg("mariadb_replay.logs_off", "its binary log is off")
LOGS_OUTSIDE = msg("mariadb_replay.logs_outside", "its binary logs are outside the replicated directories")
_DEFAULT_DATA = "/var/lib/mysql"
_OFF = ("0", "off", "false")


@dataclass(frozen=True, slots=True)
class Instance:
    """A data directory with the settings of its server."""

    data: Path
    option_file: Path | None = None
    """None for the standard option files."""
    options: Mapping[str, str] | None = None
    """None if no option file names this data directory."""

    def option(self, name: str, default: str = "") -> str:
        return (self.options or {}).get(name, default)

    @property
    def log_directory(self) -> Path:
        return (self.data / os.path.dirname(self.option("log-bin"))).resolve()

    @property
    def syncs_log(self) -> bool:
        return self.option("sync-binlog") == "1"

    @property
    def syncs_commits(self) -> bool:
        return self.option("innodb-flush-log-at-trx-commit", "1") in ("1", "3")

    def find_obstacle(self, directories: Collection[str]) -> str:
        """Return why the settings rule out every replay, or ""."""
        if (self.data / "mysql.ibd").exists() or not shutil.which("mariadbd", path=ENVIRONMENT["PATH"]):
            return msg("mariadb_replay.other_server", "its server is not a MariaDB 10.5 or later on the node itself")
        if self.options is None:
            return msg(
                "mariadb_replay.no_option_file",
                "neither the standard option files nor a my.cnf in or beside that directory name it as datadir",
            )
        if "log-bin" not in self.options:
            return LOGS_OFF
        if not any(map(self.log_directory.is_relative_to, directories)):
            return LOGS_OUTSIDE
        for name in ("encrypt-binlog", "binlog-do-db", "binlog-ignore-db", "binlog-storage-engine"):
            if self.option(name, "off").lower() not in _OFF:
                return msg("mariadb_replay.unsupported_option", t"it uses the option {name}")
        return ""


def search(trees: Iterable[str]) -> tuple[list[Path], list[Path]]:
    """Return the data directories and the directories with binary logs. No symbolic link is followed."""
    data, logs = [], []
    for tree in trees:
        for directory, files in _walk(Path(tree), SEARCH_DEPTH):
            if "ibdata1" in files:
                data.append(directory)
            if any(name.endswith(".index") for name in files) and any(map(LogName.parse, files)):
                logs.append(directory)
    return sorted(data), logs


def _walk(directory: Path, depth: int) -> Iterator[tuple[Path, set[str]]]:
    files, children = set(), []
    with suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_file(follow_symlinks=False):
                files.add(entry.name)
            elif depth and entry.is_dir(follow_symlinks=False) and not entry.name.startswith("."):
                children.append(entry.name)
    yield directory, files
    for name in children:
        yield from _walk(directory / name, depth - 1)


def read_instance(data: Path) -> Instance:
    """Find the option files of the server that uses a data directory."""
    trusted = 0, (data / "ibdata1").stat().st_uid  # An option file can make the server run any code.
    files = filter(Path.is_file, (data.parent / "my.cnf", data / "my.cnf"))
    for file in (None, *(file for file in files if file.stat().st_uid in trusted)):
        argv = ["my_print_defaults", *defaults_argument(file), "--mysqld"]
        options = parse_options(commands.output_or_empty(argv, timeout=QUERY_TIMEOUT_SECONDS, environment=ENVIRONMENT))
        if options and Path(options.get("datadir", _DEFAULT_DATA)).resolve() == data:
            return Instance(data, file, options)
    return Instance(data)


def defaults_argument(option_file: Path | None) -> list[str]:
    return [f"--defaults-file={option_file}"] if option_file else []


def parse_options(text: str) -> dict[str, str]:
    """Parse the output of ``my_print_defaults``, in which a later line overrides an earlier one."""
    options: dict[str, str] = {}
    for line in text.splitlines():
        name, _, value = line.removeprefix("--").partition("=")
        name = name.replace("_", "-").removeprefix("loose-")
        if name.startswith(("skip-", "disable-")):
            options.pop(name.partition("-")[2], None)
        else:
            options[name] = value
    return options
