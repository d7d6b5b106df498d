"""Test the state machine with random command sequences.

The invariants always hold, and a member restored from a snapshot at any point continues exactly like the others.
"""

from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.kinds import RESOURCE_KINDS, Ref, copy_object, unwrap_resource
from hasys.store import state_machine as machine_module
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Command, Mutation
from tests.support.store.builders import delay, group, operation, vip

names = st.sampled_from(["a", "b", "c"])
groups = st.sampled_from(["web", "db"])
dependencies = st.lists(names, max_size=2, unique=True)
specs = st.one_of(
    st.builds(group, groups, st.sampled_from(["n1", "n2"])),
    st.builds(delay, names, groups, st.integers(1, 3), dependencies),
    st.builds(vip, names, groups, st.sampled_from(["10.0.0.1/24", "10.0.0.1/16", "10.0.0.2/24"]), dependencies),
    st.builds(operation, names),
)
refs = st.one_of(
    st.builds(Ref, st.sampled_from(RESOURCE_KINDS), groups, names),
    st.builds(lambda name: Ref("Group", "", name), groups),
    st.builds(lambda name: Ref("Operation", "", name), names),
)


@st.composite
def statuses(draw: st.DrawFn) -> Mutation:
    """Generate a status write: an assignment, an operation state or a resource report."""
    obj = draw(specs)
    node, epoch = draw(st.sampled_from(["", "n1", "n2"])), draw(st.integers(0, 4))
    if obj.HasField("group"):
        obj.group.status.assignment.node = node
        obj.group.status.assignment.epoch = epoch
    elif obj.HasField("operation"):
        obj.operation.status.state = draw(st.sampled_from(["Running", "Succeeded", "Failed"]))
    else:
        resource = unwrap_resource(obj)
        assert resource is not None
        resource.status.CopyFrom(pb.ResourceStatus(node=node, epoch=epoch, gone=draw(st.booleans())))
    return Mutation(put_status=obj)


mutations = st.one_of(
    st.builds(lambda obj, absent: Mutation(put_spec=obj, expect_absent=absent), specs, st.booleans()),
    statuses(),
    st.builds(lambda ref, purge: Mutation(delete=ref.key(), purge=purge), refs, st.booleans()),
    st.builds(lambda text: Mutation(record=pb.Event(reason=text)), names),
)
commands = st.builds(
    lambda number, parts: Command(id=f"c{number}", mutations=parts), st.integers(0, 30), st.lists(mutations, max_size=3)
)


def check_invariants(machine: ClusterStateMachine) -> None:
    """Assert the invariants that must hold after every command."""
    objects = machine.list()
    addresses = Counter(obj.virtual_ip.spec.address.partition("/")[0] for obj in objects if obj.HasField("virtual_ip"))
    assert all(count == 1 for count in addresses.values())
    for name in ("web", "db"):
        members = machine.members_of(name)
        assert not members or machine.group(name) is not None
        assert max(Counter(ref.name for ref in members).values(), default=1) == 1
        resources = [resource for obj in members.values() if (resource := unwrap_resource(obj)) is not None]
        graph = {
            resource.metadata.name: list(resource.spec.after)
            for resource in resources
            if not resource.metadata.HasField("deleting")
        }
        assert all(other in graph for after in graph.values() for other in after)
        assert find_cycle(graph) == []


@settings(max_examples=150, deadline=None)
@given(st.lists(commands, max_size=40), st.integers(0, 39))
def test_restored_member_matches_member_that_applied_every_command(history: list[Command], restore_index: int) -> None:
    reference, restored = ClusterStateMachine(), ClusterStateMachine()
    saved_limits = machine_module.MAX_EVENTS, machine_module.MAX_FINISHED_OPERATIONS
    machine_module.MAX_EVENTS, machine_module.MAX_FINISHED_OPERATIONS = 3, 1
    try:
        for index, command in enumerate(history, start=1):
            data = command.SerializeToString()
            outcome = reference.apply(index, data)
            if index <= restore_index:
                restored.restore(index, reference.snapshot())
            else:
                assert restored.apply(index, data) == outcome
            check_invariants(reference)
        if history:
            assert restored.snapshot() == reference.snapshot()
    finally:
        machine_module.MAX_EVENTS, machine_module.MAX_FINISHED_OPERATIONS = saved_limits


@settings(max_examples=50, deadline=None)
@given(st.lists(commands, max_size=15))
def test_stored_objects_are_replaced_and_never_mutated(history: list[Command]) -> None:
    machine = ClusterStateMachine()
    returned: list[tuple[pb.Object, pb.Object]] = []
    for index, command in enumerate(history, start=1):
        machine.apply(index, command.SerializeToString())
        returned += [(obj, copy_object(obj)) for obj in machine.list()]
    assert all(obj == original for obj, original in returned)
