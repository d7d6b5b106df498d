"""The sole-owner records of the ``gateway`` policy, and what is known about their presence on the disk.

A record lets a node run a group without a lease, a router or a peer (docs/development/architecture/pairs.md). It counts
only once it is certainly on the disk, and it must be reported for as long as it may be there. This module does no I/O.
"""

from collections.abc import Mapping, Set
from dataclasses import field

from hasys.model.value_class import value_class


@value_class
class RecordFile:
    """The content of the file in which a node keeps its records."""

    records: Mapping[str, bool] = field(default_factory=dict)
    """Whether each group with a record continues without the peer's replica (``standalone``)."""
    superseded: frozenset[str] = frozenset()
    """See :attr:`SoleOwnerRecords.superseded`."""


class SoleOwnerRecords:
    """The records of one node. ``stored`` is the durable content of the file."""

    def __init__(self, stored: RecordFile) -> None:
        self.desired = dict(stored.records)
        """The records that should be on the disk."""
        self.superseded = set(stored.superseded)
        """The groups whose token is still here although the peer has continued alone with their data.

        A leader that does not know this may grant such a group here. It then runs on grants alone until the agent has
        compared the replicas, so that the loss of the peer cannot start it on stale data.
        """
        self._certain, self._possible = dict(stored.records), set(stored.records)
        self._written: RecordFile | None = stored
        """The content of the file, or None while a write is in progress or after one has failed."""
        self._writing: RecordFile | None = None
        self._possible_before_write: set[str] = set()

    @property
    def reported(self) -> Set[str]:
        """The groups whose record is on the disk, may be there, or is about to be written."""
        return self._possible | self.desired.keys()

    def is_durable(self, group: str, *, standalone: bool = False) -> bool:
        """Return whether the group's record is desired and survives a power failure, if required with the flag."""
        return all(group in records and records[group] >= standalone for records in (self.desired, self._certain))

    def next_write(self) -> RecordFile | None:
        """Return the content to write, or None if there is no change or a write is in progress.

        Call :meth:`on_written` when the write has ended.
        """
        content = RecordFile(dict(self.desired), frozenset(self.superseded))
        if self._writing is not None or content == self._written:
            return None
        self._writing, self._written = content, None
        self._certain = {g: flag and self.desired[g] for g, flag in self._certain.items() if g in self.desired}
        self._possible_before_write = set(self._possible)
        self._possible |= self.desired.keys()
        return self._writing

    def may_be_on_disk(self, group: str) -> bool:
        return group in self._possible

    def on_write_rejected(self) -> None:
        """Record the end of a write that certainly has not changed the file."""
        self._writing, self._possible = None, self._possible_before_write

    def on_written(self, *, succeeded: bool) -> None:
        """Record the end of a write. After a failure, the file may have its old or its new content."""
        content, self._writing = self._writing, None
        if succeeded and content is not None:
            self._written, self._certain, self._possible = content, dict(content.records), set(content.records)
