"""Check whether a systemd unit can run in a group, and generate its drop-in. The module does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from hasys.resources.systemd_unit.systemctl import UnitStatus

DROP_IN_NAME = "zzz-hasys.conf"
"""Drop-ins apply in the order of their names, regardless of directory (systemd.unit(5)).

This name sorts after ``override.conf``, which ``systemctl edit`` writes.
"""

_LOAD_STATE_FIXES = {
    "masked": "systemctl unmask {unit}",
    "bad-setting": "systemd-analyze verify {unit} says what systemd refuses",
    "error": "systemctl status {unit} says why",
}
"""The suggested fix for each ``LoadState``."""
_POSTGRESQL_UNIT = re.compile(r"postgresql@(\d+(?:\.\d+)?)-(.+)\.service")


def find_obstacle(unit: str, status: UnitStatus, generator_link: Path | None) -> str:
    """Return why the unit cannot run in a group and how to fix that, or "" if it can.

    ``generator_link`` is the link through which a generator enables the unit, if there is one.
    """
    load_state = status["LoadState"]
    if load_state != "loaded":
        fix = _LOAD_STATE_FIXES.get(load_state, "install it there").format(unit=unit)
        return f"{unit} is {load_state or 'unknown'} on this node: {fix}"
    if is_enabled(status):
        return f"{unit} would start at boot on every node: {_disable_advice(unit, status, generator_link)}"
    if status["Type"] == "oneshot" and status["RemainAfterExit"] == "no":
        return (
            f"{unit} runs to its end, and nothing of it is left to keep up (Type=oneshot): make it a Command, "
            "or give it RemainAfterExit=yes"
        )
    return ""


def is_enabled(status: UnitStatus) -> bool:
    """Return whether systemd would start the unit at boot."""
    return status["UnitFileState"] in ("enabled", "enabled-runtime")


def _disable_advice(unit: str, status: UnitStatus, generator_link: Path | None) -> str:
    if generator_link is None:
        return f"systemctl disable {'--runtime ' if status['UnitFileState'] == 'enabled-runtime' else ''}{unit}"
    cluster = _POSTGRESQL_UNIT.fullmatch(status["Id"] or unit)
    if cluster:
        file = f"/etc/postgresql/{cluster[1]}/{cluster[2]}/start.conf"
        return f"write 'manual' into {file} instead of 'auto', then systemctl daemon-reload"
    return (
        f"a generator of systemd enables it ({generator_link}), which 'systemctl disable' does not change: "
        "switch it off in "
        "what that generator reads, then systemctl daemon-reload"
    )


def find_risks(status: UnitStatus, triggers: Iterable[UnitStatus]) -> list[str]:
    """Return what could go wrong at a failover although the unit is healthy now, each with its fix."""
    risks = []
    if status["Restart"] not in ("", "no"):
        overriding = [path for path in status.get_list("DropInPaths") if Path(path).name > DROP_IN_NAME]
        location = f" in {overriding[-1]}" if overriding else ""
        risks.append(f"systemd restarts it behind hasys (Restart={status['Restart']}{location}): take that line out")
    if status["SubState"] == "exited" and not status["ControlGroup"]:
        parts = [name for name in status.get_list("ConsistsOf") if name.endswith(".service")]
        instead = f": use {' or '.join(parts)} instead" if parts else ""
        risks.append(f"it has no process of its own, so it would never fail and never be fenced{instead}")
    risks += [
        f"{trigger['Id']} starts it on every node, also where the group is not: systemctl disable {trigger['Id']}; "
        f"if the service needs it, write Requires={trigger['Id']} into its unit"
        for trigger in triggers
        if is_enabled(trigger)
    ]
    return risks


def render_drop_in(group: str, start_link: str, before: str, timeouts: Sequence[tuple[str, float]]) -> str:
    """Return the text of the drop-in.

    The unit starts only if the target of ``start_link`` exists. It stops only after the unit ``before`` has stopped.
    ``timeouts`` pairs systemd settings with their values in seconds.
    """
    before_line = f"Before={before}\n" if before else ""
    timeout_lines = "".join(f"{name}={seconds:g}s\n" for name, seconds in timeouts)
    return f"""\
# Made by hasys: the group {group} decides when this service runs, and on which node.
[Unit]
{before_line}AssertPathExists=%t/systemd/system/{start_link}
[Service]
Restart=no
{timeout_lines}"""
