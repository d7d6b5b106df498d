"""The records that extend a write-intent log to changes that it has not seen.

Such changes were made by other programs, in a path that was excluded, or in a directory that was not replicated. A
replica adds these records before it accepts a connection. They are mismatch records
(:mod:`hasys.directories.protocol.verification_mismatches`), so a resync compares their objects and preserves the
versions that it replaces. The log still explains all other differences.

A directory has no extents, so ``first_extent`` tells the kinds of its records apart. Earlier releases ignore it.
"""

from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.verification_mismatches import MISMATCH_MARKER

_WHOLE_TREE, _NOTICE = 1, 2

NOTICE = IntentRecord(ROOT, (), _NOTICE, MISMATCH_MARKER)
"""Accompanies the other records. It says that a replica may have objects that replication did not put there."""


def object_record(id: ObjectId, ancestors: tuple[ObjectId, ...], name: bytes) -> IntentRecord:
    """Return the record for one file, or for the entries of one directory. A resync finds it even if it has moved."""
    return IntentRecord(id, ancestors, 0, MISMATCH_MARKER, hard_linked=True, name=name)


def tree_records(id: ObjectId, name: bytes) -> tuple[IntentRecord, ...]:
    """Return the records for everything in one of the group's directories.

    No smaller subtree can be recorded in this way, because an object could be renamed out of it before the resync.
    """
    return (
        IntentRecord(id, (), _WHOLE_TREE, MISMATCH_MARKER, name=name),
        IntentRecord(id, (), 0, ALL_EXTENTS, name=name),
    )


def is_tree_record(record: IntentRecord) -> bool:
    """Return whether a record is the one of :func:`tree_records` that makes a resync preserve the whole directory."""
    return record.extent_count == MISMATCH_MARKER and record.first_extent == _WHOLE_TREE
