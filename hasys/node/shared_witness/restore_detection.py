"""Detect that a witness's data directory was restored from a backup or copied from elsewhere.

Such a journal is intact but may lack votes and entries that the witness has acknowledged. The change time of a file
reveals the restore, because no program can set it:

- A restore that writes every file changes the change time of the file ``stamp``, which is otherwise never written.
- A restore that skips unchanged files, as ``rsync -a`` does, sets the modification time of the others to the past.

A snapshot of the whole disk or machine also restores the change times, and is not detected.
"""

import os
from pathlib import Path

from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, PAIR_FILE
from hasys.util.files import read_or_empty, replace_file

STAMP_FILE, RECORD_FILE = "stamp", "stamp.ctime"
_MAX_WRITE_SECONDS = 2.0
"""The longest time between the last write to a file and its renaming, which also sets the change time."""


def discard_restored_journal(data_dir: Path) -> bool:
    """Set the journal aside if it was restored, and return whether it was. Raises ``OSError``.

    The store then finds its journal missing, and does not vote until the other members have readmitted it.
    """
    directory = LogDirectory(data_dir)
    try:
        if not directory.try_lock():  # The store reports that another process uses the directory.
            return False
        stamp, record = data_dir / STAMP_FILE, read_or_empty(data_dir / RECORD_FILE)
        is_stamp_intact = stamp.exists() and record == _change_time(stamp)
        was_copied = (bool(record) and not is_stamp_intact) or _was_backdated(data_dir / MARKERS_FILE)
        was_restored = was_copied and (data_dir / JOURNAL_FILE).exists()
        if was_restored:
            (data_dir / PAIR_FILE).unlink(missing_ok=True)  # It is as old as the journal, and would let the store vote.
            directory.rename(JOURNAL_FILE, f"{JOURNAL_FILE}.restored")
            directory.sync_directory()
        if not is_stamp_intact:
            replace_file(stamp, b"")
            with stamp.open("rb") as file:
                os.fsync(file.fileno())  # The rename has set the change time again.
            replace_file(data_dir / RECORD_FILE, _change_time(stamp))
        return was_restored
    finally:
        directory.close()


def _change_time(file: Path) -> bytes:
    return b"%d\n" % file.stat().st_ctime_ns


def _was_backdated(file: Path) -> bool:
    return file.exists() and (status := file.stat()).st_ctime - status.st_mtime > _MAX_WRITE_SECONDS
