"""Read the typed reasons that accompany the texts of a group's status."""

from hasys.model.message_codes import Reason
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def group_reason(group: api.GroupView) -> Reason:
    """Return why the group is in its phase."""
    return _read(group.typed_reason)


def redundancy_reason(group: api.GroupView) -> Reason:
    """Return why the group would not survive the loss of its node."""
    return _read(group.typed_alone)


def _read(message: pb.TypedReason) -> Reason:
    return Reason(message.kind, tuple(message.nodes))
