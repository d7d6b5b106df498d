"""Stop a service on this machine, and make sure that only hasys starts it."""

import os
import re
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

from hasys.features.protect.steps.services.boot_units import (
    disable_generated_start,
    list_starters,
    name_template_wrapper,
)
from hasys.features.protect.steps.services.generated import handover
from hasys.features.protect.steps.services.unit_jobs import run_job
from hasys.model.service_protection import Takeover
from hasys.model.unit_status import UnitStatus
from hasys.node.programs import show_unit, systemctl
from hasys.util import systemd
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty

ALIAS_DIR = Path("/usr/local/lib/systemd/system")
"""A directory in which a link gives a unit another name without enabling it."""
VENDOR_DIRS = (Path("/lib/systemd/system"), Path("/usr/lib/systemd/system"))
SOCKET_DROP_IN = "hasys-sockets.conf"
"""The drop-in that starts the socket units of a service together with it. It is also the record of these units."""


def take_over(request: Takeover) -> None:
    """Disable and stop the service and its socket units, and create the directories that its group replicates."""
    handover.take_over(request.unit)
    remove_self_alias(request.unit)
    status = show_unit(request.unit)
    # 'systemctl disable' removes a unit's aliases. rsyslog cannot start without its alias, and scripts use others.
    for link in alias_links(status):
        if not os.path.lexists(link):
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(status["FragmentPath"])
    if request.sockets:
        file, names = socket_drop_in(request.unit), " ".join(request.sockets)
        text = (
            f"# Written by 'hasys protect' and removed by 'hasys unprotect'.\n[Unit]\nRequires={names}\nAfter={names}\n"
        )
        systemd.write_drop_in(file, text)
    sockets = [name for name in status.get_list("TriggeredBy") if name.endswith(".socket")]
    systemctl("disable", "--", request.unit, *sockets)
    disable_generated_start(request.unit)
    systemctl("daemon-reload")
    starters = list_starters(show_unit(request.unit))
    # A generator adds the instance to its wrapper only after this node has received the configuration.
    wrapper = name_template_wrapper(request.unit)
    is_generated = wrapper in takewhile(lambda name: name != request.unit, request.boot_units)
    if is_generated and show_unit(wrapper)["LoadState"] == "loaded":
        starters.add(wrapper)
    if wrappers := sorted(starters.intersection(request.boot_units)):
        systemctl("disable", "--", *wrappers)
    run_job("stop", *sockets, request.unit)
    for directory in request.directories:
        Path(directory).mkdir(parents=True, exist_ok=True)


def socket_drop_in(unit: str) -> Path:
    return systemd.UNIT_DIR / f"{unit}.d" / SOCKET_DROP_IN


def read_socket_units(unit: str) -> list[str]:
    """Return the socket units that :func:`take_over` tied to a service."""
    return _read_setting(socket_drop_in(unit), "Requires")


def alias_links(status: UnitStatus) -> Iterator[Path]:
    """Yield the links that preserve the aliases of a unit while it is disabled."""
    if status["FragmentPath"] and "@" not in status["Id"]:
        names = _read_setting(Path(status["FragmentPath"]), "Alias")
        yield from (ALIAS_DIR / name for name in names if name != status["Id"])


def remove_self_alias(unit: str) -> None:
    """Remove the link that 0.6.0 made for an alias that is the unit's own name. systemd refuses to enable such a unit.

    A link to a file that systemd would not find by itself is the only way to the unit, and stays.
    """
    link, directories = ALIAS_DIR / unit, (systemd.UNIT_DIR, *VENDOR_DIRS)
    if link.is_symlink() and link.readlink() in (directory / unit for directory in directories):
        link.unlink()


def _read_setting(file: Path, name: str) -> list[str]:
    text = read_or_empty(file, MAX_TEXT_BYTES).decode(errors="replace")
    return " ".join(re.findall(rf"^{name}=(.*)", text, re.MULTILINE)).split()
