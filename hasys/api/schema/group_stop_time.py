"""Compute how long a graceful stop of a group may take before the group is fenced."""

from collections.abc import Iterable

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.v1 import objects_pb2 as pb

MARGIN_SECONDS = 30.0
"""The time for the resources without a limit of their own, such as addresses and disks."""


def group_stop_timeout(group: pb.Group, resources: Iterable[Resource]) -> float:
    """Return ``failover.stopTimeout`` in seconds. Its default grows so that each resource gets its own limit in turn.

    The store fills in defaults, so a group that states the default value cannot be told from one that omits it.
    """
    timeout = duration_field_seconds(group.spec.failover, "stop_timeout")
    if timeout != duration_field_seconds(pb.Failover(), "stop_timeout"):
        return timeout
    return max(timeout, sum(resource_kind(each).stop_timeout(each) for each in resources) + MARGIN_SECONDS)
