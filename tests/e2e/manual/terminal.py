"""Run a command on a lab machine with a terminal, because many commands ask questions only on a terminal."""

import os
import re
import select
import shlex
import subprocess
import termios
import time

from hasys.lab.machine import Machine
from tests.e2e.install.bare_machine import ROOT_SHELL, CommandResult

TIMEOUT_SECONDS = 240
TIMED_OUT = 124
"""The exit status of a command that did not finish in time, as with timeout(1)."""

_ENVIRONMENT = "TERM=dumb NO_COLOR=1 PAGER=cat DEBIAN_FRONTEND=noninteractive"
_PROMPT = re.compile(rb"[:?\]>] \Z")
_CONTROL_SEQUENCE = re.compile(r"\x1b7.*?\x1b8|\x1b\[[0-9;?]*[A-Za-z]|\r")
_OVERWRITTEN_TEXT = re.compile(r"[^\n]*\r(?=[^\r\n])")


def run_on_terminal(machine: Machine, command: str, answers: str, timeout: float | None = None) -> CommandResult:
    """Run ``command`` in a root shell. Each prompt receives the next line of ``answers``, or else Enter."""
    controller, terminal = os.openpty()
    try:
        termios.tcsetwinsize(terminal, (50, 160))
        redirections = f"<&{terminal} >&{terminal} 2>&{terminal} {terminal}>&-"
        script = f"{_ENVIRONMENT} setsid --ctty --wait bash -c {shlex.quote(command)} {redirections}"
        process = machine.spawn(*ROOT_SHELL, script, pass_fds=(terminal,))
        output = _converse(process, controller, answers.splitlines(), timeout or TIMEOUT_SECONDS)
    finally:
        os.close(controller)
        os.close(terminal)
    text = _CONTROL_SEQUENCE.sub("", _OVERWRITTEN_TEXT.sub("", output.decode(errors="replace")))
    return CommandResult(TIMED_OUT if process.returncode is None else process.returncode, text.strip("\n"))


def _converse(process: subprocess.Popen[bytes], controller: int, answers: list[str], timeout: float) -> bytes:
    output, deadline = b"", time.monotonic() + timeout
    while time.monotonic() < deadline:
        exited = process.poll() is not None
        if select.select([controller], [], [], 0.05)[0]:
            output += os.read(controller, 65536)
        elif exited:
            break
        elif _PROMPT.search(output[-2:]):
            os.write(controller, f"{answers.pop(0) if answers else ''}\n".encode())
            output += b"\n"  # Marks the prompt as answered, even if the answer is not echoed.
    return output
