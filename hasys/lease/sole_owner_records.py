"""The sole-owner records of the ``gateway`` policy, and what is known about their presence on the disk.

A record lets a node run a group without a lease, a router or a peer (docs/development/decisions/0046). It counts only
once it is certainly on the disk, and it must be reported for as long as it may be there. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Set


class SoleOwnerRecords:
    """The records of one node. Each maps a group to whether it continues without the peer's replica (``standalone``).

    ``stored`` is the durable content of the file.
    """

    def __init__(self, stored: Mapping[str, bool]) -> None:
        self.desired = dict(stored)
        """The records that should be on the disk."""
        self._certain, self._possible = dict(stored), set(stored)
        self._written: dict[str, bool] | None = dict(stored)
        """The content of the file, or None while a write is in progress or after one has failed."""
        self._writing: dict[str, bool] | None = None

    @property
    def reported(self) -> Set[str]:
        """The groups whose record is on the disk, may be there, or is about to be written."""
        return self._possible | self.desired.keys()

    def is_durable(self, group: str, *, standalone: bool = False) -> bool:
        """Return whether the group's record is desired and survives a power failure, if required with the flag."""
        return all(group in records and records[group] >= standalone for records in (self.desired, self._certain))

    def next_write(self) -> Mapping[str, bool] | None:
        """Return the content to write, or None if there is no change or a write is in progress.

        Call :meth:`on_written` when the write has ended.
        """
        if self._writing is not None or self.desired == self._written:
            return None
        self._writing, self._written = dict(self.desired), None
        self._certain = {g: flag and self.desired[g] for g, flag in self._certain.items() if g in self.desired}
        self._possible |= self.desired.keys()
        return self._writing

    def on_written(self, *, succeeded: bool) -> None:
        """Record the end of a write. After a failure, the file may have its old or its new content."""
        content, self._writing = self._writing, None
        if succeeded and content is not None:
            self._written, self._certain, self._possible = content, dict(content), set(content)
