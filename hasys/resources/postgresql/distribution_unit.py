"""Find the systemd units that start a PostgreSQL data directory, and keep them from starting it while hasys does.

This concerns the units of Red Hat's and PGDG's packages, and those that administrators write. Debian's units obey
``start.conf`` instead. The functions block, so the agent calls them in a thread.
"""

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.model.unit_status import UnitStatus, parse_units
from hasys.resources.driver import TemporaryError
from hasys.resources.read_budget import MAX_BYTES, MAX_LINE_BYTES
from hasys.util import systemd
from hasys.util.files import read_or_empty

PACKAGE_UNIT_DIRS = (
    Path("/usr/local/lib/systemd/system"),
    Path("/usr/lib/systemd/system"),
    Path("/lib/systemd/system"),
)
_PROPERTIES = ("Id", "ExecStart", "Environment", "EnvironmentFiles")
DROP_IN_NAME = "zzz-hasys-postgresql.conf"
_SERVER_PROGRAMS = ("postgres", "postmaster", "pg_ctl")
_MENTIONS_SERVER = re.compile(r"/(postgres|postmaster|pg_ctl)\b|PGDATA")
_EXEC_START = re.compile(r"\{ path=(\S+) ; argv\[\]=(.*?) ; ")
_VARIABLE = re.compile(r"\$\{?(\w+)\}?")
_DIRECTORY_OPTION = re.compile(r" (?:-D ?|--pgdata[= ])(/\S+)")
_PORT_OPTION = re.compile(r" -p ?(\d+)")
_SETTING_OPTION = re.compile(r" (-c ?\w+(?==)|--(?!pgdata|timeout|log=|mode|options)[\w-]+(?==)|-[BhikN]\b)")
_COMMENT = "# Written by hasys, which removes this file when it no longer manages the database.\n"
_DESCRIPTION = "PostgreSQL (hasys starts it; use 'hasys start', 'hasys stop' and 'hasys postgresql restart')"
_SETTINGS = """\
RefuseManualStart=yes

# When hasys stops the server that this unit has started, the unit must neither restart it nor touch the next server.
[Service]
Restart=no
ExecStop=
ExecStopPost=
PIDFile=
"""


@dataclass(frozen=True, slots=True)
class ServerUnit:
    """A systemd service that starts a PostgreSQL server."""

    name: str
    directory: Path
    """The data directory, or the directory with a postgresql.conf that names it."""
    bin_dir: Path
    port: int | None = None
    """The port, if the unit sets one."""
    options: tuple[str, ...] = ()
    """The command-line options with which the unit sets other parameters of the server, without their values."""


def list_server_units() -> list[ServerUnit]:
    """Return the units of this machine that start a PostgreSQL server. Raise ``TemporaryError`` if systemd fails."""
    names = sorted(set(_candidate_names())) if systemd.is_running() else []
    output = _systemctl(*systemd.show_arguments(names, _PROPERTIES)) if names else ""
    units = filter(None, map(parse_unit, parse_units(output)))
    return list({unit.name: unit for unit in units}.values())  # An alias is listed under the name of its unit.


def find_units(directory: Path) -> tuple[ServerUnit, ...]:
    """Return the units that start the server in ``directory``. Raise ``TemporaryError`` if systemd fails."""
    return tuple(unit for unit in list_server_units() if unit.directory.resolve() == directory.resolve())


def parse_unit(status: UnitStatus) -> ServerUnit | None:
    """Return the PostgreSQL server that a unit starts, or None.

    A unit that only has ``PGDATA`` in its environment, such as a backup job, does not count.
    """
    start = _EXEC_START.match(status["ExecStart"])
    if start is None or (program := Path(start[1])).name not in _SERVER_PROGRAMS:
        return None
    environment = read_environment(status)
    command = _VARIABLE.sub(lambda variable: environment.get(variable[1], ""), start[2])
    if program.name == "pg_ctl" and "start" not in command.split():
        return None
    directory = matched[1] if (matched := _DIRECTORY_OPTION.search(command)) else environment.get("PGDATA", "")
    port = matched[1] if (matched := _PORT_OPTION.search(command)) else environment.get("PGPORT", "")
    if not directory.startswith("/"):
        return None
    options = tuple(_SETTING_OPTION.findall(command))
    return ServerUnit(status["Id"], Path(directory), program.parent, int(port) if port.isdigit() else None, options)


def disable(directory: Path, units: Iterable[ServerUnit]) -> None:
    """Keep the units of the server in ``directory`` from starting, at boot or on request.

    Whether a unit is enabled does not change. Raise ``OSError`` or ``TemporaryError`` on failure.
    """
    paths = (systemd.UNIT_DIR / f"{unit.name}.d" / DROP_IN_NAME for unit in units)
    comment = f"{_COMMENT}{_marker(directory)}\n"
    changes = [systemd.block_start(path, comment, description=_DESCRIPTION, settings=_SETTINGS) for path in paths]
    if any(changes):
        _systemctl("daemon-reload")


def restore(directory: Path) -> None:
    """Undo :func:`disable`. Raise ``OSError`` or ``TemporaryError`` on failure."""
    paths = list_drop_ins(directory)
    for path in paths:
        systemd.remove_drop_in(path)
    if paths and systemd.is_running():
        _systemctl("daemon-reload")


def list_drop_ins(directory: Path) -> list[Path]:
    """Return the files that :func:`disable` has written for the server in ``directory``."""
    paths = sorted(systemd.UNIT_DIR.glob(f"*.service.d/{DROP_IN_NAME}"))
    return [path for path in paths if _marker(directory) in read_value(path).splitlines()]


def _marker(directory: Path) -> str:
    return f"# Directory: {directory}"


def _candidate_names() -> Iterator[str]:
    """Yield the services whose files mention a server. Asking systemd about every service would take seconds."""
    for directory in (systemd.UNIT_DIR, systemd.RUNTIME_DIR, *PACKAGE_UNIT_DIRS):
        for pattern in ("*.service", "*.wants/*@*.service", "*.service.d/*.conf"):
            for path in directory.glob(pattern):
                name = path.name if path.suffix == ".service" else path.parent.stem
                if not name.endswith(("@.service", "-.service")) and _MENTIONS_SERVER.search(_read_text(path)):
                    yield name


def read_environment(status: UnitStatus) -> Mapping[str, str]:
    """Return the variables of a unit. As in systemd, those from files take precedence."""
    assignments: list[str] = []
    files = [Path(value.rpartition(" (")[0]) for value in status["EnvironmentFiles"].splitlines()]
    for text, is_file in ((status["Environment"], False), *((_read_text(file), True) for file in files)):
        for line in text.splitlines():
            if is_file and len(line) > MAX_LINE_BYTES:  # shlex takes quadratic time for a long word.
                continue
            with suppress(ValueError):  # A value that continues on the next line is no path or port.
                assignments += shlex.split(line, comments=is_file)
    return {name: value for name, _, value in (assignment.partition("=") for assignment in assignments)}


def _read_text(path: Path) -> str:
    return read_or_empty(path, MAX_BYTES).decode(errors="replace")


def _systemctl(*arguments: str) -> str:
    try:
        result = systemd.control(*arguments, check=False)
        return result.exact_stdout or result.check().stdout  # One unit with an invalid name must not hide the others.
    except OSError as error:
        raise TemporaryError(str(error)) from None
