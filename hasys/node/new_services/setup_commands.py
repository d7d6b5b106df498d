"""Run the external programs that create a file system or a database."""

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands


def run_command(*command: str, stdin: str = "") -> str:
    """Run a command and return its output. Raises :class:`Refused` with the end of its error output if it fails."""
    result = commands.run(command, timeout=commands.UNTIL_STALLED, check=False, stdin=stdin.encode(), cwd="/")
    if result.status:
        output = " ".join((result.stderr or result.stdout).split())[-500:]
        raise Refused(
            msg("new_service.command_failed", "{command} failed: {output}", command=command[0], output=output)
        )
    return result.stdout
