"""Run the programs of another product with a time limit. The functions block."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.failure_reason_extraction import best_error_line

TIMEOUT_SECONDS = 60.0
POLL_SECONDS = 0.1


def wait_until(condition: Callable[[], bool], timeout: float) -> bool:
    """Return whether the condition became true within ``timeout`` seconds."""
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


def run(
    command: Sequence[str],
    *,
    check: bool = True,
    timeout: float = TIMEOUT_SECONDS,
    variables: Mapping[str, str] | None = None,
) -> tuple[int, str]:
    """Return the exit status and the standard output of a command.

    Raise ``Refused`` if the command cannot be started or does not end in time, or if it fails and ``check`` is set.
    """
    name = " ".join(command)[:120]
    # The agent's notification socket would make systemctl report to the wrong service.
    environment = {**{key: value for key, value in os.environ.items() if key != "NOTIFY_SOCKET"}, "LC_ALL": "C.UTF-8"}
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace",
            timeout=timeout, env={**environment, **(variables or {})}, check=False,
        )  # fmt: skip
    except OSError as error:
        raise Refused(
            msg("adoption.command_not_run", "cannot run '{command}': {cause}", command=name, cause=error.strerror)
        ) from None
    except subprocess.TimeoutExpired:
        raise Refused(
            msg("adoption.command_timeout", "'{command}' did not end in {seconds:g} s", command=name, seconds=timeout)
        ) from None
    if check and done.returncode:
        raise Refused(
            msg(
                "adoption.command_failed",
                "'{command}' exited with status {status}: {output}",
                command=name,
                status=done.returncode,
                output=best_error_line(done.stderr or done.stdout),
            )
        )
    return done.returncode, done.stdout
