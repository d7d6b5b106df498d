"""Test that a farm has one instance group on each of its nodes, and that the instances follow the farm."""

import pytest

from hasys.api.schema.kinds import Ref, copy_object, unwrap
from hasys.conversion.placement_input import group_of
from hasys.model.cluster_view import ClusterView, Node, NodeObservation
from hasys.model.farm_bucket_sets import ALL_BUCKETS, to_hex
from hasys.model.timing import LEGACY_PROFILES
from hasys.placement.farms import explain_no_clients
from hasys.store.leader.farm_instance_controller import FarmReconciler
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.v1.store_pb2 import Mutation
from tests.support.messages import has_message
from tests.support.store.builders import CommandLog, delay, group, vip

NODES = ("n1", "n2", "n3")
INSTANCES = ["web@n1", "web@n2", "web@n3"]
LOW_BUCKETS, HIGH_BUCKETS = (1 << 128) - 1, ALL_BUCKETS & ~((1 << 128) - 1)


class Farm(CommandLog):
    """A store with a farm and its instances, and the reconciler that a leader runs for them."""

    def __init__(self) -> None:
        super().__init__(ClusterStateMachine())
        self.reconciler = FarmReconciler(self.machine)
        self.lost: set[str] = set()
        self.serving: set[str] = set()
        self.must_put(group("web", *NODES, farm=True), vip(), delay("app"))

    def view(self) -> ClusterView:
        serving = frozenset(self.serving)
        observation = NodeObservation(
            last_heard=100.0, confirmed=100.0, armed=True, agent_alive=True, boot_id="b", serving=serving
        )
        nodes = {n: Node(n, seen=NodeObservation() if n in self.lost else observation) for n in NODES}
        groups = {
            (g := obj.group).metadata.name: group_of(g, self.machine.members_of(g.metadata.name))
            for obj in self.machine.list("Group")
        }
        restarting = self.reconciler.restarting_instances
        return ClusterView(
            LEGACY_PROFILES["default"], 0.0, 0.0, 100.0, nodes=nodes, groups=groups, changing_instances=restarting
        )

    def reconcile(self) -> list[str]:
        """Apply the reconciler's next command and return the names of the groups that it changed."""
        command = self.reconciler.build_next_store_command(self.view())
        if command is None:
            return []
        self.index += 1
        response = self.machine.apply(self.index, command.SerializeToString())
        outcome = store_pb2.Outcome.FromString(response)
        assert outcome.done, outcome.message
        refs = [Ref.of_key(m.delete) if m.HasField("delete") else _ref(m) for m in command.mutations]
        return sorted({ref.group or ref.name for ref in refs})

    def mark_serving(self, *instances: str) -> None:
        """Simulate that the nodes of ``instances`` have started all their current resources."""
        self.serving |= {*instances}
        for name in instances:
            node = name.partition("@")[2]
            if not self.stored(Ref("Group", "", name)).group.status.assignment.node:
                self.assign(name, node=node, epoch=1)
            for obj in self.machine.members_of(name).values():
                new = copy_object(obj)
                resource = unwrap(new)
                generation = resource.metadata.generation
                status = pb.ResourceStatus(node=node, epoch=1, state="Running", observed_generation=generation)
                resource.status.CopyFrom(status)
                self.apply(Mutation(put_status=new))

    def set_shares(self, **shares: int) -> None:
        """Store the buckets of each node, given as keyword arguments."""
        new = copy_object(self.stored(Ref("Group", "", "web")))
        new.group.status.farm.ClearField("shares")
        for node, buckets in shares.items():
            new.group.status.farm.shares[node] = to_hex(buckets)
        self.apply(Mutation(put_status=new))

    def delay_seconds(self, name: str) -> int:
        return self.stored(Ref("Delay", name, "app")).delay.spec.duration.seconds


def _ref(mutation: Mutation) -> Ref:
    obj = mutation.put_spec if mutation.HasField("put_spec") else mutation.put_status
    field = obj.WhichOneof("kind")
    assert field is not None
    meta = getattr(obj, field).metadata
    return Ref(field, meta.group, meta.name)


@pytest.fixture
def farm() -> Farm:
    new_farm = Farm()
    assert new_farm.reconcile() == ["web", *INSTANCES]
    return new_farm


def test_farm_gets_instance_with_all_resources_on_each_node(farm: Farm) -> None:
    assert farm.reconcile() == []
    for name in INSTANCES:
        instance = farm.stored(Ref("Group", "", name)).group
        assert (instance.metadata.owner, [n.name for n in instance.spec.nodes]) == ("web", [name.partition("@")[2]])
        assert {ref.name for ref in farm.machine.members_of(name)} == {"ip", "app"}
    assert farm.stored(Ref("Group", "", "web")).group.status.farm.seed


def test_change_rolls_out_to_one_serving_instance_at_a_time(farm: Farm) -> None:
    farm.mark_serving(*INSTANCES)
    farm.must_put(delay("app", seconds=7))
    assert farm.reconcile() == ["web@n1"]
    assert farm.reconcile() == []  # n1 has not yet reported running with the change
    farm.mark_serving("web@n1")
    assert farm.reconcile() == ["web@n2"]
    farm.mark_serving("web@n2")
    assert farm.reconcile() == ["web@n3"]
    assert [farm.delay_seconds(name) for name in INSTANCES] == [7, 7, 7]


def test_rollout_starts_with_instance_that_is_not_serving(farm: Farm) -> None:
    farm.mark_serving("web@n1", "web@n2")
    farm.must_put(delay("app", seconds=7))
    assert farm.reconcile() == ["web@n3"]
    assert farm.reconcile() == []  # n3 is not running the change, so the others keep the old spec
    assert [farm.delay_seconds(name) for name in INSTANCES] == [1, 1, 7]


def test_lost_node_does_not_block_rollout(farm: Farm) -> None:
    farm.mark_serving(*INSTANCES)
    farm.lost = {"n1"}
    farm.must_put(delay("app", seconds=7))
    assert farm.reconcile() == ["web@n1"]
    assert farm.reconcile() == ["web@n2"]


def test_resource_deleted_from_farm_is_deleted_from_instances(farm: Farm) -> None:
    farm.delete(Ref("Delay", "web", "app"))
    assert farm.reconcile() == INSTANCES
    assert [ref.name for ref in farm.machine.members_of("web@n2")] == ["ip"]


def test_instances_follow_nodes_that_leave_and_join_farm(farm: Farm) -> None:
    farm.must_put(group("web", "n1", "n3", farm=True))
    assert farm.reconcile() == ["web@n2"]
    assert farm.machine.group("web@n2") is None
    farm.must_put(group("web", *NODES, farm=True))
    assert farm.reconcile() == ["web@n2"]


def test_instances_are_deleted_with_their_farm(farm: Farm) -> None:
    farm.delete(Ref("Group", "", "web"))
    while farm.reconcile():
        pass
    assert farm.machine.list("Group") == []


def program(*command: str) -> pb.Object:
    app = pb.Object()
    app.application.metadata.CopyFrom(pb.Metadata(name="nginx", group="web"))
    app.application.spec.run.command.extend(command)
    return app


def test_clients_are_moved_away_before_change_restarts_application(farm: Farm) -> None:
    farm.must_put(program("nginx"))
    assert farm.reconcile() == INSTANCES
    farm.mark_serving(*INSTANCES)
    assert farm.reconcile() == []
    farm.set_shares(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.must_put(program("nginx", "-v"))
    assert farm.reconcile() == ["web@n3"], "the instance that serves no clients"
    farm.mark_serving("web@n3")

    assert farm.reconcile() == []
    assert farm.reconciler.restarting_instances == {"web@n1"}
    assert has_message(explain_no_clients(farm.view().groups["web@n1"], farm.view()), "placement.instance_restarting")
    farm.set_shares(n2=HIGH_BUCKETS, n3=LOW_BUCKETS)
    assert farm.reconcile() == ["web@n1"]
    farm.serving -= {"web@n1"}
    assert farm.reconcile() == []
    assert farm.reconciler.restarting_instances == {"web@n1"}, "until it serves again"
    farm.mark_serving("web@n1")
    assert farm.reconcile() == []
    assert farm.reconciler.restarting_instances == {"web@n2"}


def test_change_without_restart_moves_no_clients(farm: Farm) -> None:
    farm.must_put(program("nginx"))
    farm.reconcile()
    farm.mark_serving(*INSTANCES)
    farm.set_shares(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    updated = program("nginx")
    updated.application.spec.restart.retries = 7
    farm.must_put(updated)
    while changed := farm.reconcile():
        assert farm.reconciler.restarting_instances == frozenset()
        farm.mark_serving(*changed)
