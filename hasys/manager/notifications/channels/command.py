"""The channel that runs a program, for example one that inserts a row into the table of an SMS agent.

Only root decides what can run. A contact names a file in one directory, and cannot pass arguments. The message is in
the environment, so no shell parses it and other users do not see it in the process list.
"""

import os
import re
import stat
from functools import partial
from pathlib import Path

from hasys.manager.notifications.channels.common import TIMEOUT_SECONDS, SendError, format_response
from hasys.manager.notifications.channels.placeholders import fit_text, message_values
from hasys.manager.notifications.channels.recipients import check_recipients, send_to_each
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.portable import IS_WINDOWS, needs_linux
from hasys.util import commands

PROGRAM_DIRECTORY = Path("/etc/hasys-alerts")
TRUSTED_UID = 0
_PROGRAM_NAME = re.compile(r"\w[\w.-]{0,99}")
_ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin", "LC_ALL": "C.UTF-8"}
_MAX_VALUE_BYTES, _MAX_OUTPUT_BYTES = 32_000, 1 << 16


def list_programs() -> list[str]:
    """Return the files that a contact can name. Saving the contact explains what is wrong with an unusable one."""
    try:
        return sorted(path.name for path in PROGRAM_DIRECTORY.iterdir() if _PROGRAM_NAME.fullmatch(path.name))
    except OSError:
        return []


def check_command(command: pb.AlertCommand) -> None:
    """Raise ``Refused`` unless the command may run on this machine."""
    if IS_WINDOWS:
        raise needs_linux("command")
    check_recipients(command.recipients)
    if command.program not in list_programs():
        raise Refused(
            msg(
                "contact.program_missing",
                "program: {name!r} is not in {directory}; as root, install it there on each server that sends alerts",
                name=command.program[:100],
                directory=PROGRAM_DIRECTORY,
            )
        )
    # A link is refused, because another user may control a directory on the way to its target.
    for path, has_type in ((PROGRAM_DIRECTORY, stat.S_ISDIR), (PROGRAM_DIRECTORY / command.program, stat.S_ISREG)):
        info = path.lstat()
        is_protected = info.st_uid == TRUSTED_UID and not info.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
        if not (has_type(info.st_mode) and is_protected and os.access(path, os.X_OK)):
            raise Refused(
                msg(
                    "contact.program_unsafe",
                    t"program: {path} must belong to root, have the mode 755, and not be a symbolic link",
                )
            )


def send(contact: pb.Contact, message: Message) -> str:
    try:
        check_command(contact.command)  # A notifier must not rely on the manager's check.
    except Refused as error:
        raise SendError(str(error)) from None
    return send_to_each(contact.command.recipients, message, partial(_run_program, contact, message))


def _run_program(contact: pb.Contact, message: Message, recipient: str) -> str:
    secret = contact.command.secret.value
    environment = {**_ENVIRONMENT, "HASYS_RECIPIENT": recipient, "HASYS_SECRET": secret}
    for name, value in message_values(contact, message).items():
        environment[f"HASYS_{name.upper()}"] = fit_text(value.replace("\0", ""), "utf-8", _MAX_VALUE_BYTES)
    try:
        result = commands.run(
            [PROGRAM_DIRECTORY / contact.command.program],
            timeout=TIMEOUT_SECONDS,
            check=False,
            environment=environment,
            cwd="/",
            merge_stderr=True,
            max_output_bytes=_MAX_OUTPUT_BYTES,
            new_session=True,
        )
    except commands.ProgramMissing:  # The file itself has just been checked.
        raise SendError(
            msg(
                "delivery.interpreter_missing",
                "the interpreter in the first line of {path} does not exist; correct that line, and remove Windows "
                "line endings",
                path=PROGRAM_DIRECTORY / contact.command.program,
            )
        ) from None
    except commands.CommandError as error:
        raise SendError(str(error)) from None
    output = format_response(result.stdout.replace(secret, "***") if secret else result.stdout)
    status = msg("delivery.program_exited", t"the program exited with status {result.status}")
    summary = join_texts(": ", filter(None, (status, output)))
    if result.status:
        raise SendError(summary)
    return summary
