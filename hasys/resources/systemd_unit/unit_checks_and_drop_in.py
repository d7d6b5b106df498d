"""Check whether a systemd unit can run in a group, and generate its drop-in. The module does no I/O."""

import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.unit_status import UnitStatus
from hasys.util.systemd import NO_SESSION_VALUE, NO_SESSION_VARIABLE

DROP_IN_NAME = "zzz-hasys.conf"
"""Drop-ins apply in the order of their names, regardless of directory (systemd.unit(5)).

This name sorts after ``override.conf``, which ``systemctl edit`` writes.
"""

"""The suggested fix for each ``LoadState``."""
_POSTGRESQL_UNIT = re.compile(r"postgresql@(\d+(?:\.\d+)?)-(.+)\.service")


def find_obstacle(unit: str, status: UnitStatus, generator_link: Path | None) -> str:
    """Return why the unit cannot run in a group and how to fix that, or "" if it can.

    ``generator_link`` is the link through which a generator enables the unit, if there is one.
    """
    load_state = status["LoadState"]
    if load_state != "loaded":
        return msg(
            "systemd_unit.not_loaded",
            "{unit} is {load_state} on this node; {advice}",
            unit=unit,
            load_state=load_state or "unknown",
            advice=_load_state_advice(unit, load_state),
        )
    if is_enabled(status):
        return msg(
            "systemd_unit.enabled_at_boot",
            "{unit} would start at boot on every node; {advice}",
            unit=unit,
            advice=_disable_advice(unit, status, generator_link),
        )
    if status["Type"] == "oneshot" and status["RemainAfterExit"] == "no":
        return msg(
            "systemd_unit.oneshot",
            t"{unit} exits when it is done and leaves nothing to supervise (Type=oneshot); use a Command "
            t"resource, or set RemainAfterExit=yes",
        )
    return ""


def is_enabled(status: UnitStatus) -> bool:
    """Return whether systemd would start the unit at boot."""
    return status["UnitFileState"] in ("enabled", "enabled-runtime")


def _load_state_advice(unit: str, load_state: str) -> str:
    if load_state == "masked":
        return msg("systemd_unit.advice_unmask", t"run 'systemctl unmask {unit}'")
    if load_state == "bad-setting":
        return msg("systemd_unit.advice_verify", t"run 'systemd-analyze verify {unit}' to find the error")
    if load_state == "error":
        return msg("systemd_unit.advice_status", t"run 'systemctl status {unit}' for details")
    return msg("systemd_unit.advice_install", "install the unit")


def _disable_advice(unit: str, status: UnitStatus, generator_link: Path | None) -> str:
    if generator_link is None:
        flags = "--runtime " if status["UnitFileState"] == "enabled-runtime" else ""
        return msg("systemd_unit.advice_disable", "run '{command}'", command=f"systemctl disable {flags}{unit}")
    cluster = _POSTGRESQL_UNIT.fullmatch(status["Id"] or unit)
    if cluster:
        file = f"/etc/postgresql/{cluster[1]}/{cluster[2]}/start.conf"
        return msg(
            "systemd_unit.advice_start_conf",
            "replace 'auto' with 'manual' in {path}, then run 'systemctl daemon-reload'",
            path=file,
        )
    if (wrapper := generator_link.parent.stem).endswith(".service"):
        return msg("systemd_unit.advice_disable", "run '{command}'", command=f"systemctl disable {wrapper}")
    return msg(
        "systemd_unit.advice_generator",
        "a systemd generator enables it ({path}), so 'systemctl disable' has no effect; disable it in the "
        "generator's configuration, then run 'systemctl daemon-reload'",
        path=generator_link,
    )


def find_risks(status: UnitStatus, triggers: Iterable[UnitStatus]) -> list[str]:
    """Return what could go wrong at a failover although the unit is healthy now, each with its fix."""
    risks = []
    if status["Restart"] not in ("", "no"):
        overriding = [path for path in status.get_list("DropInPaths") if Path(path).name > DROP_IN_NAME]
        location = f", {overriding[-1]}" if overriding else ""
        risks.append(
            msg(
                "systemd_unit.restart_configured",
                "systemd restarts the unit independently of hasys ({setting}); remove that setting",
                setting=f"Restart={status['Restart']}{location}",
            )
        )
    if status["SubState"] == "exited" and not status["ControlGroup"]:
        parts = [name for name in status.get_list("ConsistsOf") if name.endswith(".service")]
        risk = msg(
            "systemd_unit.no_own_process", "the unit has no process of its own, so it can neither fail nor be fenced"
        )
        if parts:
            risk += "; " + msg(
                "systemd_unit.advice_use_parts", "use one of these instead: {names}", names=", ".join(parts)
            )
        risks.append(risk)
    risks += [
        msg(
            "systemd_unit.trigger_enabled",
            "{trigger} starts the unit on every node, even where the group is not running; run 'systemctl "
            "disable {trigger}', and if the service needs it, add Requires={trigger} to the unit",
            trigger=trigger["Id"],
        )
        for trigger in triggers
        if is_enabled(trigger)
    ]
    return risks


def render_drop_in(group: str, start_link: str, before: str, timeouts: Sequence[tuple[str, float]]) -> str:
    """Return the text of the systemd drop-in that lets the group decide when the unit runs.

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
Environment={NO_SESSION_VARIABLE}={NO_SESSION_VALUE}
{timeout_lines}"""
