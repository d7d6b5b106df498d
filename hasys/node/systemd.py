"""Detect systemd on this machine, and control hasys's units through ``systemctl``."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, TimedOut

PROGRAM = "/lib/systemd/systemd"
RUNTIME_DIR = Path("/run/systemd/system")
"""This directory exists while systemd is the init system. See sd_booted(3)."""
UNIT_DIR = Path("/etc/systemd/system")
TIMEOUT_SECONDS = 90.0
"""The default time limit for a ``systemctl`` call, within which a started node must be serving."""


SHUTDOWN_TARGETS = ("reboot", "poweroff", "halt", "kexec")
"""The targets that a shutdown starts. Each forces the shutdown after ``JobTimeoutSec=``, 30 minutes by default."""
DEFAULT_HAND_OVER_SECONDS = 25 * 60.0
"""The longest hand-over that fits into systemd's default shutdown timeout, together with the steps after it."""
SHUTDOWN_MARGIN_SECONDS = 300.0
"""The time that is reserved for the rest of the shutdown after a longer hand-over."""


def is_running() -> bool:
    """Return whether systemd is the init system of this machine."""
    return RUNTIME_DIR.is_dir()


def knows_setting(name: str) -> bool:
    """Return whether systemd supports a setting of unit files, or True if that cannot be determined.

    systemd ignores an unknown setting, and only logs a warning.
    """
    try:
        command = [PROGRAM, "--dump-configuration-items"]
        result = subprocess.run(command, capture_output=True, text=True, check=True, timeout=TIMEOUT_SECONDS)
    except (OSError, subprocess.SubprocessError):
        return True
    return f"\n{name}=" in result.stdout


def enable_and_start(unit: str) -> None:
    """Enable and start a unit, and return once the unit and its parts have reported readiness.

    Raises ``Refused`` with systemd's error message, or ``TimedOut`` with advice on where to look.
    """
    _systemctl("daemon-reload")
    _systemctl("enable", "--now", unit)
    _systemctl("is-active", "--quiet", unit)


def start(unit: str) -> None:
    """Start a unit and those of its parts that are not running. Raises ``Refused`` or ``TimedOut``."""
    _systemctl("start", unit)


def stop_and_disable(unit: str, parts: Sequence[str], timeout: float) -> None:
    """Stop a unit gracefully within ``timeout`` seconds and disable it. Its ``parts`` are also stopped on return.

    Raises the same errors as :func:`enable_and_start`.
    """
    _systemctl("disable", "--now", unit, timeout=timeout)
    _systemctl("stop", *parts)


def stop(unit: str, parts: Sequence[str], timeout: float) -> None:
    """Stop a unit gracefully within ``timeout`` seconds, and then its ``parts``. The unit stays enabled."""
    _systemctl("stop", unit, timeout=timeout)
    _systemctl("stop", *parts)


def reload() -> None:
    """Make systemd reload its units after files were written or removed. Raises ``Refused``."""
    _systemctl("daemon-reload")


def is_active(unit: str) -> bool:
    """Return whether a unit is active. The result is False on a machine without systemd."""
    return is_running() and not subprocess.run(["systemctl", "is-active", "--quiet", unit], check=False).returncode


def is_shutting_down() -> bool:
    """Return whether systemd is shutting this machine down."""
    command = ["systemctl", "is-system-running"]
    return is_running() and subprocess.run(command, capture_output=True, check=False).stdout.strip() == b"stopping"


def restart(unit: str) -> None:
    """Restart a unit and return once it is ready. Raises ``Refused`` or ``TimedOut``."""
    _systemctl("restart", unit)


def extend_shutdown_timeout(seconds: float) -> None:
    """Let a shutdown of the machine wait ``seconds`` for the hand-over. The setting lasts until the next boot.

    It also affects a shutdown that has already begun, because a reload restarts the job's timer (``job_coldplug`` in
    systemd's job.c). Raises ``HasysError`` if systemd refuses.
    """
    if seconds <= DEFAULT_HAND_OVER_SECONDS or not is_running():
        return
    text = (
        f"# Made by hasys: its groups need longer to stop.\n"
        f"[Unit]\nJobTimeoutSec={seconds + SHUTDOWN_MARGIN_SECONDS:g}s\n"
    )
    try:
        for name in SHUTDOWN_TARGETS:
            drop_in_dir = RUNTIME_DIR / f"{name}.target.d"
            drop_in_dir.mkdir(exist_ok=True)
            (drop_in_dir / "zzz-hasys.conf").write_text(text)
    except OSError as e:
        raise Refused(f"{e.filename}: {e.strerror}") from None
    _systemctl("daemon-reload")


def _systemctl(*args: str, timeout: float = TIMEOUT_SECONDS) -> None:
    advice = msg("install.inspect_unit", "see: systemctl status {unit}; journalctl -b -u {unit}", unit=args[-1])
    try:
        result = subprocess.run(["systemctl", *args], capture_output=True, text=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        raise TimedOut(
            msg(
                "install.systemctl_timeout",
                "systemctl {command} is still running after {seconds:g} s; {advice}",
                command=" ".join(args),
                seconds=timeout,
                advice=advice,
            )
        ) from None
    except OSError as e:
        raise Refused(f"systemctl: {e.strerror}") from None
    if result.returncode:
        message = " ".join(result.stderr.split()) or msg(
            "install.systemctl_exit", "exit status {status}", status=result.returncode
        )
        raise Refused(
            msg(
                "install.systemctl_failed",
                "systemctl {command} failed: {output}; {advice}",
                command=" ".join(args),
                output=message,
                advice=advice,
            )
        )
