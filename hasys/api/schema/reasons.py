"""Read the typed reasons that accompany the texts of a group's status."""

from hasys.api.schema.prose_fields import get_prose
from hasys.model import compat
from hasys.model.message_codes import Reason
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
