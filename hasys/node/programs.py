"""Run the system programs that inspect and control a service."""

from hasys.model.unit_status import UnitStatus, parse_units
from hasys.util import commands, systemd

QUERY_TIMEOUT_SECONDS = 60.0
CHANGE_TIMEOUT_SECONDS = 3600.0
"""The timeout for starting or stopping a service. A database may have to write or recover much data."""


def query(*argv: str) -> str:
    """Return the output of a program, whatever its exit status, or "" if the program is not installed."""
    try:
        return commands.run(argv, timeout=QUERY_TIMEOUT_SECONDS, check=False, cwd="/").exact_stdout
    except FileNotFoundError:
        return ""


def systemctl(*arguments: str) -> None:
    """Run ``systemctl``. Raises :class:`Refused` with its error message if it fails."""
    systemd.control(*arguments, timeout=CHANGE_TIMEOUT_SECONDS)


def show_unit(unit: str) -> UnitStatus:
    """Return all properties of a unit. They are empty if its name is invalid, or if the machine has no systemd."""
    return parse_units(query(*systemd.command_line("show", "--", unit)))[0]
