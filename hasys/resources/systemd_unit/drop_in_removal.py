"""Give units back to systemd, after a fence or when they no longer belong to a group.

The agent needs this before it loads the driver.
"""

import contextlib
import logging
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from hasys.resources.driver import TemporaryError
from hasys.resources.systemd_unit import start_blocker
from hasys.resources.systemd_unit.dependencies import DEPENDENTS_FILE
from hasys.resources.systemd_unit.systemctl import RELOAD_TIMEOUT_SECONDS, Systemctl
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME
from hasys.util import systemd
from hasys.util.files import replace_symlink

log = logging.getLogger(__name__)

START_LINK = "hasys.holder"
"""A symbolic link next to the drop-in. It points to the live agent, or to / when hasys does not object to a start."""
LEGACY_DROP_IN = "50-hasys.conf"
"""The drop-in of versions before 0.2, which the operator's drop-ins could override."""


async def remove_unused_drop_ins(systemctl: Systemctl, group: str, units: Collection[str]) -> None:
    """Remove the drop-ins that this node wrote for ``group``, except those of its remaining ``units``.

    A drop-in stays as long as it keeps systemd from starting the unit, which is the case until a stop is confirmed.
    """
    unused = [
        file.parent
        for file in systemctl.runtime_dir.glob(f"*.d/{DROP_IN_NAME}")
        if file.parent.stem not in units and _is_released(file, group, systemctl.node_unit)
    ]
    if not unused:
        return
    try:
        # A resource may name its unit by an alias.
        needed = {status["Id"] for status in await systemctl.show(*units)} if units else set()
        if unused := [directory for directory in unused if directory.stem not in needed]:
            for directory in unused:
                remove_drop_in(directory)
            await systemctl.call("daemon-reload", timeout=RELOAD_TIMEOUT_SECONDS)
    except (OSError, TemporaryError) as e:
        log.warning("%s: cannot remove the drop-ins of deleted resources: %s", group, e)


def _is_released(file: Path, group: str, node_unit: str) -> bool:
    try:
        text = file.read_text()
        is_own = f" the group {group} decides " in text and (not node_unit or f"Before={node_unit}\n" in text)
        return is_own and (file.parent / START_LINK).readlink() == Path("/")
    except OSError:
        return False


def remove_drop_in(directory: Path) -> None:
    """Remove the files of hasys from the drop-in directory of a unit. The caller must reload systemd."""
    for name in (DROP_IN_NAME, LEGACY_DROP_IN, START_LINK, DEPENDENTS_FILE):
        systemd.remove_drop_in(directory / name)


async def clean_up_after_fence(systemctl: Systemctl, records: Iterable[Mapping[str, object]]) -> None:
    """Tell systemd to stop the units in ``records`` and their triggers, after the guard has killed their processes."""
    for record in records:
        unit = record.get("unit")
        if isinstance(unit, str) and not systemctl.availability_error():
            try:
                await systemctl.call("stop", "--", *recorded_triggers(record), unit)
            except TemporaryError as e:
                log.warning("cannot stop %s, so systemd remains blocked from starting it: %s", unit, e)
            else:
                start_blocker.block_if_prepared(systemctl.runtime_dir, unit)
                retarget_start_link(systemctl, unit, Path("/"))


def recorded_triggers(record: Mapping[str, object]) -> list[str]:
    """Return the units that can activate the recorded unit."""
    names = record.get("triggers")
    return [str(name) for name in names] if isinstance(names, list) else []


def retarget_start_link(systemctl: Systemctl, unit: str, target: Path) -> None:
    """Allow systemd to start the unit for as long as ``target`` exists. A target of / allows it indefinitely."""
    link = systemctl.runtime_dir / f"{unit}.d" / START_LINK
    if link.is_symlink():
        with contextlib.suppress(OSError):  # Without free space the link stays as it is.
            point_link(link, target)


def point_link(link: Path, target: Path) -> None:
    """Point ``link`` at ``target`` atomically."""
    if not link.is_symlink() or link.readlink() != target:
        replace_symlink(link, target, durable=False)
