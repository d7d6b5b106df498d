"""Recognize when a status command reports that a service is not ready yet, as opposed to broken.

A service that is starting, is recovering from its log after a crash, or has reached its client limit is not broken, and
a restart would only make it start over. The LSB exit statuses of ``status`` cannot express this, so this module
collects the signals that programs use instead. It performs no I/O.
"""

import re
from collections.abc import Sequence

NOT_READY_STATUS = 75
"""The exit status with which any command can report "not ready". It is EX_TEMPFAIL from sysexits.h."""
_PG_REJECTING_STATUS = 1
"""The exit status of pg_isready for a server that responds but does not accept connections yet."""
_COMMAND_SEPARATOR = re.compile(r"&&|\|\||[;|\n]")
_PG_ISREADY = re.compile(r"(^|[\s/])pg_isready(\s|$)")
_NOT_READY_OUTPUT = re.compile(
    r"\b(starting( up)?|recovering|activating)\W*$"  # supervisorctl, systemctl is-active, docker, many scripts
    r"|the database system is (in recovery mode|shutting down|not (yet )?accepting connections)|rejecting connections"
    r"|LOADING Redis|ORA-01033"
    r"|failed to connect to (the hypervisor|the docker API|(system scope )?bus\b)"
    r"|Cannot connect to (the Docker daemon|Podman)"
    r"|too many clients already|remaining connection slots are reserved|too many connections",  # PostgreSQL, MySQL
    re.MULTILINE | re.IGNORECASE,
)
"""The output with which common programs report "not ready", including PostgreSQL's errors 57P03 and 53300.

A client that cannot reach libvirt, Docker or systemd while that daemon restarts knows nothing about the service.
"""


def is_temporarily_not_ready(command: Sequence[str], exit_status: int | None, output: str) -> bool:
    """Return whether the result of a command shows that the service will become ready by itself.

    ``exit_status`` is None if the command timed out.
    """
    if not exit_status or exit_status < 0:
        return False
    if exit_status == NOT_READY_STATUS or _NOT_READY_OUTPUT.search(output):
        return True
    last_command = _COMMAND_SEPARATOR.split(" ".join(command).strip())[-1]  # a shell returns this command's status
    return exit_status == _PG_REJECTING_STATUS and _PG_ISREADY.search(last_command) is not None
