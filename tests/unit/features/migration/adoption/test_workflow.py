"""Test how the command follows a handover, and what it deletes afterwards."""

import pytest

from hasys.api.schema.adoption_records import progress_of
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.server.adoptions_service import AdoptionsService
from hasys.api.server.call_context import CommandWriter, service_methods
from hasys.features.migration import workflow as adoption
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import simulation  # noqa: F401
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.workflows.manifests import group_manifest, manifest, web_manifests


@pytest.fixture
def cluster(simulation: SimulatedCluster) -> SimulatedCluster:  # noqa: F811
    """Return a cluster that has adopted the group ``web`` together with the fence agent of n1."""
    service = AdoptionsService(simulation.machine, CommandWriter(simulation.engine, "w"), simulation.resources)
    simulation.methods.update((method.path, method) for method in service_methods(service, "Adoptions"))
    request = api.BeginAdoptionRequest(
        objects=[*web_manifests(), manifest("Fencing", "n1", agent="fence_ipmilan")],
        adoption=pb.Adoption(product="pacemaker", id="a1", nodes=["n1", "n2"], holders={"web": "n1"}),
    )
    simulation.complete(simulation.admin.call("/hasys.v1.Adoptions/Begin", request, api.ApplyResponse, 5))
    assert complete_steps(simulation) == "Adopted"
    return simulation


def complete_steps(cluster: SimulatedCluster) -> str:
    """Report each step of the nodes as done, and return the phase in which the handover ends."""
    for _ in range(10):
        cluster.sleep(1)
        progress = progress_of(cluster.group("web").status.adoption)
        for node in progress.pending_nodes():
            request = api.ReportAdoptionRequest(
                node=node, id="a1", attempt=progress.attempt, step=progress.next_step(node)
            )
            cluster.complete(cluster.admin.call("/hasys.v1.Adoptions/Report", request, api.ReportAdoptionResponse, 5))
    return cluster.group("web").status.adoption.phase


def revert(cluster: SimulatedCluster) -> None:
    cluster.complete(adoption.begin_reversal(cluster.admin, "a1", dry_run=False))
    assert complete_steps(cluster) == "Reverted"


def test_record_from_before_the_reversal_is_not_taken_for_its_end(cluster: SimulatedCluster) -> None:
    """The watch begins before the reversal is stored, like one on a server that lags behind the leader."""
    known = cluster.complete(adoption.begin_reversal(cluster.client, "a1", dry_run=True))
    wait = cluster.loop.create_task(adoption.wait_until_final(cluster.client, known, 60, lambda _: None))
    cluster.sleep(1)
    revert(cluster)
    assert wait.result().phase == "Reverted"


@pytest.mark.parametrize(
    ("others", "deleted"), [((), ["Fencing/n1", "Group/web"]), ((group_manifest("db"),), ["Group/web"])]
)
def test_fencing_stays_while_other_groups_rely_on_it(
    cluster: SimulatedCluster, others: tuple[pb.Object, ...], deleted: list[str]
) -> None:
    def stored() -> set[str]:
        return {str(ref_of(obj)) for kind in ("Fencing", "Group") for obj in cluster.machine.list(kind)}

    revert(cluster)
    for other in others:
        cluster.apply(other)
    before = stored()
    cluster.complete(adoption.delete_reverted_objects(cluster.client, "a1", 10))
    assert [str(Ref.of_key(request.key)) for request in cluster.sent(api.DeleteRequest)] == deleted
    assert before - stored() == set(deleted)
