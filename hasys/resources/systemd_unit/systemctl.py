"""Query and control systemd units through ``systemctl``, with a timeout on every call."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hasys.linux import cgroup
from hasys.model.coded_messages import concat, msg
from hasys.resources.driver import TemporaryError
from hasys.resources.system_commands import CommandHung, CommandRunner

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

ACTIVE_STATES = ("active", "reloading", "refreshing")
TRANSITION_STATES = ("activating", "deactivating")
"""The ``ActiveState`` values of a unit that is starting or stopping.

The values in neither list are inactive, failed and maintenance (its files are being cleaned). See
``unit_active_state_table`` in systemd's unit-def.c.
"""

PROPERTIES = (
    "Id", "LoadState", "ActiveState", "SubState", "Result", "ExecMainStatus", "ConditionResult", "Job", "Type",
    "RemainAfterExit", "Restart", "Slice", "ControlGroup", "UnitFileState", "TriggeredBy", "ConsistsOf", "BoundBy",
    "RequiredBy", "DropInPaths",
)  # fmt: skip

_CONTROLLERS = frozenset((
    "cpu", "cpuacct", "cpuset", "io", "blkio", "memory", "devices", "pids", "bpf-firewall", "bpf-devices",
    "bpf-foreign", "bpf-socket-bind", "bpf-restrict-network-interfaces",
))  # fmt: skip


def node_unit_name(instance: str, parent_cgroup: str = "") -> str:
    """Return the name of the unit that hands this node's groups over when it stops.

    That is the unit of ``hasys node run`` if it runs as a service, and otherwise the unit that ``hasys install``
    creates. ``parent_cgroup`` is the content of /proc/PID/cgroup for the process that started this one.
    """
    unit = cgroup.parse_membership(parent_cgroup, cgroup.mount_point()).rpartition("/")[2]
    return unit if unit.endswith(".service") else f"hasys-{instance}.service"


@dataclass(frozen=True, slots=True)
class UnitStatus:
    """The properties of a unit as systemd reports them, indexed by property name."""

    properties: Mapping[str, str]

    def __getitem__(self, name: str) -> str:
        return self.properties.get(name, "")

    def get_list(self, name: str) -> list[str]:
        """Return a property that lists units or files."""
        return self[name].split()

    @property
    def is_restarting(self) -> bool:
        """Whether the unit has exited and systemd is about to start it again."""
        return "auto-restart" in self["SubState"]

    @property
    def is_active(self) -> bool:
        return self["ActiveState"] in ACTIVE_STATES

    @property
    def has_job(self) -> bool:
        """Whether systemd has a pending job for the unit."""
        return self["Job"] not in ("", "0")

    @property
    def is_exiting(self) -> bool:
        """Whether the unit has exited by itself and systemd is cleaning up (other processes, ``ExecStopPost=``)."""
        return self["ActiveState"] == "deactivating" and not self.has_job

    @property
    def is_active_or_pending(self) -> bool:
        """Whether the unit is active, is starting or stopping, or has a pending job."""
        return self["ActiveState"] in (*ACTIVE_STATES, *TRANSITION_STATES) or self.has_job

    def cgroup_path(self, unit: str) -> str:
        """Return the cgroup that the unit has, or will have once started, relative to the cgroup file system."""
        return (
            self["ControlGroup"].lstrip("/") or f"{_slice_path(self['Slice'])}{_escape_cgroup_name(self['Id'] or unit)}"
        )


def _slice_path(name: str) -> str:
    """Return the cgroup path of a slice. ``a-b.slice`` is nested in ``a.slice``; see systemd.slice(5)."""
    if name == "-.slice":
        return ""
    parts = (name or "system.slice").removesuffix(".slice").split("-")
    return "".join(f"{'-'.join(parts[: n + 1])}.slice/" for n in range(len(parts)))


def _escape_cgroup_name(unit: str) -> str:
    """Return the name of a unit's cgroup.

    A name that could be mistaken for a kernel file gets a leading underscore (``cg_needs_escape`` in systemd's
    cgroup-util.c).
    """
    first = unit.partition(".")[0]
    return f"_{unit}" if unit[:1] in ("_", ".") or first == "cgroup" or first in _CONTROLLERS else unit


@dataclass(frozen=True, slots=True)
class Systemctl:
    """The ``systemctl`` and ``journalctl`` operations that a SystemdUnit needs."""

    program: str = "systemctl"
    runtime_dir: Path = Path("/run/systemd/system")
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
        code, text = await self._run(timeout, "show", f"--property={','.join(PROPERTIES)}", "--", *units)
        parsed = [dict(line.split("=", 1) for line in part.splitlines() if "=" in line) for part in text.split("\n\n")]
        if code or len(parsed) != len(units):
            raise TemporaryError(f"systemctl show {' '.join(units)}: {text.strip()[-200:]}")
        return [UnitStatus(properties) for properties in parsed]

    async def call(self, *args: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> tuple[int, str]:
        """Run ``systemctl`` and return its exit status and last line of output, ignoring "See ..." hints.

        Raise ``TemporaryError`` on a timeout.
        """
        code, text = await self._run(timeout, *args)
        lines = [line for raw in text.splitlines() if (line := raw.strip()) and not line.startswith("See ")]
        return code, lines[-1][:200] if lines else ""

    async def journal_tail(self, unit: str) -> str:
        """Return the last lines that the unit wrote to the journal, or "" if there are none."""
        command = (
            self.journalctl,
            "--no-pager",
            "--quiet",
            "--output=cat",
            f"--lines={JOURNAL_LINES}",
            f"--unit={unit}",
        )
        with contextlib.suppress(OSError, CommandHung):
            code, text = await self._runner.run(command, QUERY_TIMEOUT_SECONDS, key=self.journalctl)
            return text if code == 0 else ""
        return ""

    async def _run(self, timeout: float, *args: str) -> tuple[int, str]:
        command = (self.program, "--no-pager", "--no-ask-password", *args)
        try:
            code, output = await self._runner.run(command, timeout, key=args[0])
        except OSError as e:
            raise TemporaryError(f"{self.program}: {e.strerror}") from None
        except CommandHung as e:
            raise TemporaryError(concat("systemctl ", args[0], ": ", e)) from None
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
