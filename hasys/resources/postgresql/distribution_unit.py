"""Find the systemd units that start a PostgreSQL data directory, and keep them from starting it while hasys does.

This concerns the units of Red Hat's and PGDG's packages, and those that administrators write. Debian's units obey
``start.conf`` instead. The functions block, so the agent calls them in a thread.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.model.coded_messages import concat
from hasys.resources.driver import TemporaryError
from hasys.util.files import PUBLIC_MODE, replace_file

ADMIN_UNIT_DIR, RUNTIME_UNIT_DIR = Path("/etc/systemd/system"), Path("/run/systemd/system")
"""The second directory exists only on a machine that was booted with systemd."""
PACKAGE_UNIT_DIRS = (
    Path("/usr/local/lib/systemd/system"),
    Path("/usr/lib/systemd/system"),
    Path("/lib/systemd/system"),
)
DROP_IN_NAME = "zzz-hasys-postgresql.conf"
SYSTEMCTL_TIMEOUT_SECONDS = 60.0
_SERVER_PROGRAMS = ("postgres", "postmaster", "pg_ctl")
_MENTIONS_SERVER = re.compile(r"/(postgres|postmaster|pg_ctl)\b|PGDATA")
_EXEC_START = re.compile(r"\{ path=(\S+) ; argv\[\]=(.*?) ; ")
_VARIABLE = re.compile(r"\$\{?(\w+)\}?")
_DIRECTORY_OPTION = re.compile(r" (?:-D ?|--pgdata[= ])(/\S+)")
_PORT_OPTION = re.compile(r" -p ?(\d+)")
_SETTING_OPTION = re.compile(r" (-c ?\w+(?==)|--(?!pgdata|timeout|log=|mode|options)[\w-]+(?==)|-[BhikN]\b)")
_DROP_IN = """\
# Written by hasys, which removes this file when it no longer manages the database.
{marker}
[Unit]
Description=PostgreSQL (hasys starts it; use 'hasys start', 'hasys stop' and 'hasys postgresql restart')
ConditionPathExists=!{path}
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
    names = sorted(set(_candidate_names())) if RUNTIME_UNIT_DIR.is_dir() else []
    output = _systemctl("show", "--property=Id,ExecStart,Environment,EnvironmentFiles", "--", *names) if names else ""
    units = filter(None, map(parse_unit, output.split("\n\n")))
    return list({unit.name: unit for unit in units}.values())  # An alias is listed under the name of its unit.


def find_units(directory: Path) -> tuple[ServerUnit, ...]:
    """Return the units that start the server in ``directory``. Raise ``TemporaryError`` if systemd fails."""
    return tuple(unit for unit in list_server_units() if unit.directory.resolve() == directory.resolve())


def parse_unit(properties: str) -> ServerUnit | None:
    """Parse the output of ``systemctl show`` for one unit. Return None unless the unit starts a PostgreSQL server.

    A unit that only has ``PGDATA`` in its environment, such as a backup job, does not count.
    """
    pairs = [(name, value) for name, _, value in (line.partition("=") for line in properties.splitlines())]
    start = _EXEC_START.match(next((value for name, value in pairs if name == "ExecStart"), ""))
    if start is None or (program := Path(start[1])).name not in _SERVER_PROGRAMS:
        return None
    environment = read_environment(pairs)
    command = _VARIABLE.sub(lambda variable: environment.get(variable[1], ""), start[2])
    if program.name == "pg_ctl" and "start" not in command.split():
        return None
    directory = matched[1] if (matched := _DIRECTORY_OPTION.search(command)) else environment.get("PGDATA", "")
    port = matched[1] if (matched := _PORT_OPTION.search(command)) else environment.get("PGPORT", "")
    if not directory.startswith("/"):
        return None
    options = tuple(_SETTING_OPTION.findall(command))
    return ServerUnit(
        dict(pairs)["Id"], Path(directory), program.parent, int(port) if port.isdigit() else None, options
    )


def disable(directory: Path, units: Iterable[ServerUnit]) -> None:
    """Keep the units of the server in ``directory`` from starting, at boot or on request.

    Whether a unit is enabled does not change. Raise ``OSError`` or ``TemporaryError`` on failure.
    """
    paths = (ADMIN_UNIT_DIR / f"{unit.name}.d" / DROP_IN_NAME for unit in units)
    contents = {path: _DROP_IN.format(marker=_marker(directory), path=path) for path in paths}
    missing = {path: text for path, text in contents.items() if read_value(path).strip() != text.strip()}
    for path, text in missing.items():
        path.parent.mkdir(mode=0o755, exist_ok=True)
        replace_file(path, text.encode(), PUBLIC_MODE)
    if missing:
        _systemctl("daemon-reload")


def restore(directory: Path) -> None:
    """Undo :func:`disable`. Raise ``OSError`` or ``TemporaryError`` on failure."""
    paths = list_drop_ins(directory)
    for path in paths:
        path.unlink()
        with suppress(OSError):  # The administrator has drop-ins there too.
            path.parent.rmdir()
    if paths and RUNTIME_UNIT_DIR.is_dir():
        _systemctl("daemon-reload")


def list_drop_ins(directory: Path) -> list[Path]:
    """Return the files that :func:`disable` has written for the server in ``directory``."""
    paths = sorted(ADMIN_UNIT_DIR.glob(f"*.service.d/{DROP_IN_NAME}"))
    return [path for path in paths if _marker(directory) in read_value(path).splitlines()]


def _marker(directory: Path) -> str:
    return f"# Directory: {directory}"


def _candidate_names() -> Iterator[str]:
    """Yield the services whose files mention a server. Asking systemd about every service would take seconds."""
    for directory in (ADMIN_UNIT_DIR, RUNTIME_UNIT_DIR, *PACKAGE_UNIT_DIRS):
        for pattern in ("*.service", "*.wants/*@*.service", "*.service.d/*.conf"):
            for path in directory.glob(pattern):
                name = path.name if path.suffix == ".service" else path.parent.stem
                if not name.endswith(("@.service", "-.service")) and _MENTIONS_SERVER.search(_read_text(path)):
                    yield name


def read_environment(properties: Iterable[tuple[str, str]]) -> Mapping[str, str]:
    """Return the variables of a unit. As in systemd, those from files take precedence."""
    assignments: list[str] = []
    for name, value in sorted(properties, key=lambda pair: pair[0] == "EnvironmentFiles"):
        lines = [value] if name == "Environment" else []
        if name == "EnvironmentFiles" and value:
            lines = _read_text(Path(value.rpartition(" (")[0])).splitlines()
        for line in lines:
            with suppress(ValueError):  # A value that continues on the next line is no path or port.
                assignments += shlex.split(line, comments=name == "EnvironmentFiles")
    return {name: value for name, _, value in (assignment.partition("=") for assignment in assignments)}


def _read_text(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""


def _systemctl(*arguments: str) -> str:
    try:
        result = subprocess.run(
            ["systemctl", "--no-ask-password", *arguments],
            capture_output=True,
            text=True,
            errors="replace",
            env={**os.environ, "LC_ALL": "C"},
            timeout=SYSTEMCTL_TIMEOUT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as e:
        raise TemporaryError(concat("systemctl ", arguments[0], ": ", e)) from None
    if result.returncode and not result.stdout:  # One unit with an invalid name must not hide the others.
        raise TemporaryError(concat("systemctl ", arguments[0], ": ", result.stderr.strip()))
    return result.stdout
