"""Create a directory of settings atomically, for a process that may run as another user."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.util.files import sync_directory


@contextmanager
def staged_settings_directory(directory: Path) -> Iterator[Path]:
    """Yield an empty private directory, and rename it to ``directory`` once the caller has filled it.

    A running manager therefore never sees incomplete settings.
    """
    directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    staging = Path(tempfile.mkdtemp(prefix=".join-", dir=directory.parent))
    try:
        yield staging
        owner = directory.parent.stat()  # root may enroll a manager that runs as another user
        for path in (staging, *staging.iterdir()):
            os.chown(path, owner.st_uid, owner.st_gid)
        sync_directory(staging)
        staging.rename(directory)
        sync_directory(directory.parent)
    finally:
        shutil.rmtree(staging, ignore_errors=True)
