"""The ReplicatedDirectory kind: a directory that hasys replicates to each node of its group."""

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.config_file_start_order import check_config_file_start_order
from hasys.api.schema.kinds.base import Column, Ref, Resource, ResourceKind
from hasys.model.coded_messages import msg
from hasys.model.data_holders import DataHolders, of_in_sync_set
from hasys.model.in_sync_set import CopySet
from hasys.model.weekly_hours import WeeklyHours
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def compare_hours_of(spec: pb.ReplicatedDirectorySpec) -> WeeklyHours:
    """Return the hours in which a directory's regular verification may run."""
    hours = spec.compare_hours
    return WeeklyHours(tuple(hours.days), hours.begin, hours.end, hours.time_zone)


def select_directories(objects: Iterable[pb.Object]) -> list[pb.ReplicatedDirectory]:
    return [obj.replicated_directory for obj in objects if obj.HasField("replicated_directory")]


def read_common_holders(group: pb.Group, resources: Iterable[Resource]) -> DataHolders:
    """Return the holders of the directories among ``resources``. The in-sync set outlasts the last directory."""
    directories = (resource for resource in resources if isinstance(resource, pb.ReplicatedDirectory))
    active = [directory for directory in directories if not directory.metadata.HasField("deleting")]
    return read_in_sync_set(group, active) if active else DataHolders()


def read_in_sync_set(group: pb.Group, directories: Sequence[pb.ReplicatedDirectory]) -> DataHolders:
    """Return the holders according to the group's in-sync set and the reports about these directories."""
    stored = group.status.directories
    return of_in_sync_set(
        CopySet(dict(stored.members), stored.writer, permitted=stored.permitted),
        {node: report.directory.life for item in directories for node, report in item.status.copies.items()},
        is_partial=not all(item.status.copies for item in directories),
    )


def list_unconfirmed_members(group: pb.Group, directories: Sequence[pb.ReplicatedDirectory]) -> list[str]:
    """Return the Standbys in the in-sync set that have not reported a complete resync with the present primary."""
    record = group.status.directories

    def has_all(node: str) -> bool:
        reports = (item.status.copies.get(node, pb.CopyStatus()).directory.notes for item in directories)
        return all((n.line, n.copies.begun, n.joining) == (record.line, record.begun, False) for n in reports)

    return [node for node in record.members if record.writer not in ("", node) and not has_all(node)]


def _check_spec(directory: pb.ReplicatedDirectory) -> Iterator[Problem]:
    for field, problem in compare_hours_of(directory.spec).find_problems():
        yield f"spec.compareHours.{field}", problem


def _check_against_state(ref: Ref, directory: pb.ReplicatedDirectory, state: PendingState) -> Iterator[Problem]:
    yield from state.check_no_mount_conflict(ref, directory, "spec.path")
    yield from state.check_node_in_group(ref, directory.spec.first_copy, "spec.firstCopy")
    yield from check_config_file_start_order(ref, state)


def _format_replicas(directory: pb.ReplicatedDirectory) -> str:
    return " ".join(f"{node}:{state}" for node, state in _replica_states(directory.status))


def _replica_states(status: pb.ResourceStatus) -> Iterator[tuple[str, str]]:
    """Yield the node and state of each replica of a replicated directory.

    The primary's view of a replica takes precedence over the state that the replica reports itself.
    """
    primary_view = {
        node: o for c in status.copies.values() if c.state == "Writing" for node, o in c.directory.others.items()
    }
    for node, replica in sorted(status.copies.items()):
        peer = primary_view.get(node)
        is_following = peer is not None and peer.far and peer.HasField("until")
        yield (
            node,
            replica.state if peer is None else "InStep" if peer.in_step else "Following" if is_following else "Behind",
        )


KIND = ResourceKind[pb.ReplicatedDirectory](
    name="ReplicatedDirectory",
    field="replicated_directory",
    plural="replicateddirectories",
    aliases=("directory", "directories", "dir", "dirs"),
    message=pb.ReplicatedDirectory,
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    farm_obstacle=msg("validation.farm_directory", "every node would write to it"),
    mount_point=lambda directory: directory.spec.path,
    replicated_path=lambda directory: directory.spec.path,
    has_replicas=True,
    replica_states=("Receiving", "Beginning", "Writing", "Broken"),
    read_holders=lambda group, directory: read_common_holders(group, [directory]),
    is_backed_up=lambda directory: True,
    editable=("compareEvery", "compareHours", "compareLimit", "joinLimit"),
    can_freeze=lambda resource: True,
    columns=(
        Column("PATH", lambda directory: directory.spec.path),
        Column("MODE", lambda directory: pb.ReplicatedDirectorySpec.WriteMode.Name(directory.spec.write_mode)),
    ),
    status_columns=(Column("COPIES", _format_replicas),),
)
