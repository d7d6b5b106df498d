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
from hasys.replication.changes import ROOT, ObjectId
from hasys.replication.messages import Listing, ListingReply
from hasys.replication.outside import IntentRecord
from hasys.replication.port import ObjectStore
from hasys.replication.work import ALL_EXTENTS

MISMATCH_MARKER = ALL_EXTENTS + 1
"""The ``IntentRecord.extent_count`` that marks a dispute. Earlier releases read it as "every extent", and compare the object."""


def mismatched_ids(records: Iterable[IntentRecord]) -> set[ObjectId]:
    """Return the objects that these records mark as disputed."""
    return {record.id for record in records if record.extent_count == MISMATCH_MARKER}


def record_for(objects: ObjectStore, id: ObjectId) -> IntentRecord:
    """Return the record that disputes a located file, or the entries of a located directory. Raises ``Cannot``."""
    # The object can be renamed before the resync starts. A resync searches the whole tree for a linked object.
    return replace(listing.build_record(objects, id, 0, MISMATCH_MARKER), hard_linked=True)


def records_for_listing(objects: ObjectStore, request: Listing, reply: ListingReply) -> list[IntentRecord]:
    """Return the records that dispute what one part of a directory listing found to differ. Raises ``Cannot``."""
    if not reply.missing and not reply.different:
        return []
    directory = record_for(objects, request.directory)
    ancestors = () if directory.id == ROOT else (*directory.ancestors, directory.id)
    listed = {name: id for name, id, _ in request.entries}
    files = [
        IntentRecord(entry.id, ancestors, 0, MISMATCH_MARKER, hard_linked=True, name=entry.name)
        for entry in objects.entries(directory.id, reply.different)
        if S_ISREG(entry.mode) and listed.get(entry.name) == entry.id
    ]
    return [*files, directory] if reply.missing or len(files) < len(reply.different) else files
