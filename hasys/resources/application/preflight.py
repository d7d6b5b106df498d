"""Check in advance whether this node could start a program."""

import os
from collections.abc import Collection
from pathlib import Path

import anyio

from hasys.resources import spec_defaults
from hasys.resources.application.process import DEFAULT_PATH, LOOKUP_TIMEOUT_SECONDS, CommandSpec, validate_command
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.kind_registration import PreflightContext
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb


async def explain_cannot_start(source: pb.Run | pb.Script, context: PreflightContext) -> str:
    """Return why the command is certain not to start, or ""."""
    directory, user = spec_defaults.text(source, "working_directory"), spec_defaults.text(source, "user")
    command = CommandSpec(tuple(source.command), user, directory, dict(source.env))
    try:
        await validate_command(command)
    except TemporaryError:
        return ""
    except PermanentError as e:
        with anyio.move_on_after(LOOKUP_TIMEOUT_SECONDS):
            conclusive = context.independent or ("/" not in command.argv[0] and command.directory == "/")
            if conclusive and not await run_abandonable(_may_be_on_group_disk, command, context.mount_points):
                return str(e)
    return ""


def _may_be_on_group_disk(command: CommandSpec, mount_points: Collection[str]) -> bool:
    """Return whether the command may be on a group's disk, following symbolic links. This call may block."""
    directories = (
        [command.directory] if "/" in command.argv[0] else command.environment.get("PATH", DEFAULT_PATH).split(":")
    )
    candidates = [command.directory, *(os.path.join(directory, command.argv[0]) for directory in directories)]
    return any(Path(os.path.realpath(path)).is_relative_to(point) for path in candidates for point in mount_points)
