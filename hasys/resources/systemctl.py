"""What systemd says of a unit, and how it is asked: every question and every order has an end."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hasys.resources.port import TemporaryError
from hasys.resources.programs import CommandHung, CommandRunner

QUERY_TIMEOUT_SECONDS = 3.0
"""Seconds for an answer. systemd gives it within milliseconds unless it hangs; it is away for a moment when it is
executed anew (``systemctl daemon-reexec``)."""
RELOAD_TIMEOUT_SECONDS = 60.0
"""Seconds for a reload, which reads every unit of the machine and runs its generators."""

JOURNAL_LINES = 20
"""Kept of what a unit printed, when it failed."""

ACTIVE_STATES = ("active", "reloading", "refreshing")
TRANSITION_STATES = ("activating", "deactivating")
"""``ActiveState`` of a service that serves, and of one on its way. The others are inactive, failed and maintenance
(its files are being cleaned): unit_active_state_table in systemd's unit-def.c."""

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
    """The unit that hands this node's groups over when it stops: that of ``hasys node run``, if it is one, else the one
    that ``hasys install`` makes. ``parent_cgroup``: /proc/PID/cgroup of who started this process."""
    unit = parent_cgroup.strip().rpartition("/")[2]
    return unit if unit.endswith(".service") else f"hasys-{instance}.service"


@dataclass(frozen=True, slots=True)
class UnitStatus:
    """A unit as systemd sees it; the names are those of its properties."""

    properties: Mapping[str, str]

    def __getitem__(self, name: str) -> str:
        return self.properties.get(name, "")

    def get_list(self, name: str) -> list[str]:
        """A property that lists units or files."""
        return self[name].split()

    @property
    def is_restarting(self) -> bool:
        """It has ended, and systemd is about to start it again."""
        return "auto-restart" in self["SubState"]

    @property
    def is_active(self) -> bool:
        return self["ActiveState"] in ACTIVE_STATES

    @property
    def has_job(self) -> bool:
        """systemd has an order for it (a job) that is not carried out yet."""
        return self["Job"] not in ("", "0")

    @property
    def is_exiting(self) -> bool:
        """It has ended by itself, and systemd is busy with what is left: other processes, ``ExecStopPost=``."""
        return self["ActiveState"] == "deactivating" and not self.has_job

    @property
    def is_active_or_pending(self) -> bool:
        """It serves or is on its way."""
        return self["ActiveState"] in (*ACTIVE_STATES, *TRANSITION_STATES) or self.has_job

    def cgroup_path(self, unit: str) -> str:
        """Where its processes are, or will be once it is started: relative to the cgroup file system."""
        return (
            self["ControlGroup"].lstrip("/") or f"{_slice_path(self['Slice'])}{_escape_cgroup_name(self['Id'] or unit)}"
        )


def _slice_path(name: str) -> str:
    """``a-b.slice`` is a part of ``a.slice``: systemd.slice(5)."""
    if name == "-.slice":
        return ""
    parts = (name or "system.slice").removesuffix(".slice").split("-")
    return "".join(f"{'-'.join(parts[: n + 1])}.slice/" for n in range(len(parts)))


def _escape_cgroup_name(unit: str) -> str:
    """The name of a unit's cgroup: one that could be taken for a file of the kernel gets ``_`` in front
    (cg_needs_escape in systemd's cgroup-util.c)."""
    first = unit.partition(".")[0]
    return f"_{unit}" if unit[:1] in ("_", ".") or first == "cgroup" or first in _CONTROLLERS else unit


@dataclass(frozen=True, slots=True)
class Systemctl:
    """systemd, as far as SystemdUnit needs it, by the programs systemctl and journalctl."""

    program: str = "systemctl"
    runtime_dir: Path = Path("/run/systemd/system")
    """Where drop-ins that last until the next boot are kept."""
    node_unit: str = ""
    """The unit that hands this node's groups over when it stops."""
    agent_sentinel: Path = Path(f"/proc/{os.getpid()}/exe")
    """A file that is there as long as this process lives, as systemd sees it."""
    journalctl: str = "journalctl"
    _runner: CommandRunner = field(default_factory=CommandRunner)

    def availability_error(self) -> str:
        """Why there is no systemd here; "" when there is."""
        return (
            "" if self.runtime_dir.is_dir() else "systemd is not process 1 on this node: a SystemdUnit cannot run here"
        )

    async def show(self, *units: str) -> Sequence[UnitStatus]:
        """Each of the units. Raises ``TemporaryError``."""
        code, text = await self._run(QUERY_TIMEOUT_SECONDS, "show", f"--property={','.join(PROPERTIES)}", "--", *units)
        parsed = [dict(line.split("=", 1) for line in part.splitlines() if "=" in line) for part in text.split("\n\n")]
        if code or len(parsed) != len(units):
            raise TemporaryError(f"systemctl show {' '.join(units)}: {text.strip()[-200:]}")
        return [UnitStatus(properties) for properties in parsed]

    async def call(self, *args: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> tuple[int, str]:
        """Exit status, and the last line that was said but for hints where to look. Raises ``TemporaryError`` when no answer
        comes in time."""
        code, text = await self._run(timeout, *args)
        lines = [line for raw in text.splitlines() if (line := raw.strip()) and not line.startswith("See ")]
        return code, lines[-1][:200] if lines else ""

    async def journal_tail(self, unit: str) -> str:
        """The end of what the unit printed, as the journal has it; "" when there is none."""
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
            raise TemporaryError(f"systemctl {args[0]}: {e}") from None
        if code is None:
            raise TemporaryError(f"systemd does not answer: systemctl {args[0]} took more than {timeout:g} s")
        return code, output
