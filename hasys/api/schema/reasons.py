"""Read and write the typed reasons that accompany the texts of a group's status."""

from __future__ import annotations

import zlib

from hasys.api.schema.prose_fields import get_prose
from hasys.model import compat
from hasys.model.message_codes import NO_REASON, Reason
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def group_reason(group: api.GroupView) -> Reason:
    """Return why the group is in its phase."""
    return _read(group.typed_reason) if group.HasField("typed_reason") else _derive(group, "reason")


def redundancy_reason(group: api.GroupView) -> Reason:
    """Return why the group would not survive the loss of its node."""
    return _read(group.typed_alone) if group.HasField("typed_alone") else _derive(group, "alone")


def _read(message: pb.TypedReason) -> Reason:
    return Reason(message.kind, tuple(message.nodes))


def _derive(group: api.GroupView, field: str) -> Reason:
    return compat.derive_reason(get_prose(group, field))


def reason_message(reason: Reason) -> pb.TypedReason:
    return pb.TypedReason(kind=str(reason.kind), nodes=reason.nodes)


def stored_reason(status: pb.GroupStatus) -> Reason:
    """Return the reason that placement has recorded, unless an older leader has replaced the text since.

    Such a leader keeps the fields that it does not know.
    """
    is_current = status.HasField("typed_reason") and status.reason_checksum == text_checksum(status.reason)
    return _read(status.typed_reason) if is_current else NO_REASON


def text_checksum(text: str) -> int:
    return zlib.crc32(text.encode())
