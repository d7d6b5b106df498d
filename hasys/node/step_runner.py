"""Carry out a step (:mod:`hasys.api.schema.node_steps`) in a process of its own."""

import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.api.schema.node_steps.base import (
    PROGRESS_FILE_VARIABLE,
    Handlers,
    parse_command,
)
from hasys.api.schema.node_steps.replies import (
    REPLY_FILE_VARIABLE,
    Answer,
    write_reply,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.util.files import replace_file


def serve_step(command: Sequence[str], get_handlers: Callable[[], Handlers], echo: Callable[[str], None]) -> None:
    """Answer in the file that the agent has named, or else through ``echo``. Raises ``HasysError``."""
    if not (file := os.environ.pop(REPLY_FILE_VARIABLE, "")):  # The step's own programs must not inherit it.
        echo(run_step(command, get_handlers(), as_answer=False))
        return
    try:
        _write_answer(file, run_step(command, get_handlers(), as_answer=True))
    except HasysError as error:
        _write_answer(file, Answer.of_error(error).encode())
        raise


def _write_answer(file: str, answer: str) -> None:
    with suppress(OSError):  # On a full disk, the exit status must still be that of the step.
        replace_file(Path(file), answer.encode(), durable=False)


def run_step(command: Sequence[str], handlers: Handlers, *, as_answer: bool) -> str:
    """Return the reply of the step whose command this is, as :func:`write_reply` does. Raises ``HasysError``."""
    call, name = parse_command(command), " ".join(command[2:4])
    if call is None or call.step not in handlers:
        raise Refused(
            msg(
                "volume_step.version_mismatch",
                "{step}: this node runs a different version of hasys; install the same version on all nodes",
                step=name,
            )
        )
    try:
        return write_reply(call.step, handlers[call.step](*call.arguments.values()), as_answer=as_answer)
    except Refused:  # The failure of a program is also an OSError, but has its own message.
        raise
    except OSError as error:
        raise Refused(f"{error.filename or name}: {error.strerror or error}") from None


def note_progress() -> None:
    """Tell the agent that the work for which this step waits has advanced."""
    if file := os.environ.get(PROGRESS_FILE_VARIABLE):
        _write_answer(file, str(time.monotonic()))


def require_root() -> None:
    if os.geteuid() != 0:
        raise Refused(msg("volume_step.root_required", "this command requires root; run it as root or with sudo"))
