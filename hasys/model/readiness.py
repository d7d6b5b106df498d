"""What a command that asks for a service may answer beside yes and no: not yet. Pure.

A service that starts, recovers from its own log after a crash, or has as many clients as it takes is not broken: to
restart it would only make it begin anew. LSB's exit statuses of ``status`` have no word for that; what programs do have
is gathered here.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

NOT_READY_STATUS = 75
"""The exit status by which any command can say it: EX_TEMPFAIL of sysexits.h, "try again later"."""
_PG_REJECTING_STATUS = 1
"""The exit status of pg_isready for a server that answers and takes no connections yet."""
_COMMAND_SEPARATOR = re.compile(r"&&|\|\||[;|\n]")
_PG_ISREADY = re.compile(r"(^|[\s/])pg_isready(\s|$)")
_NOT_READY_OUTPUT = re.compile(
    r"\b(starting( up)?|recovering|activating)\W*$"  # supervisorctl, systemctl is-active, docker, and many a script
    r"|the database system is (in recovery mode|shutting down|not (yet )?accepting connections)|rejecting connections"
    r"|LOADING Redis|ORA-01033"
    r"|failed to connect to (the hypervisor|the docker API|(system scope )?bus\b)"
    r"|Cannot connect to (the Docker daemon|Podman)"
    r"|too many clients already|remaining connection slots are reserved|too many connections",  # PostgreSQL, MySQL
    re.MULTILINE | re.IGNORECASE,
)
"""How the programs that are asked most say it: PostgreSQL's errors 57P03 and 53300 are among them. Who cannot reach
libvirt, Docker or systemd, while that is started anew, knows nothing of what runs."""


def is_not_ready(command: Sequence[str], exit_status: int | None, output: str) -> bool:
    """Will the service serve again by itself? ``exit_status``: exit status; None: the command did not end in time."""
    if not exit_status or exit_status < 0:
        return False
    if exit_status == NOT_READY_STATUS or _NOT_READY_OUTPUT.search(output):
        return True
    last_command = _COMMAND_SEPARATOR.split(" ".join(command).strip())[
        -1
    ]  # of a shell's line: the one whose status it returns
    return exit_status == _PG_REJECTING_STATUS and _PG_ISREADY.search(last_command) is not None
