"""The steps that restore software and settings from the recovery kit of a backup.

See :mod:`hasys.features.backups.steps.kit`.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, step


@dataclass(frozen=True, slots=True)
class RepairReport:
    """What has changed on one node since a backup, outside the group's data."""

    steps: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    config_files: tuple[str, ...] = ()
    """The ConfigFile resources whose content has changed."""
    quarantine_entry: str = ""


@step("node service repair-software", timeout=LONGEST_TIMEOUT_SECONDS)
def repair(group: str, snapshot: str, skipped: list[str], dry_run: bool, until: float = 0.0) -> RepairReport:
    """Bring back the settings and program files that have changed since a backup, and not after ``until``."""


@step("node service restore-config-files", timeout=LONGEST_TIMEOUT_SECONDS)
def restore_config_files(group: str, snapshot: str, names: list[str], epoch: int) -> Mapping[str, int]:
    """On the node that has the group, store the content of ConfigFiles from a backup. Return their generations."""


@step("node service install-setup", timeout=LONGEST_TIMEOUT_SECONDS)
def install_setup(group: str, offer: str, source: str, index: str) -> None:
    """Take over the units of a group and install its jobs and keys, from the offered index of a kit."""
