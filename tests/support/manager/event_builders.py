"""A builder for cluster events, as the API delivers them."""

from google.protobuf.duration_pb2 import Duration

from hasys.model.event_catalog import CATALOG
from hasys.v1 import objects_pb2 as pb

T0 = 1_780_000_000
"""The Unix time of 2026-05-28 20:26:40 UTC."""


def event(
    number: int, reason: str = "NodeReady", at: float = 0.0, *, group: str = "", node: str = "n1", epoch: int = 0,
    cause: str = "", actor: str = "controller", about: pb.Key | None = None, took: float = 0.0, recorded: float = 0.0,
    message: str = "",
) -> pb.Event:  # fmt: skip
    """Build an event at ``at`` seconds after ``T0``.

    The event concerns ``about`` if that is given, otherwise ``group``, otherwise ``node``.
    """
    result = pb.Event(
        type=CATALOG[reason].severity, reason=reason, node=node, epoch=epoch, cause=cause, actor=actor, clock="n3",
        message=message or f"{group or node}: {cause}", regarding=about or pb.Key(kind="Node", name=node),
    )  # fmt: skip
    if group and about is None:
        result.regarding.CopyFrom(pb.Key(kind="Group", name=group))
    result.metadata.name = f"e{number}"
    result.metadata.resource_version = number + 100
    result.time.FromMicroseconds(round((T0 + at) * 1e6))
    result.metadata.created.FromMicroseconds(round((T0 + max(at, recorded)) * 1e6))
    if took:
        result.duration.CopyFrom(Duration(seconds=int(took), nanos=round(took % 1 * 1e9)))
    return result
