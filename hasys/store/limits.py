"""Size limits of the store. They are listed in docs/architecture."""

from __future__ import annotations

from hasys.model.coded_messages import encode_codes
from hasys.v1 import objects_pb2 as pb

MAX_OBJECT_BYTES = 256 * 1024
"""Maximum size of one object."""
MAX_EVENT_BYTES = 8 * 1024
"""Maximum size of one event."""
MAX_STATE_BYTES = 64 * 1024 * 1024
"""Maximum size of the whole state. Above it, new objects are refused, but deletions and status updates still work.

A snapshot of this size takes a few tenths of a second in the process that must also send heartbeats. A typical state is
1 % of the limit.
"""
MAX_GROUP_MEMBERS = 1_000
"""Maximum number of resources and monitors in one group. Every decision about a group examines all of them."""
MAX_MUTATIONS = 10_000
"""Maximum number of mutations in one command."""


def set_message_codes_if_they_fit(event: pb.Event, *texts: str) -> None:
    """Set the codes of an event's texts, unless the event would then be too large. Call this after setting all fields.

    The store refuses the whole command that contains an oversized event, so codes must never cause that.
    """
    event.codes = encode_codes(*texts)
    if event.ByteSize() > MAX_EVENT_BYTES:
        event.ClearField("codes")
