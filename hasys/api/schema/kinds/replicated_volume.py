"""The ReplicatedVolume kind: a file system on a volume that DRBD replicates."""

from collections.abc import Iterable, Sequence

from hasys.api.schema.kinds.base import Column, ResourceKind
from hasys.api.schema.kinds.postgresql import REPLICA_STATES
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, msg
from hasys.model.data_holders import DataHolders, of_replica_record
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


def describe_revert_refusal(node: str, volume: str, others: Sequence[str]) -> str:
    """Return why a reverted replica is not promoted, with the way out if the other replicas are lost."""
    way_out = msg(
        "replicated_volume.accept_revert",
        "if {other} is gone for good, give up the writes since the snapshot with 'hasys data volume resolve {volume} "
        "--victim {other} --accept-loss'",
        volume=volume,
        other=next(iter(others), "NODE"),
    )
    return concat(describe_revert(node, volume), "; ", way_out)


def explain_reverted_volumes(members: Iterable[pb.Object]) -> str:
    """Return which replica of a volume among a group's members was reverted to a snapshot, or ""."""
    volumes = (member.replicated_volume for member in members if member.HasField("replicated_volume"))
    return next((describe_revert(node, v.metadata.name) for v in volumes for node in list_reverted_nodes(v)), "")


def explain_unsafe_volumes(members: Iterable[pb.Object]) -> str:
    """Return which settings a volume among a group's members lacks, or ""."""
    for volume in (member.replicated_volume for member in members if member.HasField("replicated_volume")):
        for node, report in sorted(volume.status.copies.items()):
            if settings := report.volume.unsafe_settings:
                text = describe_required_settings(volume.spec.drbd_resource, node, settings)
                return concat(volume.metadata.name, ": ", text)
    return ""


def _describe_salvage(node: str, _entry_id: str, location: str) -> str:
    return msg(
        "quarantine_restore.volume",
        "hasys cannot put the image of a volume back; on {node}, run 'mount -o loop {path} /mnt', copy the files "
        "that you need from /mnt into the volume on the Active, and run 'umount /mnt'",
        node=node,
        path=shell_word(location),
    )


def _read_holders(group: pb.Group, volume: pb.ReplicatedVolume) -> DataHolders:
    record = group.status.copies.get(volume.metadata.name, pb.Copies())
    return of_replica_record(record, is_orphaned=record.system != volume.metadata.uid)


KIND = ResourceKind[pb.ReplicatedVolume](
    name="ReplicatedVolume",
    field="replicated_volume",
    plural="replicatedvolumes",
    aliases=("volume", "volumes", "drbd"),
    message=pb.ReplicatedVolume,
    describe_salvage=_describe_salvage,
    check_in_state=lambda ref, volume, state: state.check_no_mount_conflict(ref, volume, "spec.mountPoint"),
    farm_obstacle=msg("validation.farm_mount", "every node would mount it"),
    claims=lambda volume: {"device": volume.spec.device, "drbdResource": volume.spec.drbd_resource},
    mount_point=lambda volume: volume.spec.mount_point,
    read_holders=_read_holders,
    editable=("promoteTimeout", "checkTimeout", "mountTimeout", "killAfter", "unmountTimeout"),
    handover_needs_leader=True,  # Only an agent can demote it, and a split brain has no quarantine.
    has_owned_record=True,
    replica_states=REPLICA_STATES,
    unmount_timeout=lambda volume: duration_field_seconds(volume.spec, "unmount_timeout"),
    columns=(
        Column("RESOURCE", lambda volume: volume.spec.drbd_resource),
        Column("DEVICE", lambda volume: volume.spec.device),
        Column("MOUNTPOINT", lambda volume: volume.spec.mount_point),
    ),
    is_bound_to_site=True,
)
