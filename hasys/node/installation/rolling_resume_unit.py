"""The systemd unit that continues ``hasys cluster patch`` after it has rebooted the machine on which it runs."""

import shlex
from contextlib import suppress
from pathlib import Path

from hasys.node.installation.systemd_unit_installer import UNIT_DIR
from hasys.util.commands import IdleTimeout
from hasys.util.files import PUBLIC_MODE, replace_file, sync_directory
from hasys.util.installation import lasting_python

UNIT = "hasys-rolling.service"
_LINK = Path("multi-user.target.wants") / UNIT


def install(context: Path, timeout: float) -> None:
    """Make the next boot continue the run of the cluster whose client settings are ``context``. Raises ``OSError``."""
    arguments = ["--context", str(context.resolve()), "cluster", "patch", "--continue"]
    if not isinstance(timeout, IdleTimeout):  # As an option, the default would become a fixed limit.
        arguments += ["--timeout", f"{timeout:.0f}s"]
    command = shlex.join([lasting_python(), "-P", "-m", "hasys", *arguments]).replace("%", "%%")
    text = f"""\
[Unit]
Description=hasys cluster patch, continued after a reboot
Wants=network-online.target
After=network-online.target

[Service]
SyslogIdentifier=hasys
ExecStart={command}
"""
    replace_file(UNIT_DIR / UNIT, text.encode(), PUBLIC_MODE)
    link = UNIT_DIR / _LINK
    link.parent.mkdir(exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(UNIT_DIR / UNIT)
    sync_directory(link.parent)


def remove() -> None:
    """Keep later boots from continuing the run. If the unit is running, it is not affected."""
    with suppress(OSError):  # The unit does not exist, or the caller is not root.
        (UNIT_DIR / _LINK).unlink(missing_ok=True)
        (UNIT_DIR / UNIT).unlink()
