"""The three files of a TLS identity, and changes to them that survive a power failure."""

import math
import stat
import time
from pathlib import Path

from hasys.model.certificate_names import FIXED
from hasys.model.value_class import value_class
from hasys.portable import files as portable_files
from hasys.util.certificate_validity import (
    LIFETIME_POLICY,
    RENEWAL_SECONDS,
    read_attribute,
    read_subjects,
    read_validity,
)
from hasys.util.files import read_or_empty, replace_file, sync_directory


@value_class
class Credentials:
    """A certificate, its key, and the CAs that its owner trusts. Methods raise ``ConfigRefused`` or ``OSError``.

    Writers hold the lock of :attr:`directory`.
    """

    ca: Path
    certificate: Path
    key: Path

    @classmethod
    def in_directory(cls, directory: Path, kind: str) -> Credentials:
        """Return the files that hasys creates for the ``kind`` ``node`` or ``client``."""
        return cls(directory / "ca.crt", directory / f"{kind}.crt", directory / f"{kind}.key")

    @property
    def directory(self) -> Path:
        return self.certificate.parent

    @property
    def next_key(self) -> Path:
        """The key that waits for its certificate."""
        return _staged(self.key)

    def seconds_left(self) -> float:
        """Return the time until the certificate or its CA expires. It is infinite if the clock is obviously wrong."""
        own, now = read_validity(self.certificate), time.time()
        return math.inf if now < own.not_before else min(own.not_after, read_validity(self.ca).not_after) - now

    def is_due(self) -> bool:
        """Return whether it is time to renew, or to ask whether a replacement of the CA has ended."""
        return self.seconds_left() < RENEWAL_SECONDS or len(read_subjects(self.ca)) > 1

    def is_temporary(self) -> bool:
        """Return whether an operator has chosen the lifetime, with ``--days`` or with another tool."""
        period = read_validity(self.certificate)
        is_short = period.not_after - period.not_before < RENEWAL_SECONDS
        return is_short or read_attribute(self.certificate, LIFETIME_POLICY) == FIXED

    def stage_key(self, key: bytes) -> None:
        self.finish_switch()
        overwrite(self.next_key, key, like=self.key)

    def switch(self, certificate: bytes) -> None:
        """Begin to use :attr:`next_key` with this certificate."""
        overwrite(_staged(self.certificate), certificate, like=self.certificate)
        self.finish_switch()

    def is_switching(self) -> bool:
        return _staged(self.certificate).exists()

    def finish_switch(self) -> None:
        """Complete a :meth:`switch` that was interrupted, after which the key may not match the certificate."""
        for file in (self.key, self.certificate) if self.is_switching() else ():
            if _staged(file).exists():
                portable_files.replace(_staged(file), file.resolve())
                sync_directory(file.resolve().parent)


def overwrite(path: Path, content: bytes, *, like: Path | None = None) -> None:
    """Write a file if its content differs. It keeps its owner and mode, or gets those of the file ``like``."""
    if read_or_empty(path) != content:
        status = (like or path).stat()
        try:
            replace_file(path.resolve(), content, stat.S_IMODE(status.st_mode), owner=(status.st_uid, status.st_gid))
        except PermissionError:  # Only root can give a file to another user or group.
            replace_file(path.resolve(), content, stat.S_IMODE(status.st_mode))


def _staged(file: Path) -> Path:
    return Path(f"{file.resolve()}.next")
