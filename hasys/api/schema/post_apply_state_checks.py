"""The state that results from an apply request, and the checks against it that several kinds of resource share."""

from collections.abc import Collection, Iterator, Mapping

from hasys.api.schema.field_rules import Problem
from hasys.api.schema.kinds import RESOURCES, Ref, Resource, ref_of, unwrap_resource
from hasys.api.schema.resource_claims import (
    StateReader,
    can_share_node,
    exclusive_claims_of,
    is_going_away,
    mount_point_of,
    mount_points_overlap,
)
from hasys.model.coded_messages import msg
from hasys.model.farm_names import is_instance
from hasys.v1 import objects_pb2 as pb

RESTORE_STAGE_LABEL = "restore-stage"
"""The label of a group whose return from a backup is unfinished."""
_MOUNTED_KINDS = tuple(kind.name for kind in RESOURCES.values() if kind.mount_point)


class PendingState:
    """The ``stored`` objects as they will be once the ``applied`` ones are written and the ``removed`` ones deleted.

    The ``check_`` methods yield nothing if the resource's group does not exist, which is a fault of its own.
    """

    def __init__(self, stored: StateReader, applied: Mapping[Ref, pb.Object], removed: Collection[Ref]) -> None:
        self.stored = stored
        self._applied = applied
        self._removed = removed
        self._addresses: dict[str, list[Ref]] = {}

    def group(self, name: str) -> pb.Group | None:
        applied = self._applied.get(Ref("Group", "", name))
        return applied.group if applied is not None else self.stored.group(name)

    def is_being_restored(self, name: str) -> bool:
        group = self.group(name)
        return group is not None and RESTORE_STAGE_LABEL in group.metadata.labels

    def objects(self, *kinds: str) -> Iterator[tuple[Ref, pb.Object]]:
        """Return the user-written objects of these kinds, sorted."""
        listed = (obj for kind in kinds for obj in self.stored.list(kind))
        stored = {ref: obj for obj in listed if not is_instance((ref := ref_of(obj)).group)}
        applied = {r: obj for r, obj in self._applied.items() if r.kind in kinds}
        return ((r, obj) for r, obj in sorted({**stored, **applied}.items()) if not self.is_going_away(r))

    def resources_of_group(self, group: str) -> dict[Ref, Resource]:
        """Return the resources that the group will have, with those of the input first."""
        members: dict[Ref, Resource] = {}
        for ref, obj in (*self._applied.items(), *self.stored.members_of(group).items()):
            member = unwrap_resource(obj)
            if ref.group != group or member is None or ref in members or ref in self._removed:
                continue
            if ref in self._applied or not member.metadata.HasField("deleting"):
                members[ref] = member
        return members

    def is_going_away(self, ref: Ref) -> bool:
        return is_going_away(ref, self.stored, self._removed)

    def claim_address(self, ref: Ref, address: str) -> list[Ref]:
        """Record that ``ref`` uses an IP address, and return the other resources that use it.

        These are stored resources and those recorded by earlier calls.
        """
        holders = dict.fromkeys((*self.stored.holders_of_address(address), *self._addresses.get(address, ())))
        self._addresses.setdefault(address, []).append(ref)
        return [
            other
            for other in holders
            if other != ref
            and not is_instance(other.group)
            and (other in self._applied or not self.is_going_away(other))
        ]

    def format_runnable_node_names(self) -> str:
        """Return the names of the nodes that can run groups, for a message."""
        nodes = (obj.node for obj in self.stored.list("Node"))
        names = [node.metadata.name for node in nodes if node.spec.role != pb.NodeSpec.Witness]
        return ", ".join(names) or msg("validation.initial_node_names", "the names given to 'hasys init'")

    def prune_hint(self, other: Ref, successor: Ref) -> str:
        """Return a hint to use ``--prune`` if ``other`` may be the same object under its old name."""
        renamed = other not in self._applied and other.group == successor.group
        return msg("validation.prune_hint", t"; if this replaces {other.name}, apply with --prune") if renamed else ""

    def check_node_in_group(self, ref: Ref, node: str, field: str) -> Iterator[Problem]:
        """Check that ``node``, the value of ``field``, is empty or one of the nodes of the resource's group."""
        if node and (group := self.group(ref.group)) is not None:
            nodes = [candidate.name for candidate in group.spec.nodes]
            if node not in nodes:
                yield (
                    field,
                    msg(
                        "validation.node_not_in_group",
                        "{node!r} is not a node of group {group!r}: use one of {names}",
                        node=node,
                        group=ref.group,
                        names=", ".join(nodes),
                    ),
                )

    def check_no_conflicting_claims(self, ref: Ref, member: Resource) -> Iterator[Problem]:
        """Check that no other resource of this kind uses the same exclusive value, such as a device or a path.

        Only resources that can run on the same node are compared.
        """
        for other, theirs in self._resources_sharing_a_node(ref, ref.kind):
            for field, value in exclusive_claims_of(member).items():
                if exclusive_claims_of(theirs).get(field) == value:
                    message = msg(
                        "validation.already_claimed", t"{value} is already used by {other} of group {other.group!r}"
                    )
                    yield f"spec.{field}", message + self.prune_hint(other, ref)

    def check_no_mount_conflict(self, ref: Ref, member: Resource, field: str) -> Iterator[Problem]:
        """Check that no device is mounted twice, and that the mount point in ``field`` overlaps no other on a node."""
        for other, theirs in self._resources_sharing_a_node(ref, *_MOUNTED_KINDS):
            for claim, value in exclusive_claims_of(member).items():
                if exclusive_claims_of(theirs).get(claim) == value:
                    message = msg(
                        "validation.already_claimed", t"{value} is already used by {other} of group {other.group!r}"
                    )
                    yield (
                        f"spec.{claim}",
                        msg(
                            "validation.cannot_mount_twice",
                            "{cause}: it cannot be mounted twice{hint}",
                            cause=message,
                            hint=self.prune_hint(other, ref),
                        ),
                    )
            point, their_point = mount_point_of(member), mount_point_of(theirs)
            if point is not None and their_point is not None and mount_points_overlap(point, their_point):
                yield (
                    field,
                    msg(
                        "validation.mount_points_overlap",
                        "{path} overlaps {other_path} of {other} in group {group!r}: choose another path",
                        path=point,
                        other_path=their_point,
                        other=other,
                        group=other.group,
                    ),
                )

    def _resources_sharing_a_node(self, ref: Ref, *kinds: str) -> Iterator[tuple[Ref, Resource]]:
        """Yield the other resources of these kinds that can run on the same node as ``ref``."""
        if (group := self.group(ref.group)) is None:
            return
        for other, obj in self.objects(*kinds):
            if other != ref and can_share_node(group, self.group(other.group)):
                resource = unwrap_resource(obj)
                assert resource is not None
                yield other, resource
