"""Marks the groups that this node may run but that serve nobody, because a resource has failed.

Without a majority the agent cannot report to the store. The status then takes these marks from the run directory.
"""

from __future__ import annotations

import logging
import os
from pathlib import Path

log = logging.getLogger(__name__)


def mark(run_dir: Path, group: str, failed: bool) -> None:
    """Set or remove the mark of a group."""
    file = run_dir / "failed" / group
    try:
        if failed:
            file.parent.mkdir(exist_ok=True)
            file.touch()
        else:
            file.unlink(missing_ok=True)
    except OSError as error:
        log.warning("%s: %s", file, error.strerror)


def marked(run_dir: Path) -> frozenset[str]:
    """Return the groups that have the mark."""
    try:
        return frozenset(os.listdir(run_dir / "failed"))
    except OSError:
        return frozenset()
