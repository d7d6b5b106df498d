"""Mismatches: files and directories that a verification found to differ between two in-sync replicas.

No write explains such a difference, so neither version is known to be correct. The replica that answers the
verification writes a mismatch record to its write-intent log before it replies. The record has two effects:

* The replica is no longer identical to any other, so its next connection starts a resync that covers the object.
* The replica that this resync changes preserves its own version of the object.

The primary sends the records of both sides to the replica that it resyncs. Both effects therefore also hold after a
failover has reversed the roles.
"""

from collections.abc import Iterable
from dataclasses import replace
from stat import S_ISREG

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.messages import Listing, ListingReply
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import ObjectStore

MISMATCH_MARKER = ALL_EXTENTS + 1
"""The ``IntentRecord.extent_count`` that marks a mismatch.

Earlier releases read it as "every extent", and compare the object.
"""


def mismatched_ids(records: Iterable[IntentRecord]) -> set[ObjectId]:
    """Return the objects that these records mark as mismatched."""
    return {record.id for record in records if record.extent_count == MISMATCH_MARKER}


def build_mismatch_record(objects: ObjectStore, id: ObjectId) -> IntentRecord:
    """Return the mismatch record for a located file, or for the entries of a located directory.

    Raises :class:`ApplyError`.
    """
    # The object can be renamed before the resync starts. A resync searches the whole tree for a hard-linked object.
    return replace(intent_cache.build_record(objects, id, 0, MISMATCH_MARKER), hard_linked=True)


def build_listing_mismatch_records(objects: ObjectStore, request: Listing, reply: ListingReply) -> list[IntentRecord]:
    """Return the mismatch records for the differences that one part of a directory listing has revealed.

    Raises :class:`ApplyError`.
    """
    if not reply.missing and not reply.different:
        return []
    directory = build_mismatch_record(objects, request.directory)
    ancestors = () if directory.id == ROOT else (*directory.ancestors, directory.id)
    listed = {name: id for name, id, _ in request.entries}
    files = [
        IntentRecord(entry.id, ancestors, 0, MISMATCH_MARKER, hard_linked=True, name=entry.name)
        for entry in objects.entries(directory.id, reply.different)
        if S_ISREG(entry.mode) and listed.get(entry.name) == entry.id
    ]
    return [*files, directory] if reply.missing or len(files) < len(reply.different) else files
