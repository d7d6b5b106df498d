"""Test that an upgrade or a rollback changes the replica record, the spec and the module's parameter together."""

import pytest

from hasys.api.schema.kinds import Ref
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.api.assignments import assign
from tests.support.api.races import ConcurrentWriter, lose_first_response
from tests.support.api.replica_records import change_request, database, start_primary
from tests.support.messages import pattern
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio
UPGRADE = {"cluster": "17/main", "system": "8", "holders": ["n2"], "floor": 30}


@pytest.fixture
def concurrent(cluster):
    return ConcurrentWriter(cluster)


@pytest.fixture
async def node(cluster, concurrent):
    """The client of n1, which runs the primary with n2 as its synchronous standby."""
    from_module = group("web")
    from_module.group.spec.module.CopyFrom(pb.Module(name="postgresql", version="4", answers={"cluster": "15/main"}))
    await (await cluster.client()).apply([from_module, database()])
    assign(concurrent, cluster, "n1", 1)
    client = await cluster.client("node", "n1")
    await start_primary(client)
    return client


def stored_clusters(cluster):
    resource = cluster.machine.get(Ref("PostgreSQL", "web", "db")).postgresql
    return resource.spec.cluster, cluster.machine.group("web").spec.module.answers["cluster"]


def stop_group(cluster, concurrent):
    stopped = pb.Object(group=cluster.machine.group("web"))
    stopped.group.status.assignment.CopyFrom(pb.Assignment(epoch=2, stopped=True))
    concurrent.write(store_pb2.Mutation(put_status=stopped))


async def test_upgrade_leaves_only_the_upgraded_node_eligible_and_continues_the_timeline_numbers(node, cluster):
    lose_first_response(cluster)
    record = await node.change_copies(change_request(generation=3, upgrade=UPGRADE))
    assert (record.system, record.primary, record.partner, record.floor, record.generation) == ("8", "n1", "", 0, 4)
    assert list(record.version_change.previous_nodes) == ["n2"]
    assert stored_clusters(cluster) == ("17/main", "17/main")
    promoted = await node.change_copies(change_request(generation=4))
    assert (promoted.number, promoted.version_change) == (3, record.version_change)
    with pytest.raises(Refused, match=pattern("field.immutable")):
        await (await cluster.client()).apply([database()])


async def test_upgrade_is_refused_after_the_group_has_moved(node, cluster, concurrent):
    lose_first_response(cluster, lambda: assign(concurrent, cluster, "n2", 2), commit=False)
    with pytest.raises(Exception, match=pattern("major_upgrade.group_moved")):
        await node.change_copies(change_request(generation=3, upgrade=UPGRADE))
    assert stored_clusters(cluster) == ("15/main", "15/main")


async def test_upgrade_that_could_not_be_rolled_back_is_refused(node):
    with pytest.raises(Refused, match=pattern("major_upgrade.no_standby")):
        await node.change_copies(change_request(generation=3, upgrade={**UPGRADE, "holders": []}))


async def test_upgrade_to_an_invalid_cluster_name_is_refused(node):
    with pytest.raises(Refused, match=r"spec\.cluster"):
        await node.change_copies(change_request(generation=3, upgrade={**UPGRADE, "cluster": "../etc"}))


async def test_rollback_needs_a_stopped_group_and_a_node_with_the_old_data(node, cluster, concurrent):
    await node.change_copies(change_request(generation=3, upgrade=UPGRADE))
    standby = await cluster.client("node", "n2")
    with pytest.raises(Refused, match=pattern("major_upgrade.not_stopped")):
        await standby.change_copies(change_request("n2", generation=4, rollback={"system": "7"}))
    stop_group(cluster, concurrent)
    for client, name, system in ((node, "n1", "7"), (standby, "n2", "9")):
        with pytest.raises(Refused, match=pattern("major_upgrade.no_previous_data", node=name)):
            await client.change_copies(change_request(name, generation=4, rollback={"system": system}))
    record = await standby.change_copies(change_request("n2", generation=4, rollback={"system": "7"}))
    assert (record.system, record.primary, record.partner, record.line, record.floor) == ("7", "n2", "", 2, 30)
    assert stored_clusters(cluster) == ("15/main", "15/main")


async def test_finish_rules_out_a_rollback(node, cluster, concurrent):
    await node.change_copies(change_request(generation=3, upgrade=UPGRADE))
    await node.change_copies(change_request(generation=4, finish={}))
    stop_group(cluster, concurrent)
    with pytest.raises(Refused, match=pattern("major_upgrade.no_previous_data")):
        await (await cluster.client("node", "n2")).change_copies(
            change_request("n2", generation=5, rollback={"system": "7"})
        )
    assert stored_clusters(cluster) == ("17/main", "17/main")
