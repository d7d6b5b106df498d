"""Determine which objects may be wrong on a replica that failed to apply a change."""

from collections.abc import Sequence

from hasys.directories.protocol.changes import (
    Allocated,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
    XattrChanged,
)
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import EXTENT_BYTES


def affected_records(change: Change) -> tuple[IntentRecord, ...]:
    """Return the objects and extents that a change affects, as log records."""
    match change:
        case Created(parent) | Removed(parent):
            return (IntentRecord(parent),)
        case Linked(id, parent):
            return IntentRecord(parent), IntentRecord(id)
        case Renamed(parent, _, to, _, id):
            return tuple(map(IntentRecord, (parent, to, id, change.replaced) if change.exchange else (parent, to, id)))
        case Written(id, offset, data):
            return (extent_record(id, offset, offset + len(data)),)
        case Allocated(id, _, offset):
            return (extent_record(id, offset, ALL_EXTENTS),)
        case AttributesChanged(id, attributes):
            return (IntentRecord(id) if attributes.size is None else extent_record(id, attributes.size, ALL_EXTENTS),)
        case XattrChanged(id):
            return (IntentRecord(id),)


def widen_failed_rename(records: Sequence[IntentRecord]) -> Sequence[IntentRecord]:
    """If these are the :func:`affected_records` of a rename, make them cover all of the renamed objects.

    Such an object stays at its old place, and a resync may create it again at the new one. After another failed
    rename, the replica may keep the first copy, which has missed the changes in between.
    """
    if any(record.extent_count for record in records):
        return records
    return (*records[:2], *(IntentRecord(record.id, extent_count=ALL_EXTENTS) for record in records[2:]))


def extent_record(id: ObjectId, start: int, end: int) -> IntentRecord:
    """Return the record for the extents that contain a byte range of a file."""
    first = start // EXTENT_BYTES
    return IntentRecord(
        id,
        first_extent=first,
        extent_count=ALL_EXTENTS if end == ALL_EXTENTS else (max(end, start + 1) - 1) // EXTENT_BYTES - first + 1,
    )
