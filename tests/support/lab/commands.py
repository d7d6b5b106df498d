"""Run hasys commands on lab machines without the startup time of Python. See :mod:`tests.support.fork_server`."""

import io
import os
import select
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from typing import IO

from hasys.lab.cluster import hasys_command
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError
from hasys.linux.syscalls import memfd_create
from tests.support.fork_server import MachineTarget, shared_fork_server


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit status and the output of a command."""

    status: int
    out: str
    err: str


def run_hasys(
    machine: Machine | None, argv: Sequence[str], feed: str | None = None, timeout: float = 30.0
) -> CommandResult:
    """Run ``hasys`` with these arguments on a machine, or on the host if ``machine`` is None.

    Raises :class:`TimeoutError`, or :class:`LabError` if the command was killed.
    """
    status_fd, child_fd = os.pipe()
    with (
        open(status_fd, "rb") as status_pipe,
        _memory_file(feed or "") as stdin,
        _memory_file() as out,
        _memory_file() as err,
    ):
        try:
            shared_fork_server().fork(
                argv, [stdin.fileno(), out.fileno(), err.fileno()], machine and _machine_context(machine), child_fd
            )
        finally:
            os.close(child_fd)
        if not select.select([status_pipe], [], [], timeout)[0]:
            raise TimeoutError(f"no end after {timeout:g} s")
        exit_status = status_pipe.read()
        if not exit_status:
            raise LabError(f"hasys {' '.join(argv)}: killed")
        return CommandResult(int(exit_status), _read_text(out), _read_text(err))


def start_at_boot(machine: Machine, argv: Sequence[str]) -> None:
    """Start ``hasys`` with these arguments as the boot process of a machine. Its output goes to the machine's log."""
    with open(os.devnull) as devnull, machine.log.open("ab") as log:
        shared_fork_server().fork(
            argv, [devnull.fileno(), log.fileno(), log.fileno()], _machine_context(machine, boots=True)
        )


@dataclass(frozen=True, slots=True)
class StreamingCommand:
    """A command that is still running, with the pipe that carries its output."""

    stdout: IO[bytes]


class WarmSpawner:
    """A substitute for a machine that can start only hasys commands, which it forks from the warm process."""

    def __init__(self, machine: Machine) -> None:
        self.kill_all = machine.kill_all
        self._machine = machine

    def spawn(self, *argv: str, output: int = subprocess.DEVNULL) -> StreamingCommand:
        """Start a hasys command whose output is read from a pipe."""
        assert output == subprocess.PIPE
        read_fd, child_fd = os.pipe()
        with open(os.devnull, "r+") as devnull, open(child_fd, "wb") as out:
            files = [devnull.fileno(), out.fileno(), devnull.fileno()]
            shared_fork_server().fork(argv[len(hasys_command()) :], files, _machine_context(self._machine))
        return StreamingCommand(open(read_fd, "rb"))


def _machine_context(machine: Machine, *, boots: bool = False) -> MachineTarget:
    return MachineTarget(machine.init, str(machine.cgroup), boots)


def _memory_file(text: str = "") -> io.FileIO:
    file = io.FileIO(memfd_create("typed"), "r+")
    file.write(text.encode())
    file.seek(0)
    return file


def _read_text(file: io.FileIO) -> str:
    file.seek(0)
    return file.readall().decode()
