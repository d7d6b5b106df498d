"""What is allowed in a manifest and yet worth a word when it is applied. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.api.schema.convert import format_duration, seconds
from hasys.v1 import objects_pb2 as pb

LONG_STOP_SECONDS = 25 * 60.0
"""Seconds. systemd forces a shutdown to its end after 30 minutes unless it is asked for more."""


def find_warnings(objects: Iterable[pb.Object]) -> list[str]:
    """One line for each."""
    groups = [obj.group for obj in objects if obj.WhichOneof("kind") == "group"]
    return [
        f"note: group {group.metadata.name}: stopTimeout {format_duration(group.spec.failover.stop_timeout)}: when its "
        "node shuts down, hasys has systemd wait that long; a hypervisor or a power supply may not"
        for group in groups
        if seconds(group.spec.failover.stop_timeout) > LONG_STOP_SECONDS
    ]
