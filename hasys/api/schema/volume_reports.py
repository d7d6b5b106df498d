"""Read what the nodes report about their replicas of DRBD volumes."""

from collections.abc import Iterable

from hasys.model.coded_messages import concat, msg
from hasys.model.drbd_settings import describe_required_settings
from hasys.v1 import objects_pb2 as pb

REVERTED, STANDS_ALONE = "Broken", "Stopped"
"""The states of a replica that was reverted to a snapshot, and of one whose DRBD has given up the connection."""


def list_reverted_nodes(volume: pb.ReplicatedVolume) -> list[str]:
    return sorted(node for node, report in volume.status.copies.items() if report.state == REVERTED)


def describe_revert(node: str, volume: str) -> str:
    return msg(
        "replicated_volume.reverted",
        t"{node} was reverted to a snapshot, so its replica of {volume} is outdated; to save it in an image and "
        t"replace it, run 'hasys data volume resolve {volume} --victim {node}'",
    )


def explain_unsafe_volumes(members: Iterable[pb.Object]) -> str:
    """Return why a volume among a group's members keeps the group from being redundant, or ""."""
    for volume in (member.replicated_volume for member in members if member.HasField("replicated_volume")):
        for node, report in sorted(volume.status.copies.items()):
            if report.state == REVERTED:
                return describe_revert(node, volume.metadata.name)
            if settings := report.volume.unsafe_settings:
                text = describe_required_settings(volume.spec.drbd_resource, node, settings)
                return concat(volume.metadata.name, ": ", text)
    return ""
