"""Test the record of an adoption through the API: how it begins, advances, rolls back, and locks its groups."""

import pytest

from hasys.api.schema.errors import Denied, Invalid
from hasys.api.schema.kinds import Ref
from hasys.model.errors import Refused
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.api.races import ConcurrentWriter
from tests.support.messages import has_message, pattern
from tests.support.store.builders import delay, group, vip

pytestmark = pytest.mark.anyio
NODES = ("n1", "n2")


class Handover:
    """Plays the command, the agents and the controllers of one adoption of the groups web and api."""

    def __init__(self, cluster, admin, agents) -> None:
        self.cluster, self.admin, self.agents, self.writer = cluster, admin, agents, ConcurrentWriter(cluster)

    @property
    def record(self) -> pb.Adoption:
        web, api = (self.cluster.machine.group(name).status.adoption for name in ("web", "api"))
        assert web == api
        return web

    def set_node_state(self, name: str, state: str) -> None:
        node = pb.Object(node=self.cluster.machine.node(name))
        node.node.status.state = state
        self.writer.write(store_pb2.Mutation(put_status=node))

    def run_groups_on(self, node: str) -> None:
        for name in ("web", "api"):
            obj = pb.Object(group=self.cluster.machine.group(name))
            obj.group.status.assignment.node, obj.group.status.phase = node, "Running"
            obj.group.status.assignment.epoch += 1
            self.writer.write(store_pb2.Mutation(put_status=obj))

    async def begin(self, holder: str = "n1") -> None:
        record = pb.Adoption(product="keepalived", id="a1", holders={"web": holder, "api": "n1"}, nodes=NODES)
        objects = [group("web", *NODES), vip(), group("api", *NODES)]
        request = api_pb2.BeginAdoptionRequest(objects=objects, adoption=record)
        await self.admin.call("/hasys.v1.Adoptions/Begin", request, api_pb2.ApplyResponse, 5, changes=True)

    async def revert(self) -> None:
        request = api_pb2.RevertAdoptionRequest(id="a1")
        await self.admin.call("/hasys.v1.Adoptions/Revert", request, pb.Adoption, 5, changes=True)

    async def report(self, node: str, sender: str = "", **fields) -> None:
        values = {"node": node, "id": "a1", "attempt": self.record.attempt, "step": self.record.phase} | fields
        request, path = api_pb2.ReportAdoptionRequest(**values), "/hasys.v1.Adoptions/Report"
        await self.agents[sender or node].call(path, request, api_pb2.ReportAdoptionResponse, 5, changes=True)

    async def complete(self, *phases: str) -> None:
        for phase in phases:
            assert self.record.phase == phase
            for node in NODES:
                await self.report(node, step=phase)

    async def adopt(self) -> None:
        await self.begin()
        self.run_groups_on("n1")
        await self.complete("Pausing", "TakingOver", "Stopping")

    def events(self) -> list[str]:
        events = [obj.event for obj in self.cluster.machine.list("Event") if obj.event.regarding.name == "web"]
        return [event.reason for event in events if not event.reason.startswith("Object")]


@pytest.fixture
async def handover(cluster) -> Handover:
    handover = Handover(cluster, await cluster.client(), {node: await cluster.client("node", node) for node in NODES})
    for node in NODES:
        handover.set_node_state(node, "Ready")
    return handover


async def test_reversal_uses_the_current_holders_and_ends_with_deletable_groups(handover):
    await handover.adopt()
    await handover.admin.apply([group("web", "n2", "n1")])
    handover.run_groups_on("n2")
    await handover.revert()
    assert dict(handover.record.holders) == {"web": "n2", "api": "n2"}
    await handover.complete("Starting", "Detaching", "Resuming")
    assert handover.events()[-3:] == ["GroupAdopted", "ReversalStarted", "GroupHandedBack"]
    with pytest.raises(Refused, match=pattern("adoption.handed_back")):
        await handover.admin.apply([delay("later")])
    await handover.admin.delete(Ref("Group", "", "web"))


async def test_groups_cannot_be_changed_during_the_takeover(handover):
    await handover.begin()
    for change in (handover.admin.apply([delay("later")]), handover.admin.delete(Ref("VirtualIP", "web", "ip"))):
        with pytest.raises(Refused, match=pattern("adoption.taking_over")):
            await change


async def test_failed_takeover_is_rolled_back_and_a_late_report_is_ignored(handover):
    await handover.begin()
    await handover.complete("Pausing")
    await handover.report("n1", error="ip is not running")
    assert (handover.record.phase, handover.record.failure) == ("Detaching", "n1: ip is not running")
    before = handover.record.SerializeToString(deterministic=True)
    await handover.report("n2", attempt=0)
    assert handover.record.SerializeToString(deterministic=True) == before
    await handover.complete("Detaching", "Resuming")
    assert handover.events()[-2:] == ["AdoptionAbandoned", "GroupHandedBack"]


async def test_groups_stay_until_a_lost_node_has_resumed_the_other_manager(handover):
    await handover.begin()
    handover.set_node_state("n2", "Lost")
    await handover.report("n1")
    assert has_message(handover.record.failure, "adoption.node_lost", node="n2")
    await handover.report("n1", step="Resuming")
    with pytest.raises(Refused, match=pattern("adoption.awaiting_nodes", names="n2")):
        await handover.admin.delete(Ref("Group", "", "web"))
    await handover.report("n2", step="Resuming")
    await handover.admin.delete(Ref("Group", "", "web"))


async def test_failed_stop_is_retried_and_reported_once(handover):
    await handover.begin()
    await handover.complete("Pausing", "TakingOver")
    for _ in range(2):
        await handover.report("n2", error="no systemd")
    assert (handover.record.obstacle, handover.events().count("AdoptionBlocked")) == ("n2: no systemd", 1)
    await handover.complete("Stopping")
    assert (handover.record.phase, handover.record.obstacle) == ("Adopted", "")


async def test_reversal_is_abandoned_if_a_group_moves(handover):
    await handover.adopt()
    await handover.revert()
    await handover.report("n1")
    handover.run_groups_on("n2")
    await handover.report("n2")
    await handover.complete("Stopping")
    assert has_message(handover.record.failure, "adoption.group_moved")


async def test_reversal_is_refused_while_a_group_has_a_resource_that_the_other_manager_lacks(handover):
    await handover.adopt()
    await handover.admin.apply([delay("later")])
    with pytest.raises(Refused, match=pattern("adoption.resource_added")):
        await handover.revert()


async def test_reversal_is_abandoned_if_a_resource_was_added_just_as_it_began(handover):
    await handover.adopt()
    await handover.revert()
    handover.writer.write(store_pb2.Mutation(put_spec=delay("later")))
    await handover.report("n1")
    assert (handover.record.phase, has_message(handover.record.failure, "adoption.resource_added")) == (
        "Stopping",
        True,
    )


@pytest.mark.parametrize("reference", ["needs", "placement", "monitor"])
async def test_reversal_is_refused_while_a_group_that_stays_refers_to_an_adopted_one(handover, reference):
    await handover.adopt()
    api, batch = group("api", *NODES), group("batch", *NODES)
    api.group.spec.needs.append("web")  # This one is handed back too.
    objects = [api, batch]
    if reference == "needs":
        batch.group.spec.needs.append("web")
    elif reference == "placement":
        batch.group.spec.placement.with_group = "web"
    else:
        objects.append(pb.Object(monitor=pb.Monitor(metadata=pb.Metadata(name="watch", group="batch"))))
        objects[-1].monitor.spec.group.name = "web"
    await handover.admin.apply(objects)
    with pytest.raises(Refused, match=pattern("adoption.has_dependents", group="web", names="batch")):
        await handover.revert()


async def test_holder_must_not_be_drained_because_the_group_would_leave_it(handover):
    node = pb.Object(node=handover.cluster.machine.node("n1"))
    node.node.spec.drained = True
    handover.writer.write(store_pb2.Mutation(put_spec=node))
    with pytest.raises(Refused, match=pattern("adoption.holder_drained", node="n1")):
        await handover.begin()


async def test_adoption_needs_new_groups_their_holder_and_ready_nodes(handover):
    with pytest.raises(Invalid, match=pattern("adoption.no_holder")):
        await handover.begin("n3")
    handover.set_node_state("n2", "NotReady")
    with pytest.raises(Refused, match=pattern("adoption.node_not_ready", node="n2")):
        await handover.begin()
    await handover.admin.apply([group("api", *NODES)])
    with pytest.raises(Invalid, match=pattern("adoption.object_exists")):
        await handover.begin()


async def test_record_cannot_be_written_by_apply_or_by_another_node(handover):
    forged = group("forged", *NODES)
    forged.group.status.adoption.phase = "Pausing"
    await handover.admin.apply([forged])
    assert not handover.cluster.machine.group("forged").status.HasField("adoption")
    await handover.begin()
    with pytest.raises(Denied):
        await handover.report("n1", sender="n2")
