"""The ReplicatedVolume kind: a file system on a volume that DRBD replicates."""

from hasys.api.schema.kinds.base import Column, ResourceKind
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.data_holders import DataHolders, of_replica_record
from hasys.v1 import objects_pb2 as pb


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
    unmount_timeout=lambda volume: duration_field_seconds(volume.spec, "unmount_timeout"),
    columns=(
        Column("RESOURCE", lambda volume: volume.spec.drbd_resource),
        Column("DEVICE", lambda volume: volume.spec.device),
        Column("MOUNTPOINT", lambda volume: volume.spec.mount_point),
    ),
    is_bound_to_site=True,
)
