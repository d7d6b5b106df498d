"""systemd on this machine: is it there, and a unit of ours started by it."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path

from hasys.model.errors import Refused, TimedOut

RUNTIME_DIR = Path("/run/systemd/system")
"""There while systemd is the init of this machine: sd_booted(3)."""
TIMEOUT_SECONDS = 90.0
"""Seconds until a started node must serve."""


SHUTDOWN_TARGETS = ("reboot", "poweroff", "halt", "kexec")
"""Targets that a shutdown starts. Each forces the end after ``JobTimeoutSec=``, 30 minutes by default."""
DEFAULT_HAND_OVER_SECONDS = 25 * 60.0
"""Seconds that a shutdown has for the hand-over, with what comes after it."""
SHUTDOWN_MARGIN_SECONDS = 300.0
"""Seconds for what comes after a hand-over that takes longer."""


def is_running() -> bool:
    """Does systemd run this machine?"""
    return RUNTIME_DIR.is_dir()


def enable_and_start(unit: str) -> None:
    """Start it now and at each boot; returns when all of it says that it is ready. Raises ``Refused`` with systemd's
    words, ``TimedOut`` naming where to look."""
    _systemctl("daemon-reload")
    _systemctl("enable", "--now", unit)
    _systemctl("is-active", "--quiet", unit)


def stop_and_disable(unit: str, parts: Sequence[str], timeout: float) -> None:
    """Stop it in order, within ``timeout`` seconds, and start it at no boot any more; its parts have ended too when
    this returns. Raises as :func:`enable_and_start`."""
    _systemctl("disable", "--now", unit, timeout=timeout)
    _systemctl("stop", *parts)


def reload() -> None:
    """Units were written or removed. Raises ``Refused``."""
    _systemctl("daemon-reload")


def is_active(unit: str) -> bool:
    """Does it run? False too where systemd does not."""
    return is_running() and not subprocess.run(["systemctl", "is-active", "--quiet", unit], check=False).returncode


def restart(unit: str) -> None:
    """End it and start it again; it is ready when this returns. Raises ``Refused``, ``TimedOut``."""
    _systemctl("restart", unit)


def extend_shutdown_timeout(seconds: float) -> None:
    """Let a shutdown of the machine wait so long, until the next boot; one that has begun, too: a reload sets the time
    anew (job_coldplug in systemd's job.c). Raises ``HasysError`` when systemd refuses."""
    if seconds <= DEFAULT_HAND_OVER_SECONDS or not is_running():
        return
    text = f"# Made by hasys: its groups need longer to stop.\n[Unit]\nJobTimeoutSec={seconds + SHUTDOWN_MARGIN_SECONDS:g}s\n"
    try:
        for name in SHUTDOWN_TARGETS:
            drop_in_dir = RUNTIME_DIR / f"{name}.target.d"
            drop_in_dir.mkdir(exist_ok=True)
            (drop_in_dir / "zzz-hasys.conf").write_text(text)
    except OSError as e:
        raise Refused(f"{e.filename}: {e.strerror}") from None
    _systemctl("daemon-reload")


def _systemctl(*args: str, timeout: float = TIMEOUT_SECONDS) -> None:
    advice = f"look at: systemctl status {args[-1]}; journalctl -b -u {args[-1]}"
    try:
        result = subprocess.run(["systemctl", *args], capture_output=True, text=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        raise TimedOut(f"systemctl {' '.join(args)} is still under way after {timeout:g} s; {advice}") from None
    except OSError as e:
        raise Refused(f"systemctl: {e.strerror}") from None
    if result.returncode:
        message = " ".join(result.stderr.split()) or f"exit status {result.returncode}"
        raise Refused(f"systemctl {' '.join(args)} failed: {message}; {advice}")
