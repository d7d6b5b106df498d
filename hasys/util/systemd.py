"""Query and control systemd, and write drop-ins. The functions block, and raise ``OSError`` unless they say otherwise.

The names and contents of drop-ins are stored formats, because later versions must recognize and remove them.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, TimedOut
from hasys.model.unit_status import UnitStatus, parse_units
from hasys.util import commands
from hasys.util.files import PUBLIC_MODE, read_or_empty, replace_file

PROGRAM = "/lib/systemd/systemd"
RUNTIME_DIR = Path("/run/systemd/system")
"""This directory exists while systemd is the init system. See sd_booted(3)."""
REBOOT_COMMAND = ("systemctl", "reboot")
UNIT_DIR = Path("/etc/systemd/system")
TIMEOUT_SECONDS = 90.0
"""The default time limit for a ``systemctl`` call, within which a started node must be serving."""

NO_SESSION_VARIABLE, NO_SESSION_VALUE = "XDG_SESSION_CLASS", "none"
"""Keeps ``su`` from moving a program into the cgroup of a login session, where no fence would kill it.

Recent versions of pam_systemd skip this class. With earlier ones, logind rejects it, and ``su`` continues.
"""
LOGIND_SEATS = Path("/run/systemd/seats")
"""This directory exists on a machine that runs logind."""
LOGIND_CONFIG_DIRS = (Path("/run/systemd"), Path("/etc/systemd"), Path("/usr/lib/systemd"))
MAX_SYSTEM_UID = 999
"""logind never removes the shared memory of the users up to this one."""
_REMOVE_IPC_SETTLED = re.compile(rb"(?m)^(?:[ \t]*RemoveIPC[ \t]*=|#RemoveIPC=no)")
"""A setting, or the comment that shows a harmless default of the distribution."""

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
    settings = commands.output_or_empty([PROGRAM, "--dump-configuration-items"], timeout=TIMEOUT_SECONDS)
    return not settings or f"\n{name}=" in settings


def command_line(*arguments: str, program: str = "systemctl") -> tuple[str, ...]:
    """Return the command line of a ``systemctl`` call that never prompts."""
    return (program, "--no-ask-password", *arguments)


def list_generated_links(unit: str, runtime_dir: Path | None = None) -> list[Path]:
    """Return the links through which generators enable a unit. A link's directory is named after what wants it."""
    links = (runtime_dir or RUNTIME_DIR).parent.glob("generator*/*.*/*")
    return sorted(link for link in links if link.name == unit)


def show_arguments(units: Sequence[str], properties: Sequence[str]) -> tuple[str, ...]:
    """Return the arguments of ``systemctl`` that print these properties, or all if none is named."""
    return ("show", *([f"--property={','.join(properties)}"] if properties else []), "--", *units)


def control(*arguments: str, timeout: float = TIMEOUT_SECONDS, check: bool = True) -> commands.Result:
    """Run ``systemctl`` like :func:`hasys.util.commands.run`. A job that outlasts the timeout continues in systemd."""
    return commands.run(command_line(*arguments), timeout=timeout, check=check, cwd="/")


def show(unit: str, *properties: str) -> UnitStatus:
    """Return the named properties of a unit, or all."""
    return parse_units(control(*show_arguments([unit], properties)).exact_stdout)[0]


def list_active_services(*patterns: str, state: str = "active") -> list[str]:
    """Return the services in this state whose names match one of the patterns, or all."""
    options = ("--plain", "--no-legend", "--full", "--type=service", f"--state={state}")
    output = control("list-units", *options, "--", *patterns).stdout
    return [line.split()[0] for line in output.split("\n") if line.strip()]


def write_drop_in(path: Path, text: str) -> bool:
    """Write a drop-in atomically, and return whether it has changed, in which case systemd must reload."""
    content = text.encode(errors="surrogateescape")
    if read_or_empty(path) == content:
        return False
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    replace_file(path, content, PUBLIC_MODE)
    return True


def remove_drop_in(path: Path) -> None:
    """Remove a drop-in if it exists, and its directory unless that has other files."""
    path.unlink(missing_ok=True)
    with suppress(OSError):
        path.parent.rmdir()


def keep_ipc_after_logout() -> Path | None:
    """Turn off logind's ``RemoveIPC`` until the next boot, unless someone has set it. Return the new file, if any."""
    patterns = ("logind.conf", "logind.conf.d/*.conf")
    files = (file for directory in LOGIND_CONFIG_DIRS for pattern in patterns for file in directory.glob(pattern))
    if any(_REMOVE_IPC_SETTLED.search(read_or_empty(file)) for file in files):
        return None
    path = LOGIND_CONFIG_DIRS[0] / "logind.conf.d/hasys.conf"
    write_drop_in(path, "# Made by hasys: a logout would crash a service of the same user.\n[Login]\nRemoveIPC=no\n")
    control(
        "kill", "--signal=HUP", "systemd-logind.service", check=False
    )  # If it is stopped, its start reads the file.
    return path


def block_start(path: Path, comment: str, *, description: str = "", settings: str = "", marker: str = "") -> bool:
    """Write a drop-in with which systemd skips every start of its unit. Return whether systemd must reload.

    Whether the unit is enabled does not change. The block ends, even without a reload, once the file ``marker`` is
    removed, by default the drop-in itself. ``settings`` continues the section ``[Unit]``.
    """
    title = f"Description={description}\n" if description else ""
    return write_drop_in(path, f"{comment}[Unit]\n{title}ConditionPathExists=!{marker or path}\n{settings}")


def enable_and_start(unit: str) -> None:
    """Enable and start a unit, and return once the unit and its parts have reported readiness.

    Raises ``Refused`` with systemd's error message, or ``TimedOut`` with advice on where to look.
    """
    _control_with_advice("daemon-reload")
    _control_with_advice("enable", "--now", unit)
    _control_with_advice("is-active", "--quiet", unit)


def start(unit: str) -> None:
    """Start a unit and those of its parts that are not running. Raises ``Refused`` or ``TimedOut``."""
    _control_with_advice("start", unit)


def stop_and_disable(unit: str, parts: Sequence[str], timeout: float) -> None:
    """Stop a unit gracefully within ``timeout`` seconds and disable it. Its ``parts`` are also stopped on return.

    Raises the same errors as :func:`enable_and_start`.
    """
    _control_with_advice("disable", "--now", unit, timeout=timeout)
    _control_with_advice("stop", *parts)


def stop(unit: str, parts: Sequence[str], timeout: float) -> None:
    """Stop a unit gracefully within ``timeout`` seconds, and then its ``parts``. The unit stays enabled."""
    _control_with_advice("stop", unit, timeout=timeout)
    _control_with_advice("stop", *parts)


def reload() -> None:
    """Make systemd reload its units after files were written or removed. Raises ``Refused``."""
    _control_with_advice("daemon-reload")


def is_active(unit: str) -> bool:
    """Return whether a unit is active. The result is False on a machine without systemd."""
    return is_running() and not control("is-active", "--quiet", unit, check=False).status


def is_shutting_down() -> bool:
    """Return whether systemd is shutting this machine down."""
    return is_running() and control("is-system-running", check=False).stdout.strip() == "stopping"


def restart(unit: str) -> None:
    """Restart a unit and return once it is ready. Raises ``Refused`` or ``TimedOut``."""
    _control_with_advice("restart", unit)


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
            write_drop_in(RUNTIME_DIR / f"{name}.target.d" / "zzz-hasys.conf", text)
    except OSError as e:
        raise Refused(f"{e.filename}: {e.strerror}") from None
    _control_with_advice("daemon-reload")


def _control_with_advice(*args: str, timeout: float = TIMEOUT_SECONDS) -> None:
    """Run ``systemctl`` for a user's command, whose exit status tells a failure from a job that still runs."""
    advice = msg("install.inspect_unit", "see: systemctl status {unit}; journalctl -b -u {unit}", unit=args[-1])
    try:
        result = control(*args, timeout=timeout, check=False)
    except commands.CommandTimeout:
        raise TimedOut(
            msg(
                "install.systemctl_timeout",
                "systemctl {command} is still running after {seconds:g} s; {advice}",
                command=" ".join(args),
                seconds=timeout,
                advice=advice,
            )
        ) from None
    if result.status:
        message = " ".join(result.stderr.split()) or msg("install.systemctl_exit", t"exit status {result.status}")
        raise Refused(
            msg(
                "install.systemctl_failed",
                "systemctl {command} failed: {output}; {advice}",
                command=" ".join(args),
                output=message,
                advice=advice,
            )
        )
