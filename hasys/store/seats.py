"""Keeps the seats of each farm like the farm: the leader compares them when it looks, and writes one step at a time.

What is new comes at once. What changes reaches one serving seat after the other, the next when the last serves again:
a farm is never changed as a whole, and a change with which nothing runs ends at the first node. Where it ends what
runs, the clients go elsewhere first.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Iterator, Mapping, Sequence

from hasys.api.schema.claims import find_replaced
from hasys.api.schema.convert import now
from hasys.api.schema.farms import has_same_config, instance_objects, interrupts_clients
from hasys.api.schema.kinds import Ref, copy_object, resource_in, unwrap
from hasys.model.farms import farm_of, instance_name
from hasys.model.view import ClusterView
from hasys.placement import farms
from hasys.store.machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

GroupObjects = Mapping[Ref, pb.Object]


class FarmReconciler:
    """One per store process. A farm that was as it should be is compared again when something of it changed."""

    def __init__(self, machine: ClusterStateMachine) -> None:
        self._machine = machine
        self._up_to_date: set[str] = set()
        self._restarting: dict[str, str] = {}
        """Farm -> its seat where a change ends what runs, until it serves again."""
        self.next_check_at = math.inf
        """When the clients of such a seat have had their time."""
        machine.subscribe(self._on_change)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self._up_to_date.clear()
        for change in changes:
            self._up_to_date.discard(farm_of(change.ref.group or change.ref.name))

    @property
    def restarting_instances(self) -> frozenset[str]:
        """For :class:`ClusterView`."""
        return frozenset(self._restarting.values())

    def next_command(self, view: ClusterView) -> store_pb2.Command | None:
        """The next write; None: all is as it should be, or one seat has to serve first."""
        machine, self.next_check_at = self._machine, math.inf
        if not view.farms:
            return None
        self._restarting = {farm: instance for farm, instance in self._restarting.items() if farm in view.groups}
        command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
        for name, group in view.groups.items():
            if group.owner:
                _remove_orphan(command, machine, view, name)
            elif group.farm and not group.deleting and name not in self._up_to_date:
                farm = machine.group(name)
                if farm is not None and not self._reconcile_farm(command, view, farm):
                    self._up_to_date.add(name)
            if command.mutations:
                return command
        return None

    def _reconcile_farm(self, command: store_pb2.Command, view: ClusterView, farm: pb.Group) -> bool:
        """Add the farm's next step. Is anything not yet as it should be?"""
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
        if restarting in desired and restarting not in outdated and _must_serve_first(machine, view, restarting):
            self._restarting[name] = restarting
        idle = [instance for instance in outdated if not farms.is_serving(view.groups[instance], view)]
        if idle or not any(
            _must_serve_first(machine, view, instance) for instance in desired if instance not in outdated
        ):
            for instance in idle or sorted(outdated, key=lambda instance: _rollout_order(view, farm, instance))[:1]:
                if instance not in idle and _is_disruptive(machine, instance, desired[instance]):
                    self._restarting[name] = instance
                    if not farms.is_drained(view.groups[instance], view):
                        self.next_check_at = min(self.next_check_at, farms.drain_deadline(view.groups[instance], view))
                        continue
                command.mutations.extend(_pending_mutations(machine, instance, desired[instance]))
        return bool(outdated) or name in self._restarting


def _remove_orphan(command: store_pb2.Command, machine: ClusterStateMachine, view: ClusterView, name: str) -> None:
    """The farm has gone, or has left the node: its clients there have their time."""
    group, farm = view.groups[name], view.groups.get(farm_of(name))
    node = group.candidates[0].node
    if group.deleting or (farm is not None and farm.farm and not farm.deleting and farm.candidate(node)):
        return
    if farm is None or not farm.farm or farm.deleting or farms.is_drained(group, view):
        stored = machine.group(name)
        if stored is not None:
            command.mutations.add(delete=Ref("Group", "", name).key())


def _ensure_hash_seed(command: store_pb2.Command, farm: pb.Group) -> None:
    """Its hash: all nodes must have the same, and nobody else may know which client goes where."""
    if not farm.status.farm.seed:
        obj = pb.Object(group=farm)
        obj.group.status.farm.seed = secrets.randbelow(2**32 - 1) + 1
        command.mutations.add(put_status=obj, expect_version=farm.metadata.resource_version)


def _rollout_order(view: ClusterView, farm: pb.Group, name: str) -> tuple[bool, bool]:
    """Whose turn comes later: first who has no clients already, the relay at the end."""
    farm_view, node = view.groups[farm.metadata.name], view.groups[name].candidates[0].node
    return bool(farm_view.record.shares.get(node)), farm_view.assignment.node == node


def _is_disruptive(machine: ClusterStateMachine, name: str, desired: GroupObjects) -> bool:
    """Would the change end something that runs?"""
    return any(interrupts_clients(obj, desired.get(ref)) for ref, obj in machine.members_of(name).items())


def _must_serve_first(machine: ClusterStateMachine, view: ClusterView, name: str) -> bool:
    """Has the seat been changed, and has yet to show that it serves? Not if its node or an operator is the reason."""
    group = view.groups[name]
    if farms.is_excused(group, view):
        return False
    return not farms.is_serving(group, view) or any(_has_stale_status(obj) for obj in machine.members_of(name).values())


def _has_stale_status(obj: pb.Object) -> bool:
    """What its node says of it is about an earlier spec."""
    reported = resource_in(obj)
    return reported is not None and reported.status.observed_generation < reported.metadata.generation


def blocking_instance(machine: ClusterStateMachine, view: ClusterView, farm: pb.Group) -> str:
    """The seat that keeps a change from the others; empty: none does."""
    members, name = machine.members_of(farm.metadata.name), farm.metadata.name
    desired = {instance_name(name, node.name): instance_objects(farm, members, node.name) for node in farm.spec.nodes}
    if any(instance not in view.groups for instance in desired):
        return ""
    outdated = {
        instance for instance, objects in desired.items() if any(_pending_mutations(machine, instance, objects))
    }
    blocking = (
        instance for instance in desired if instance not in outdated and _must_serve_first(machine, view, instance)
    )
    return next(blocking, "") if outdated else ""


def _pending_mutations(machine: ClusterStateMachine, name: str, desired: GroupObjects) -> Iterator[store_pb2.Mutation]:
    """What makes the seat as it should be; nothing while something that it will have again is still going."""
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
