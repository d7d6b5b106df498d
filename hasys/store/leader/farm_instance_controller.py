"""Keep the instances of each farm consistent with the farm's spec, one write per reconcile pass.

New instances are created at once. A change is rolled out to one serving instance at a time, and the next follows only
when the previous one serves again. A farm is therefore never changed all at once, and a broken change stops at the
first node. If a change interrupts running resources, the instance's clients are drained first.
"""

import math
import secrets
from collections.abc import Iterator, Mapping, Sequence

from hasys.api.schema.farm_expansion import has_same_config, instance_objects, interrupts_clients
from hasys.api.schema.kinds import Ref, copy_object, unwrap, unwrap_resource
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.schema.resource_claims import find_replaced
from hasys.model.cluster_view import ClusterView
from hasys.model.farm_names import farm_of, instance_name
from hasys.placement import farms
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

GroupObjects = Mapping[Ref, pb.Object]


class FarmReconciler:
    """Creates, updates and deletes farm instances. There is one instance of this class per store process.

    A farm that was up to date is compared again only after one of its objects has changed.
    """

    def __init__(self, machine: ClusterStateMachine) -> None:
        self._machine = machine
        self._up_to_date: set[str] = set()
        self._restarting: dict[str, str] = {}
        """For each farm, the instance that a disruptive change is being applied to, until it serves again."""
        self.next_check_at = math.inf
        """The time at which the drain period of such an instance ends."""
        machine.subscribe(self._on_change)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self._up_to_date.clear()
        for change in changes:
            self._up_to_date.discard(farm_of(change.ref.group or change.ref.name))

    @property
    def restarting_instances(self) -> frozenset[str]:
        """The instances that are undergoing a disruptive change, for the :class:`ClusterView`."""
        return frozenset(self._restarting.values())

    def build_next_store_command(self, view: ClusterView) -> store_pb2.Command | None:
        """Return the next write, or None if all farms are up to date or an instance must serve again first."""
        machine, self.next_check_at = self._machine, math.inf
        self._restarting = {farm: instance for farm, instance in self._restarting.items() if farm in view.groups}
        command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
        for name, group in view.groups.items():
            if group.owner:
                _remove_orphaned_instance(command, machine, view, name)
            elif group.farm and not group.deleting and name not in self._up_to_date:
                farm = machine.group(name)
                if farm is not None and not self._reconcile_farm(command, view, farm):
                    self._up_to_date.add(name)
            if command.mutations:
                return command
        return None

    def _reconcile_farm(self, command: store_pb2.Command, view: ClusterView, farm: pb.Group) -> bool:
        """Add the farm's next step to the command. Return whether the farm is still not up to date."""
        machine, name = self._machine, farm.metadata.name
        members = machine.members_of(name)
        desired = {
            instance_name(name, node.name): instance_objects(farm, members, node.name) for node in farm.spec.nodes
        }
        missing = [instance for instance in desired if machine.group(instance) is None]
        if missing:
            _ensure_hash_seed(command, farm)
            for instance in missing:
                for obj in desired[instance].values():
                    command.mutations.add(put_spec=obj, expect_absent=True)
            return True
        outdated = [
            instance for instance, objects in desired.items() if any(_pending_mutations(machine, instance, objects))
        ]
        restarting = self._restarting.pop(name, "")
        if restarting in desired and restarting not in outdated and _must_rollout_wait_for(machine, view, restarting):
            self._restarting[name] = restarting
        idle = [instance for instance in outdated if not farms.is_serving(view.groups[instance], view)]
        if idle or not any(
            _must_rollout_wait_for(machine, view, instance) for instance in desired if instance not in outdated
        ):
            for instance in idle or sorted(outdated, key=lambda instance: _rollout_order(view, farm, instance))[:1]:
                if instance not in idle and _is_disruptive(machine, instance, desired[instance]):
                    self._restarting[name] = instance
                    if not farms.has_drain_time_elapsed(view.groups[instance], view):
                        self.next_check_at = min(self.next_check_at, farms.drain_deadline(view.groups[instance], view))
                        continue
                command.mutations.extend(_pending_mutations(machine, instance, desired[instance]))
        return bool(outdated) or name in self._restarting


def _remove_orphaned_instance(
    command: store_pb2.Command, machine: ClusterStateMachine, view: ClusterView, name: str
) -> None:
    """Delete an instance whose farm is gone, or whose node has left the farm and has been drained of clients."""
    group, farm = view.groups[name], view.groups.get(farm_of(name))
    node = group.candidates[0].node
    if group.deleting or (farm is not None and farm.farm and not farm.deleting and farm.find_candidate(node)):
        return
    if farm is None or not farm.farm or farm.deleting or farms.has_drain_time_elapsed(group, view):
        stored = machine.group(name)
        if stored is not None:
            command.mutations.add(delete=Ref("Group", "", name).key())


def _ensure_hash_seed(command: store_pb2.Command, farm: pb.Group) -> None:
    """Give the farm a random hash seed. All nodes must share it, and outsiders must not predict where a client goes."""
    if not farm.status.farm.seed:
        obj = pb.Object(group=farm)
        obj.group.status.farm.seed = secrets.randbelow(2**32 - 1) + 1
        command.mutations.add(put_status=obj, expect_version=farm.metadata.resource_version)


def _rollout_order(view: ClusterView, farm: pb.Group, name: str) -> tuple[bool, bool]:
    """Return a farm instance's sort key for a rollout: those without clients first, the relay node's last.

    The relay is the node that answers ARP for the farm's address and forwards the frames to all nodes of the farm.
    """
    farm_view, node = view.groups[farm.metadata.name], view.groups[name].candidates[0].node
    return bool(farm_view.record.shares.get(node)), farm_view.assignment.node == node


def _is_disruptive(machine: ClusterStateMachine, name: str, desired: GroupObjects) -> bool:
    """Return whether the change would stop a running resource."""
    return any(interrupts_clients(obj, desired.get(ref)) for ref, obj in machine.members_of(name).items())


def _must_rollout_wait_for(machine: ClusterStateMachine, view: ClusterView, name: str) -> bool:
    """Return whether the rollout must wait for this instance to serve with its current spec.

    It does not wait if the node or an operator is the reason why the instance does not serve.
    """
    group = view.groups[name]
    if farms.is_expected_not_to_serve(group, view):
        return False
    return not farms.is_serving(group, view) or any(_has_stale_status(obj) for obj in machine.members_of(name).values())


def _has_stale_status(obj: pb.Object) -> bool:
    """Return whether a resource's status refers to an earlier spec."""
    reported = unwrap_resource(obj)
    return reported is not None and reported.status.observed_generation < reported.metadata.generation


def instance_blocking_rollout(machine: ClusterStateMachine, view: ClusterView, farm: pb.Group) -> str:
    """Return the instance that holds up the rollout of a change to the others, or ""."""
    members, name = machine.members_of(farm.metadata.name), farm.metadata.name
    desired = {instance_name(name, node.name): instance_objects(farm, members, node.name) for node in farm.spec.nodes}
    if any(instance not in view.groups for instance in desired):
        return ""
    outdated = {
        instance for instance, objects in desired.items() if any(_pending_mutations(machine, instance, objects))
    }
    blocking = (
        instance for instance in desired if instance not in outdated and _must_rollout_wait_for(machine, view, instance)
    )
    return next(blocking, "") if outdated else ""


def _pending_mutations(machine: ClusterStateMachine, name: str, desired: GroupObjects) -> Iterator[store_pb2.Mutation]:
    """Yield the mutations that bring an instance up to date; none while an object that it needs is being deleted."""
    group_ref = Ref("Group", "", name)
    stored = {ref: obj for ref in (group_ref,) if (obj := machine.get(ref)) is not None} | dict(
        machine.members_of(name)
    )
    deleting = {ref for ref, obj in stored.items() if unwrap(obj).metadata.HasField("deleting")}
    if deleting & desired.keys():
        return
    surplus = [ref for ref in stored if ref not in desired and ref not in deleting]
    superseded = find_replaced(list(desired.values()), machine, surplus)
    for ref in superseded:
        yield store_pb2.Mutation(delete=ref.key(), purge=True)
    for ref in surplus:
        if ref not in superseded:
            yield store_pb2.Mutation(delete=ref.key())
    for ref, obj in desired.items():
        old = stored.get(ref)
        if old is None:
            yield store_pb2.Mutation(put_spec=obj, expect_absent=True)
        elif not has_same_config(old, obj):
            new = copy_object(obj)
            yield store_pb2.Mutation(put_spec=new, expect_version=unwrap(old).metadata.resource_version)
