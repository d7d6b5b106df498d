"""Run the system programs that inspect and control a service."""

from __future__ import annotations

import os
import shlex
import subprocess

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.resources.systemd_unit.systemctl import UnitStatus

QUERY_TIMEOUT_SECONDS = 60.0
CHANGE_TIMEOUT_SECONDS = 3600.0
"""The timeout for starting or stopping a service. A database may have to write or recover much data."""


def query(*argv: str) -> str:
    """Return the output of a program, whatever its exit status, or "" if the program is not installed."""
    try:
        return _run(argv, QUERY_TIMEOUT_SECONDS).stdout
    except FileNotFoundError:
        return ""


def systemctl(*arguments: str) -> None:
    """Run ``systemctl``. Raises :class:`Refused` with its error message if it fails."""
    argv = ("systemctl", "--no-ask-password", *arguments)
    result = _run(argv, CHANGE_TIMEOUT_SECONDS)
    if result.returncode:
        raise Refused(
            msg(
                "protect.command_failed",
                "'{command}' failed: {output}",
                command=shlex.join(("systemctl", *arguments)),
                output=" ".join(result.stderr.split())[-300:],
            )
        )


def show_unit(unit: str) -> UnitStatus:
    """Return all properties of a unit. A property that systemd prints several times has one line for each value."""
    properties: dict[str, str] = {}
    for line in query("systemctl", "show", "--", unit).splitlines():
        name, _, value = line.partition("=")
        properties[name] = f"{properties[name]}\n{value}" if name in properties else value
    return UnitStatus(properties)


def _run(argv: tuple[str, ...], timeout: float) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            argv, capture_output=True, text=True, errors="surrogateescape", check=False, cwd="/",
            stdin=subprocess.DEVNULL, timeout=timeout, env={**os.environ, "LC_ALL": "C"},
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise Refused(
            msg(
                "protect.command_timeout",
                "'{command}' did not finish within {seconds:g} s",
                command=shlex.join(argv[:3]),
                seconds=timeout,
            )
        ) from None
