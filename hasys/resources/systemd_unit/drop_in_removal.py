"""Remove the drop-ins of services that no longer belong to a group, so that systemd restarts them again."""

from __future__ import annotations

import logging
from collections.abc import Collection
from pathlib import Path

from hasys.resources.driver import TemporaryError
from hasys.resources.systemd_unit.driver import START_LINK, remove_drop_in
from hasys.resources.systemd_unit.systemctl import RELOAD_TIMEOUT_SECONDS, Systemctl
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME

log = logging.getLogger(__name__)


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
