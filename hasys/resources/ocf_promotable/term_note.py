"""The file in which an instance notes "promoted TERM" or "kept TERM". The functions block.

Earlier versions compare its exact text, so it cannot have a seal. A record beside it has the same text instead. If the
two differ, the instance counts as promoted in the latest term, which at worst quarantines its data without need.
"""

import threading
from contextlib import suppress
from pathlib import Path

from hasys.config.state import damage_notices, records
from hasys.util.files import replace_file

ABOVE_ANY_TERM = f"promoted {2**62}"
"""The note that makes the agent quarantine the data before it follows another primary."""
_lock = threading.Lock()


def read(path: Path) -> str:
    """Return the note, or "" if there is none. May raise ``OSError``."""
    with _lock, suppress(records.Damaged):
        note = path.read_text("ascii", "replace") if path.exists() else ""
        if records.read(_record_path(path), bytes.decode) in (None, note):
            return note
    damage_notices.leave(path, damage_notices.Consequence.UNUSABLE)
    return ABOVE_ANY_TERM


def write(path: Path, note: str) -> None:
    """Replace the note durably. May raise ``OSError``."""
    with _lock:
        replace_file(path, note.encode())
        records.write(_record_path(path), note.encode())


def remove(path: Path) -> None:
    with _lock:
        records.remove(_record_path(path))
        path.unlink(missing_ok=True)


def _record_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.checked")
