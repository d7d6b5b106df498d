"""Tell the files that a node had before it became a replica from those that may hold acknowledged writes."""

from collections.abc import Iterable
from pathlib import Path

from hasys.directories.storage.metadata_file import MetadataFile


class FirstCopy:
    """The first resync of a replica that has never seen a primary.

    An empty timeline is no proof, because a replica also gives up its timeline if other programs may have changed it.
    A worker that starts in the middle of the first resync therefore treats it like any other.
    """

    def __init__(self, file: MetadataFile) -> None:
        self._file = file
        self._is_pending = not file.metadata.copies.writer
        self.backups: frozenset[Path] = frozenset()
        """The backup directories that the first copy has created."""

    def update(self) -> None:
        """Notice that the replica has got a timeline, which ends the first copy."""
        self._is_pending &= not self._file.metadata.line

    def claim(self, backups: Iterable[Path]) -> bool:
        """Return whether the first copy has created these new backup directories, and remember them if so."""
        self.update()
        if self._is_pending:
            self.backups |= {*backups}
        return self._is_pending
