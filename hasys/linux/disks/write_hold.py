"""The file that keeps DRBD's I/O suspended after it has lost its peer. See :mod:`hasys.model.drbd_fencing`."""

from __future__ import annotations

import os
from contextlib import suppress

from hasys.model.drbd_fencing import HOLD_DIRECTORY, HOLD_PREFIX


class WriteHold:
    """The hold of the device with a ``major:minor`` number. It is in memory, so no call waits for a disk."""

    def __init__(self, number: str, directory: str = HOLD_DIRECTORY) -> None:
        self._directory, self._path = directory, f"{directory}/{HOLD_PREFIX}{number}"

    def exists(self) -> bool:
        return os.path.exists(self._path)

    def place(self) -> None:
        """Create the hold. Raise ``OSError`` on failure."""
        os.makedirs(self._directory, exist_ok=True)
        os.close(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644))

    def lift(self) -> None:
        with suppress(FileNotFoundError):
            os.unlink(self._path)
