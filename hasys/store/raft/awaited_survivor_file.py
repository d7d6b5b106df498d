"""Persist the competing survivor because of which no group may start on this member.

Without the file, a store that restarts out of that survivor's reach would start the groups a second time.
"""

from __future__ import annotations

import logging
from pathlib import Path

from hasys.util.files import read_or_empty, replace_file

log = logging.getLogger(__name__)

FILE_NAME = "history.awaited"


def read(data_dir: Path, generation_id: int) -> str:
    """Return the survivor that this member awaited in this cluster generation, or ""."""
    generation, _, name = read_or_empty(data_dir / FILE_NAME).decode(errors="replace").partition(" ")
    return name.strip() if generation == f"{generation_id:x}" else ""


def write(data_dir: Path, generation_id: int, name: str) -> None:
    """Save the awaited survivor, or "" for none. A failure is only logged, since a restart would end the wait."""
    try:
        replace_file(data_dir / FILE_NAME, f"{generation_id:x} {name}\n".encode())
    except OSError as e:
        log.warning("cannot write %s: %s", data_dir / FILE_NAME, e.strerror)
