"""A folder in memory for the targets that read files. It is gone when ``directory`` ends, however its users end.

The name of the folder goes to child processes by the environment: the fuzzer ends its own process without a clean-up.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

DIRECTORY_VARIABLE = "HASYS_FUZZ_FOLDER"
"""Where this process and its children may write."""
_TMPFS = "/dev/shm"


@contextmanager
def directory() -> Iterator[None]:
    """``path`` works as long as this is open, here and in processes that are started meanwhile."""
    parent = _TMPFS if os.path.isdir(_TMPFS) else None
    temporary = tempfile.TemporaryDirectory(prefix="hasys-fuzz.", dir=parent)
    with temporary, patch.dict(os.environ, {DIRECTORY_VARIABLE: temporary.name}):
        yield


def path(name: str) -> Path:
    """A file in the folder. Raises ``KeyError`` outside of :func:`directory`: nothing is written that would stay."""
    return Path(os.environ[DIRECTORY_VARIABLE], name)
