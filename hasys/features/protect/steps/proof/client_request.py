"""Try a command of the application's own client as the request of a proof."""

from __future__ import annotations

import os
import re
import shutil
from contextlib import suppress

from hasys.comparison.config_text import find_paths
from hasys.features.protect.steps.proof.activity import ActivityMeter
from hasys.features.protect.steps.proof.request_choice import REQUEST_TIMEOUT_SECONDS, ProofRequest
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.failure_reason_extraction import best_error_line
from hasys.util import commands

SHELL = ("sh", "-c")
MAX_COMMAND_CHARS = 4096
_MAX_OUTPUT_BYTES = 64 * 1024
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_COMMAND_WORD = re.compile(r"(?:^|[;|&(])[ \t]*+(?:timeout \d{1,9}s? )?([A-Za-z][\w.+-]{0,255}+)", re.MULTILINE)


def examine_client(command: str, address: str, meter: ActivityMeter, front: str) -> ProofRequest:
    """Return the request. Raises :class:`Refused` if the command cannot judge a proof.

    ``front`` is the unit that clients connect to. It counts as reached if background work hides every unit's part.
    """
    if len(command) > MAX_COMMAND_CHARS or not command.replace("\n", "").replace("\t", "").isprintable():
        raise Refused(
            msg(
                "proof.client_invalid",
                "--client must be a shell command of at most {limit} printable characters; put a longer one in a "
                "script",
                limit=MAX_COMMAND_CHARS,
            )
        )

    def request() -> None:
        if cause := _run(command, address):
            raise Refused(
                msg(
                    "proof.client_fails",
                    "--client fails on this server ({cause}); it must exit with status 0 each time, and gets the "
                    "server's address in $HASYS_ADDRESS, which is now {address}",
                    cause=cause, address=address,
                )
            )  # fmt: skip

    request()
    # Some clients exit with status 0 even without a server. One that uses a Unix socket shows in the measurement.
    needs_network = bool(_run(command, address, "unshare", "--net"))
    if not (reaches := meter.find_reached(request) or [front] * needs_network):
        raise Refused(
            msg(
                "proof.client_proves_nothing",
                "--client also succeeds when it cannot reach the application; make it connect to $HASYS_ADDRESS and "
                "test the answer, for example with '| grep TEXT'",
            )
        )
    reaches.sort(key=front.__eq__)  # The last unit is the one whose removal ends the proof.
    return ProofRequest("", 0, "", tuple(reaches), is_static=False, command=command)


def list_client_files(command: str) -> list[str]:
    """Return the programs and files that a command names, which every node needs in order to run it."""
    text = command[:MAX_COMMAND_CHARS]
    programs = (shutil.which(word, path=_PATH) or "" for word in _COMMAND_WORD.findall(text))
    return [path for path in dict.fromkeys((*programs, *find_paths(text))) if os.path.isfile(path)]


def _run(command: str, address: str, *wrapper: str) -> str:
    """Return why the command fails, or "". As in a monitor, it gets none of the caller's variables."""
    environment = {"PATH": _PATH, "HOME": os.path.expanduser("~root"), "USER": "root", "HASYS_ADDRESS": address}
    with suppress(commands.CommandTimeout):
        result = commands.run(
            [*wrapper, *SHELL, command], timeout=REQUEST_TIMEOUT_SECONDS, check=False, cwd="/",
            environment=environment, merge_stderr=True, max_output_bytes=_MAX_OUTPUT_BYTES,
        )  # fmt: skip
        if not result.status:
            return ""
        status = msg("check.exit_status", "exit status {status}", status=result.status)
        return concat(status, ": ", line) if (line := best_error_line(result.stdout)) else status
    return msg("check.timeout", "no response within {seconds:g} s", seconds=REQUEST_TIMEOUT_SECONDS)
