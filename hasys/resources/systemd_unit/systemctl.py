"""The agent's asynchronous calls of ``systemctl``. They share commands and parsing with :mod:`hasys.util.systemd`."""

import contextlib
import os
from collections.abc import Sequence
from dataclasses import field
from pathlib import Path

from hasys.linux import cgroup
from hasys.model.coded_messages import concat, msg
from hasys.model.unit_status import UnitStatus, parse_units
from hasys.model.value_class import value_class
from hasys.resources.driver import TemporaryError
from hasys.util import systemd
from hasys.util.async_commands import CommandRunner
from hasys.util.commands import CommandHung

QUERY_TIMEOUT_SECONDS = 3.0
"""The default timeout for a call.

systemd answers within milliseconds unless it hangs, or is briefly unavailable during ``systemctl daemon-reexec``.
"""
START_QUERY_TIMEOUT_SECONDS = 20.0
"""The timeout for the calls that precede and follow the start of a unit.

A failure of these uses up a restart, and a machine is often busiest while it boots or takes groups over.
"""
RELOAD_TIMEOUT_SECONDS = 60.0
"""The timeout for a reload, which reads every unit of the machine and runs the generators."""

JOURNAL_LINES = 20
"""The number of journal lines that are kept when a unit fails."""

PROPERTIES = (
    "Id", "LoadState", "ActiveState", "SubState", "Result", "ExecMainStatus", "ConditionResult", "Job", "Type",
    "RemainAfterExit", "Restart", "Slice", "ControlGroup", "UnitFileState", "TriggeredBy", "ConsistsOf", "BoundBy",
    "RequiredBy", "DropInPaths", "RequisiteOf", "Requires", "Requisite", "BindsTo", "PartOf", "InvocationID",
    "NotifyAccess", "StatusText", "MainPID", "ControlPID", "TimeoutStartUSec", "TimeoutStopUSec", "User",
    "ExecStart",
)  # fmt: skip


def node_unit_name(instance: str, parent_cgroup: str = "") -> str:
    """Return the name of the unit that hands this node's groups over when it stops.

    That is the unit of ``hasys node run`` if it runs as a service, and otherwise the unit that ``hasys install``
    creates. ``parent_cgroup`` is the content of /proc/PID/cgroup for the process that started this one.
    """
    unit = cgroup.parse_membership(parent_cgroup, cgroup.mount_point()).rpartition("/")[2]
    return unit if unit.endswith(".service") else f"hasys-{instance}.service"


@value_class
class Systemctl:
    """The ``systemctl`` and ``journalctl`` operations that a SystemdUnit needs."""

    program: str = "systemctl"
    runtime_dir: Path = systemd.RUNTIME_DIR
    """The directory for drop-ins that last until the next boot."""
    node_unit: str = ""
    """The unit that hands this node's groups over when it stops."""
    agent_sentinel: Path = Path(f"/proc/{os.getpid()}/exe")
    """A path that exists, from systemd's point of view, for as long as this process lives."""
    journalctl: str = "journalctl"
    _runner: CommandRunner = field(default_factory=CommandRunner)

    def availability_error(self) -> str:
        """Return why systemd is not available on this node, or "" if it is."""
        return (
            ""
            if self.runtime_dir.is_dir()
            else msg("systemd_unit.no_systemd", "a SystemdUnit cannot run on this node because systemd is not PID 1")
        )

    async def show(self, *units: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> Sequence[UnitStatus]:
        """Return the status of each unit. Raise ``TemporaryError`` on failure."""
        code, text = await self._run(timeout, *systemd.show_arguments(units, PROPERTIES))
        parsed = parse_units(text)
        if code or len(parsed) != len(units):
            raise TemporaryError(f"systemctl show {' '.join(units)}: {text.strip()[-200:]}")
        return parsed

    async def call(self, *args: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> tuple[int, str]:
        """Run ``systemctl`` and return its exit status and last line of output, ignoring "See ..." hints.

        Raise ``TemporaryError`` on a timeout.
        """
        code, text = await self._run(timeout, *args)
        lines = [line for raw in text.splitlines() if (line := raw.strip()) and not line.startswith("See ")]
        return code, lines[-1][:200] if lines else ""

    async def journal_tail(self, unit: str) -> str:
        """Return the last lines that the unit wrote to the journal, or "" if there are none."""
        return await self._read_journal(f"--unit={unit}")

    async def read_run_output(self, invocation: str) -> str:
        """Return the last lines of one run of a unit, without those that systemd has logged about it."""
        return await self._read_journal(f"_SYSTEMD_INVOCATION_ID={invocation}")

    async def _read_journal(self, match: str) -> str:
        command = (self.journalctl, "--no-pager", "--quiet", "--output=cat", f"--lines={JOURNAL_LINES}", match)
        with contextlib.suppress(OSError):
            code, text = await self._runner.run(command, QUERY_TIMEOUT_SECONDS, key=self.journalctl)
            return text if code == 0 else ""
        return ""

    async def _run(self, timeout: float, *args: str) -> tuple[int, str]:
        command = systemd.command_line(*args, program=self.program)
        try:
            code, output = await self._runner.run(command, timeout, key=args[0])
        except CommandHung as e:
            raise TemporaryError(concat("systemctl ", args[0], ": ", e)) from None
        except OSError as e:
            raise TemporaryError(f"{self.program}: {e.strerror}") from None
        if code is None:
            raise TemporaryError(
                msg(
                    "systemd_unit.systemctl_timeout",
                    "systemd is not responding: systemctl {command} timed out after {seconds:g} s",
                    command=args[0],
                    seconds=timeout,
                )
            )
        return code, output
