"""The properties of a systemd unit, as ``systemctl show`` prints them."""

import re
from collections.abc import Mapping

from hasys.model.value_class import value_class

ACTIVE_STATES = ("active", "reloading", "refreshing")
TRANSITION_STATES = ("activating", "deactivating")
"""The ``ActiveState`` values of a unit that is starting or stopping.

The values in neither list are inactive, failed and maintenance (its files are being cleaned). See
``unit_active_state_table`` in systemd's unit-def.c.
"""

_TIME_UNITS = {"ms": 0.001, "s": 1, "min": 60, "h": 3600, "d": 86400, "w": 604800, "month": 2629800, "y": 31557600}
_CONTROLLERS = frozenset((
    "cpu", "cpuacct", "cpuset", "io", "blkio", "memory", "devices", "pids", "bpf-firewall", "bpf-devices",
    "bpf-foreign", "bpf-socket-bind", "bpf-restrict-network-interfaces",
))  # fmt: skip


@value_class
class UnitStatus:
    """The properties of a unit as systemd reports them, indexed by property name.

    A property that systemd prints several times, such as ``ExecStart``, has one line for each value.
    """

    properties: Mapping[str, str]

    def __getitem__(self, name: str) -> str:
        return self.properties.get(name, "")

    def get_list(self, name: str) -> list[str]:
        """Return a property that lists units or files."""
        return self[name].split()

    def get_seconds(self, name: str) -> float:
        """Return a duration such as ``1min 30s``, or 0 for ``infinity``."""
        parts = re.findall(r"([\d.]+)([a-z]+)", self[name])
        return sum(float(number) * _TIME_UNITS.get(unit, 0) for number, unit in parts)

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


def parse_units(output: str) -> list[UnitStatus]:
    """Return the status of each unit in the output of ``systemctl show``. Empty output is a unit without properties."""
    units = []
    for block in output.split("\n\n"):
        properties: dict[str, str] = {}
        for name, value in (line.split("=", 1) for line in block.split("\n") if "=" in line):
            properties[name] = f"{properties[name]}\n{value}" if name in properties else value
        units.append(UnitStatus(properties))
    return units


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
