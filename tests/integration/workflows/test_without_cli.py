"""Tests that a program can run the workflows with a client alone, and that they print nothing."""

import asyncio
from collections.abc import Iterator

import pytest

from hasys.model.errors import Refused
from hasys.modules.builtin import builtin_modules
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.modules import InstallPlan, execute_install
from hasys.workflows.membership.replacement import replace_member
from hasys.workflows.sites.switchover import execute_site_switchover, plan_site_switchover
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.workflows.manifests import group_manifest

CATCH_UP_SECONDS = 5.0
MANIFEST = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: db}\nspec: {nodes: [{name: n9}]}\n"


@pytest.fixture(autouse=True)
def prints_nothing(capfd: pytest.CaptureFixture[str]) -> Iterator[None]:
    yield
    assert capfd.readouterr() == ("", "")


def list_changes(simulation: SimulatedCluster) -> list[str]:
    """Describe the changes that the workflow has requested, without the records of its own progress."""
    changes = []
    for request in simulation.client.steps:
        match request:
            case api.CreateOperationRequest(spec=spec):
                changes.append(f"{pb.OperationSpec.Type.Name(spec.type)} {spec.group}")
            case api.MoveSiteRequest():
                changes.append(f"move to {request.to}")
            case api.AddMemberRequest():
                changes.append(f"add {request.name}")
            case api.RemoveMemberRequest():
                changes.append(f"remove {request.name}")
            case _:
                assert isinstance(request, api.TrackCommandRequest)
    return changes


def test_site_switchover_reports_progress_through_its_callback(simulation: SimulatedCluster) -> None:
    simulation.apply(group_manifest("db", "n1", "dr"))
    client, lines = simulation.client, list[str]()
    plan = simulation.complete(plan_site_switchover(client, "busan"))
    assert client.steps == []
    simulation.complete(execute_site_switchover(client, plan, stop_timeout=120, timeout=300, on_progress=lines.append))
    # The move is requested until the group has stopped.
    stop, *moves = list_changes(simulation)
    assert (stop, set(moves)) == ("Stop db", {"move to dr"})
    assert [line.split()[0] for line in lines] == ["busan"]
    status = simulation.group("db").status
    assert (simulation.machine.primary_site, status.phase, status.assignment.node) == ("busan", "Running", "dr")


def test_member_is_removed_only_after_its_replacement_votes(
    simulation: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    learners, lines = {"n4"}, list[str]()
    monkeypatch.setattr(simulation.engine, "learners", lambda: frozenset(learners))
    spec = pb.NodeSpec(role=pb.NodeSpec.Voter, addresses=["192.0.2.6"])
    replacement = simulation.loop.create_task(
        replace_member(simulation.client, "n2", "n4", spec, 60, on_progress=lines.append)
    )
    simulation.sleep(CATCH_UP_SECONDS)
    assert list_changes(simulation) == ["add n4"]
    learners.clear()
    simulation.complete(asyncio.wait_for(replacement, 60))
    assert list_changes(simulation) == ["add n4", "remove n2"]
    assert len(lines) == 2
    assert {view.name for view in simulation.complete(simulation.admin.members()).members} == {
        "n1",
        "n3",
        "n4",
        "w",
        "dr",
    }


def test_module_installation_prepares_no_server_if_its_manifest_is_rejected(simulation: SimulatedCluster) -> None:
    plan = InstallPlan(builtin_modules()["mariadb"], ["n1"], {}, MANIFEST, None, None, ["true"], is_upgrade=False)
    with pytest.raises(Refused, match=r"spec\.nodes.*n9"):
        simulation.complete(execute_install(simulation.client, plan, 60))
    assert (simulation.client.steps, simulation.operations()) == ([], [])
