"""Run systemd units in a drill, using a private systemd as PID 1 of the sandbox.

That systemd knows the machine's units but starts none of them by itself. The machine's own systemd is not reachable
from the sandbox.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import anyio

from hasys.features.drills.sandbox.unit_failures import COMMAND_PROPERTIES, LogFiles, describe_failed_command
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.model.failure_reason_extraction import error_lines
from hasys.model.log_format import redact_log
from hasys.resources.driver import TemporaryError
from hasys.resources.systemd_unit.systemctl import JOURNAL_LINES, QUERY_TIMEOUT_SECONDS, Systemctl

BOOT_TIMEOUT_SECONDS = 60.0
"""The time that systemd may take to start on a busy machine."""
MIN_CALL_TIMEOUT_SECONDS = 30.0
"""The shortest timeout for a call to systemctl. It is long because a drill runs at the lowest priority."""
_SYSTEMD_PATHS = ("/usr/lib/systemd/systemd", "/lib/systemd/systemd")
_UNIT_DIRECTORY = Path("/run/systemd/system")
_JOURNAL_DIR = "/run/log/journal"
"""Nothing in the sandbox flushes the journal to /var/log."""
_TARGET = "hasys-drill.target"
_NO_DEFAULT_DEPENDENCIES = "[Unit]\nDefaultDependencies=no\n"
"""Without this, a socket-activated service would pull in the boot sequence of a whole machine."""
_UNIT_FILES = {
    _TARGET: f"{_NO_DEFAULT_DEPENDENCIES}Wants=systemd-journald.service systemd-journald-dev-log.socket\n",
    "service.d/00-hasys-drill.conf": f"{_NO_DEFAULT_DEPENDENCIES}[Service]\nEnvironment=HASYS_DRILL=1\n",
    "socket.d/00-hasys-drill.conf": _NO_DEFAULT_DEPENDENCIES,
}


def exec_systemd() -> NoReturn:
    """Replace this process, PID 1 of the sandbox, with systemd. Raises :class:`Refused` or ``OSError``."""
    program = next(filter(os.path.exists, _SYSTEMD_PATHS), None)
    if program is None:
        raise Refused(
            msg("drill_sandbox.systemd_missing", "a SystemdUnit requires systemd, which is not installed on this node")
        )
    for name, text in _UNIT_FILES.items():
        (_UNIT_DIRECTORY / name).parent.mkdir(parents=True, exist_ok=True)
        (_UNIT_DIRECTORY / name).write_text(text)
    null_fd = os.open("/dev/null", os.O_RDWR)
    for fd in range(3):  # Its output must not reach the agent.
        os.dup2(null_fd, fd)
    argv = (program, f"--unit={_TARGET}", "--log-target=null", "--show-status=no")
    os.execve(program, argv, {"container": "hasys", "PATH": os.environ["PATH"]})  # noqa: S606  # A fixed path.


class SandboxSystemctl(Systemctl):
    """Controls the systemd of a drill.

    Starting a unit also starts the services and sockets that it requires, but no other dependencies, because the
    network is already up and no disk will ever appear.
    """

    def __init__(self) -> None:
        super().__init__()
        self._log_files = LogFiles()

    async def wait_for_boot(self) -> None:
        """Wait until systemd has started. Raises ``TemporaryError`` on a timeout."""
        with anyio.move_on_after(BOOT_TIMEOUT_SECONDS):
            while True:
                try:
                    if (await self.call("is-system-running", "--wait", timeout=BOOT_TIMEOUT_SECONDS))[1] in (
                        "running",
                        "degraded",
                    ):
                        return
                except TemporaryError:
                    pass
                await anyio.sleep(0.05)
        raise TemporaryError(
            msg(
                "drill_sandbox.systemd_timeout",
                "systemd did not start in the sandbox within {seconds:g} s",
                seconds=BOOT_TIMEOUT_SECONDS,
            )
        )

    async def call(self, *words: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> tuple[int, str]:
        """Run systemctl, starting the required units one by one for ``start``. See :class:`Systemctl`."""
        if words[0] != "start":
            return await super().call(*words, timeout=timeout)
        order: dict[str, None] = {}
        for unit in words[words.index("--") + 1 :]:
            await self._add_with_requirements(unit, set(), order)
        for unit in order:
            code, output = await super().call("start", "--job-mode=ignore-dependencies", "--", unit, timeout=timeout)
            if code:
                output = await self._explain_failure(unit, output)
                return code, output if unit == words[-1] else msg(
                    "drill_sandbox.required_unit_failed", t"required unit {unit} failed to start: {output}"
                )
        return 0, ""

    async def _explain_failure(self, unit: str, output: str) -> str:
        """Return the failed command and its errors. systemctl only refers to the journal."""
        if not output:  # The driver takes this for an interrupted call.
            return output
        with suppress(TemporaryError):
            _, text = await self._run(QUERY_TIMEOUT_SECONDS, "show", f"--property={COMMAND_PROPERTIES}", "--", unit)
            output = describe_failed_command(text) or output
        return join_texts(": ", filter(None, (output, error_lines(redact_log(await self.journal_tail(unit))))))

    async def journal_tail(self, unit: str) -> str:
        """Return the last lines that the unit has logged in this drill, to its own files or to the journal."""
        program, text = re.split(r"@|\.\w+$", unit)[0], ""
        # journald cannot tell the unit of a process that has already exited. The directory excludes the machine's logs.
        matches = (f"_SYSTEMD_UNIT={unit}", "+", f"SYSLOG_IDENTIFIER={program}")
        options = ("--no-pager", "--quiet", "--output=cat", f"--lines={JOURNAL_LINES}", f"--directory={_JOURNAL_DIR}")
        with suppress(OSError):
            await self._runner.run((self.journalctl, "--sync"), MIN_CALL_TIMEOUT_SECONDS)
            code, text = await self._runner.run((self.journalctl, *options, *matches), MIN_CALL_TIMEOUT_SECONDS)
            text = text if code == 0 else ""
        return "\n".join(filter(None, (text, self._log_files.read_new(program))))

    async def read_run_output(self, invocation: str) -> str:
        """Return nothing, because a drill quotes :meth:`journal_tail`, which also has the unit's log files."""
        return ""

    async def _run(self, timeout: float, *words: str) -> tuple[int, str]:
        return await super()._run(max(timeout, MIN_CALL_TIMEOUT_SECONDS), *words)

    async def _add_with_requirements(self, unit: str, visited: set[str], order: dict[str, None]) -> None:
        """Append the unit to ``order`` after the services and sockets that it requires."""
        if unit in visited:
            return
        visited.add(unit)
        _, text = await self._run(QUERY_TIMEOUT_SECONDS, "show", "--property=Requires,BindsTo", "--value", "--", unit)
        for other in text.split():
            if other.endswith((".service", ".socket")):
                await self._add_with_requirements(other, visited, order)
        order[unit] = None
