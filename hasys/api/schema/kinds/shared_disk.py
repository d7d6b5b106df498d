"""The SharedDisk kind: a file system on storage that several nodes can reach."""

from hasys.api.schema.kinds.base import Column, ResourceKind
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.model.lost_node_hazard import Hazard
from hasys.v1 import objects_pb2 as pb


def _complete_spec(disk: pb.SharedDisk, stored: pb.SharedDisk | None) -> None:
    """Reserve a new disk. Keep the setting of a stored one, so that a manifest without the field changes nothing."""
    if disk.spec.HasField("reservation"):
        return
    if stored is None:
        disk.spec.reservation = pb.SharedDiskSpec.Auto
    elif stored.spec.HasField("reservation"):
        disk.spec.reservation = stored.spec.reservation


def _find_hazard(disk: pb.SharedDisk) -> Hazard:
    is_accepted = disk.spec.HasField("reservation") and disk.spec.reservation == pb.SharedDiskSpec.Disabled
    return Hazard.PAUSE if disk.status.unreserved_in_guest and not is_accepted else Hazard.NONE


KIND = ResourceKind[pb.SharedDisk](
    name="SharedDisk",
    field="shared_disk",
    plural="shareddisks",
    aliases=("disk", "disks"),
    message=pb.SharedDisk,
    shared_device=lambda resource: resource.spec.device,
    may_be_reserved=lambda resource: resource.spec.HasField("reservation"),
    mounts_shared_storage=lambda disk: True,
    find_hazard=_find_hazard,
    complete_spec=_complete_spec,
    check_in_state=lambda ref, disk, state: state.check_no_mount_conflict(ref, disk, "spec.mountPoint"),
    farm_obstacle=msg("validation.farm_mount", "every node would mount it"),
    claims=lambda disk: {"device": disk.spec.device},
    mount_point=lambda disk: disk.spec.mount_point,
    editable=("checkTimeout", "mountTimeout", "killAfter", "unmountTimeout"),
    unmount_timeout=lambda disk: duration_field_seconds(disk.spec, "unmount_timeout"),
    columns=(Column("DEVICE", lambda disk: disk.spec.device), Column("MOUNTPOINT", lambda disk: disk.spec.mount_point)),
    is_bound_to_site=True,
)
