"""Test changes to the shared state of a promotable OCF resource."""

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.manifest import load
from hasys.api.schema.promotion import MAX_ATTRIBUTES
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.cluster.store_client import AgentReport, StoreClient
from hasys.resources.ocf_promotable.shared_state import SharedState
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.assignments import assign
from tests.support.api.races import ConcurrentWriter
from tests.support.messages import pattern
from tests.support.store.builders import group

pytestmark = [pytest.mark.anyio, proves("K4")]

REF = Ref("OcfResource", "web", "db")
MANIFEST = """
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: db, group: web}
spec: {agent: "ocf:heartbeat:redis", promotable: true}
"""


@pytest.fixture
async def states(cluster):
    """Return the access of n1, which holds the group, and of n2."""
    await (await cluster.client()).apply([group("web"), *load([("db.yaml", MANIFEST)]).objects])
    assign(ConcurrentWriter(cluster), cluster, "n1", 1)
    resource = cluster.machine.get(REF).ocf_resource
    stores = {node: StoreClient(await cluster.client("node", node), node) for node in ("n1", "n2")}
    return [SharedState(node, resource, store.change_promotion) for node, store in stores.items()]


def stored(cluster):
    return cluster.machine.get(REF).ocf_resource.status.promotion


async def test_change_from_an_old_revision_is_computed_again_and_outlasts_a_status_report(states, cluster):
    await states[0].change(lambda state: state.properties.update(a="1"))
    await states[1].change(lambda state: state.properties.update(b="2"))
    report = AgentReport({REF: pb.ResourceStatus(node="n1", epoch=1, state="Running")})
    assert await StoreClient(await cluster.client("node", "n1"), "n1").report(report) == []
    assert dict(stored(cluster).properties) == {"a": "1", "b": "2"}


async def test_only_the_assigned_node_can_become_the_primary(states, cluster):
    for state, node, epoch in ((states[1], "n2", 1), (states[0], "n1", 7)):
        with pytest.raises(Refused, match=pattern("api.not_assigned", node=node)):
            await state.change(
                lambda state, node=node: state.MergeFrom(pb.Promotion(term=1, primary=node)), epoch=epoch
            )
    await states[0].change(lambda state: state.MergeFrom(pb.Promotion(term=1, primary="n1")), epoch=1)
    assert stored(cluster).primary == "n1"


async def test_attributes_are_bounded(states):
    with pytest.raises(Refused, match=pattern("promotable.too_many_attributes")):
        await states[0].change(lambda state: state.properties.update({str(n): "" for n in range(MAX_ATTRIBUTES + 1)}))


async def test_farm_refuses_a_promotable_resource(cluster):
    farm = group("web")
    farm.group.spec.mode = pb.GroupSpec.Farm
    with pytest.raises(HasysError, match=pattern("validation.farm_promotable")):
        await (await cluster.client()).apply([farm, *load([("db.yaml", MANIFEST)]).objects])
