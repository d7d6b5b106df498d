"""Try a command of the application's own client as the request of a proof."""

import os
from contextlib import suppress

from hasys.comparison.collector import Collector, GroupRequest
from hasys.comparison.config_text import find_paths
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Invocation, Requirements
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
_WITHOUT_SERVERS = (
    "unshare", "--net", *SHELL, 'ip link set lo up && ip address replace "$HASYS_ADDRESS" dev lo && exec "$@"', "sh",
)  # fmt: skip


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
                    t"--client fails on this server ({cause}); it must exit with status 0 each time, and gets the "
                    t"server's address in $HASYS_ADDRESS, which is now {address}")
            )  # fmt: skip

    request()
    # A client that uses a Unix socket shows only in the measurement.
    if not (reaches := meter.find_reached(request) or [front] * _needs_server(command, address)):
        raise Refused(
            msg(
                "proof.client_proves_nothing",
                "--client was not seen to need the application; make it connect to $HASYS_ADDRESS and "
                "test the answer, for example with '| grep TEXT'",
            )
        )
    reaches.sort(key=front.__eq__)  # The last unit is the one whose removal ends the proof.
    return ProofRequest("", 0, "", tuple(reaches), is_static=False, command=command)


def _needs_server(command: str, address: str) -> bool:
    """Return whether the command fails where the address exists, but nothing listens. Some clients never fail."""
    return (
        "HASYS_ADDRESS" in command  # A server at a fixed address would pass the proof on every node.
        and not _run("true", address, *_WITHOUT_SERVERS)
        and bool(_run(command, address, *_WITHOUT_SERVERS))
    )


def find_client_files(command: str, machine: Machine) -> tuple[list[str], list[str]]:
    """Return the programs and files of a command that the comparison keeps equal, and the other files that it names."""
    text = command[:MAX_COMMAND_CHARS]
    request = GroupRequest(Requirements(helpers=(Invocation((*SHELL, text)),)))
    discovered = Collector(machine, ()).collect({"": request}, b"")[""].discovered if text else {}
    keys = (key.partition(":") for key, is_required in discovered.items() if is_required)
    compared = [path for kind, _, path in keys if kind in ("program", "file")]
    named = (path for path in find_paths(text) if machine.locate(path).is_file)
    return compared, [path for path in named if path not in compared and not path.startswith("/etc/")]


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
        status = msg("check.exit_status", t"exit status {result.status}")
        return concat(status, ": ", line) if (line := best_error_line(result.stdout)) else status
    return msg("check.timeout", "no response within {seconds:g} s", seconds=REQUEST_TIMEOUT_SECONDS)
