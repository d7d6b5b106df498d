"""Determine which objects may be wrong on a replica that failed to apply a change."""

from __future__ import annotations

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
            return IntentRecord(parent), IntentRecord(to), IntentRecord(id)
        case Written(id, offset, data):
            return (extent_record(id, offset, offset + len(data)),)
        case Allocated(id, _, offset):
            return (extent_record(id, offset, ALL_EXTENTS),)
        case AttributesChanged(id, attributes):
            return (IntentRecord(id) if attributes.size is None else extent_record(id, attributes.size, ALL_EXTENTS),)
        case XattrChanged(id):
            return (IntentRecord(id),)


def extent_record(id: ObjectId, start: int, end: int) -> IntentRecord:
    """Return the record for the extents that contain a byte range of a file."""
    first = start // EXTENT_BYTES
    return IntentRecord(
        id,
        first_extent=first,
        extent_count=ALL_EXTENTS if end == ALL_EXTENTS else (max(end, start + 1) - 1) // EXTENT_BYTES - first + 1,
    )
