"""The directory that receives a copy of backed-up files beside production."""

import os
import stat
from contextlib import suppress
from pathlib import Path

from hasys.config.state.quarantine import has_space
from hasys.directories.fs.removal import remove_tree
from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.features.backups.restore.objects import opened
from hasys.linux.syscalls import call_libc
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_PARTIAL = ".hasys-incomplete"


class Target:
    """A directory in which no other user can plant a link for restic to follow. Raises ``Refused`` and ``OSError``."""

    def __init__(self, path: str, size: int) -> None:
        self._path, real = path, Path(path).resolve()
        if any(is_write_protected(str(directory)) for directory in (real, *real.parents)):
            raise Refused(
                msg("data_restore.out_replicated", t"{path} is in a replicated directory; choose a place outside it")
            )
        with suppress(FileExistsError):
            os.makedirs(path, 0o700)
        with opened(None, path) as fd:
            status = os.fstat(fd)
            is_private = status.st_uid == os.geteuid() and not status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
            if not is_private or set(os.listdir(fd)) - {_PARTIAL, "lost+found"}:
                raise Refused(
                    msg(
                        "data_restore.out_in_use",
                        t"{path} is not empty, or other users can write to it; choose a new directory",
                    )
                )
            self._fd = os.dup(fd)
        self.partial = Path(f"/proc/{os.getpid()}/fd/{self._fd}", _PARTIAL)
        """Where the files arrive. The path stays valid if someone renames a parent."""
        try:
            self._remove_partial()
            self.partial.mkdir(mode=0o700)
            self.check_space(size)
        except Refused, OSError:
            self.close()
            raise

    def check_space(self, size: int = 1) -> None:
        if not has_space(self.partial, size):
            raise Refused(msg("data_restore.out_full", t"{self._path} has too little free space; choose another disk"))

    def finish(self, expected_files: int) -> int:
        """Give the files their final paths, and return their number."""
        count = sum(len(files) for _, _, files in os.walk(self.partial))
        if count < expected_files:
            raise Refused(msg("data_restore.incomplete", "the backup lacks some of its files; choose another one"))
        call_libc("syncfs", self._fd)
        for entry in self.partial.iterdir():
            entry.rename(self.partial.with_name(entry.name))
        os.fsync(self._fd)
        return count

    def close(self) -> None:
        try:
            self._remove_partial()
        finally:
            os.close(self._fd)

    def _remove_partial(self) -> None:
        if self.partial.exists():
            remove_tree(str(self.partial))
