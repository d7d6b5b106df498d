"""Create a directory of settings atomically, for a process that may run as another user."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.portable import files as portable_files
from hasys.util.files import sync_directory


@contextmanager
def staged_settings_directory(directory: Path) -> Iterator[Path]:
    """Yield an empty private directory, and rename it to ``directory`` once the caller has filled it.

    A running manager therefore never sees incomplete settings.
    """
    portable_files.make_private_directory(directory.parent)
    staging = Path(tempfile.mkdtemp(prefix=".join-", dir=directory.parent))
    try:
        yield staging
        for path in (staging, *staging.iterdir()):
            portable_files.copy_owner(directory.parent, path)  # root may enroll a manager that runs as another user
        sync_directory(staging)
        portable_files.replace(staging, directory)
        sync_directory(directory.parent)
    finally:
        shutil.rmtree(staging, ignore_errors=True)
