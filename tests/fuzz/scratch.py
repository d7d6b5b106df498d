"""An in-memory scratch directory for the targets that read files.

The directory is removed when the :func:`directory` context exits, however its users have ended. Child processes receive
its path through the environment, because the fuzzer terminates its own process without cleaning up.
"""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

DIRECTORY_VARIABLE = "HASYS_FUZZ_FOLDER"
"""The environment variable that names the directory in which this process and its children may write."""
_TMPFS = "/dev/shm"


@contextmanager
def directory() -> Iterator[None]:
    """Create the scratch directory, and make :func:`path` work in this process and in any child started meanwhile."""
    parent = _TMPFS if os.path.isdir(_TMPFS) else None
    temporary = tempfile.TemporaryDirectory(prefix="hasys-fuzz.", dir=parent)
    with temporary, patch.dict(os.environ, {DIRECTORY_VARIABLE: temporary.name}):
        yield


def path(name: str) -> Path:
    """Return a path in the scratch directory.

    Raise ``KeyError`` outside of :func:`directory`, so that no file can be left behind.
    """
    return Path(os.environ[DIRECTORY_VARIABLE], name)
