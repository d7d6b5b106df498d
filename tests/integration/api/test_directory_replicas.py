"""Test changes to the in-sync set of replicated directories.

Only the node that holds the group can become the primary, and only the primary can change the set.
"""

import pytest

from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.assignments import assign
from tests.support.api.races import ConcurrentWriter, before_next_proposal
from tests.support.messages import english, has_message, pattern
from tests.support.store.builders import group

pytestmark = [pytest.mark.anyio, proves("D6")]


def change_request(node="n1", epoch=1, generation=1, **change):
    fields = change or {"begin": {"life": "b.1", "line": "x"}}
    return api_pb2.ChangeCopySetRequest(node=node, group="web", epoch=epoch, generation=generation, **fields)


@pytest.fixture
async def node(cluster):
    """Return the client of n1, which holds the group and has the first replica."""
    await (await cluster.client()).apply([group("web")])
    concurrent = ConcurrentWriter(cluster)
    assign(concurrent, cluster, "n1", 1)
    obj = pb.Object(group=cluster.machine.group("web"))
    obj.group.status.directories.CopyFrom(pb.CopySet(members={"n1": ""}, permitted="n1", generation=1))
    concurrent.write(store_pb2.Mutation(put_status=obj))
    return await cluster.client("node", "n1")


async def test_active_node_becomes_primary_and_adds_in_sync_replica(node, cluster):
    started = await node.change_copy_set(change_request())
    assert (started.refused, started.copies.writer, dict(started.copies.members)) == ("", "n1", {"n1": "b.1"})
    added = await node.change_copy_set(change_request(generation=2, add={"node": "n2", "life": "b.2"}))
    assert dict(added.copies.members) == {"n1": "b.1", "n2": "b.2"}
    assert cluster.machine.group("web").status.directories == added.copies


async def test_refusal_returns_current_record(node, cluster):
    wrong_epoch = await node.change_copy_set(change_request(epoch=7))
    assert has_message(wrong_epoch.refused, "api.not_assigned", node="n1", epoch=7)
    wrong_generation = await node.change_copy_set(change_request(generation=0))
    assert has_message(wrong_generation.refused, "in_sync_set.changed", generation=1, expected=0)
    assert wrong_epoch.copies == wrong_generation.copies == cluster.machine.group("web").status.directories


async def test_node_cannot_change_record_for_another_node(node):
    with pytest.raises(
        Exception, match=pattern("authorization.other_node", action=english("permission.change_replicas"), node="'n2'")
    ):
        await node.change_copy_set(change_request(node="n2"))


async def test_change_does_not_undo_a_failover_that_is_committed_first(node, cluster):
    before_next_proposal(cluster, lambda: assign(ConcurrentWriter(cluster), cluster, "n2", 2))
    response = await node.change_copy_set(change_request())
    status = cluster.machine.group("web").status
    assert (status.assignment.node, status.directories.writer) == ("n2", "")
    assert has_message(response.refused, "api.not_assigned", node="n1", epoch=1)
