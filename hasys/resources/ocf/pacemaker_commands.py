"""Keep agents away from the commands of a Pacemaker that is still installed."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

from hasys.ocf.environment import SYSTEM_PATH
from hasys.resources.application.service_interface import ServicePaths

COMMANDS = (
    "attrd_updater", "cibadmin", "crm", "crm_attribute", "crm_failcount", "crm_master", "crm_mon", "crm_node",
    "crm_resource", "crm_standby", "crm_ticket", "crmadmin", "pacemakerd", "pcs", "stonith_admin",
)  # fmt: skip


def ensure_command_directory(paths: ServicePaths) -> Path:
    """Return a directory in which each of Pacemaker's commands fails, as it does without a running cluster."""
    directory = paths.records.directory / "ocf.commands"
    directory.mkdir(parents=True, exist_ok=True)
    for name in COMMANDS:
        with suppress(FileExistsError):
            (directory / name).symlink_to(shutil.which("false", path=SYSTEM_PATH) or "/bin/false")
    return directory
