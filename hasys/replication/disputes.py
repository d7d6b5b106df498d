"""Disputed objects: files and directories that a comparison found to differ between two in-sync replicas.

No write explains such a difference, so neither version is known to be the correct one. The replica that answers the
comparison writes a marked record to its write-intent log before it answers. The record has two effects:

* The replica is no longer equal to any other, so its next connection starts a resync that covers the object.
* The replica that this resync changes keeps its own version of the object.

The writer sends the records of both sides to the replica that it resyncs. Both effects therefore also hold after a
failover has reversed the roles.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from stat import S_ISREG

from hasys.replication import listing
from hasys.replication.changes import ROOT, Id
from hasys.replication.messages import Listing, Wanted
from hasys.replication.outside import Record
from hasys.replication.port import Objects
from hasys.replication.work import ALL

DISPUTED = ALL + 1
"""The ``Record.count`` that marks a dispute. Earlier releases read it as "every extent", and compare the object."""


def disputed_ids(records: Iterable[Record]) -> set[Id]:
    """Return the objects that these records mark as disputed."""
    return {record.id for record in records if record.count == DISPUTED}


def record_for(objects: Objects, id: Id) -> Record:
    """Return the record that disputes a located file, or the entries of a located directory. Raises ``Cannot``."""
    # The object can be renamed before the resync starts. A resync searches the whole tree for a linked object.
    return replace(listing.record(objects, id, 0, DISPUTED), linked=True)


def records_for_listing(objects: Objects, question: Listing, answer: Wanted) -> list[Record]:
    """Return the records that dispute what one part of a directory listing found to differ. Raises ``Cannot``."""
    if not answer.missing and not answer.different:
        return []
    directory = record_for(objects, question.directory)
    above = () if directory.id == ROOT else (*directory.above, directory.id)
    listed = {name: id for name, id, _ in question.entries}
    files = [
        Record(entry.id, above, 0, DISPUTED, linked=True, name=entry.name)
        for entry in objects.entries(directory.id, answer.different)
        if S_ISREG(entry.mode) and listed.get(entry.name) == entry.id
    ]
    return [*files, directory] if answer.missing or len(files) < len(answer.different) else files
