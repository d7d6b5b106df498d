"""Run the external programs that create a file system or a database."""

from __future__ import annotations

import shutil
import subprocess

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


def run_command(*command: str) -> str:
    """Run a command and return its output. Raises :class:`Refused` with the end of its error output if it fails."""
    if not shutil.which(command[0]):
        raise Refused(
            msg("new_service.command_missing", "{command} is not installed on this machine", command=command[0])
        )
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", stdin=subprocess.DEVNULL)
    if result.returncode:
        raise Refused(
            msg(
                "new_service.command_failed",
                "{command} failed: {output}",
                command=command[0],
                output=" ".join((result.stderr or result.stdout).split())[-500:],
            )
        )
    return result.stdout
