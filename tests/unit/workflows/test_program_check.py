"""Tests for the check that every node has the programs of a manifest."""

from collections.abc import Sequence

import pytest

from hasys.api.schema.manifest import load
from hasys.resources.application.process import DEFAULT_PATH
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.program_check import SEARCH_PATH, find_missing_programs
from tests.support.cli.simulated_cluster import SimulatedCluster

PROGRAMS = {"n1": ("/usr/sbin/nginx", "/opt/app/run"), "n2": ("/opt/app/run",)}


@pytest.fixture
def cluster(simulation: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster in which n3 is unreachable."""

    def list_paths(request: api_pb2.InventoryRequest) -> api_pb2.InventoryResponse:
        facts = (api_pb2.PathFacts(path=path, executable=path in PROGRAMS[request.node]) for path in request.paths)
        return api_pb2.InventoryResponse(paths=facts)

    simulation.answer_diagnostic("Inventory", list_paths)
    simulation.nodes.cut_power("n3", boots=False)
    simulation.sleep(5)
    return simulation


def _group(run: str) -> list[pb.Object]:
    members = (("Application", "app", f"{{run: {run}}}"), ("ReplicatedDirectory", "data", "{path: /srv/data}"))
    text = (
        "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: g}\nspec: {nodes: [{name: n1}, {name: n2}, {name: n3}]}\n"
    )
    for kind, name, spec in members:
        text += f"---\napiVersion: hasys/v1\nkind: {kind}\nmetadata: {{name: {name}, group: g}}\nspec: {spec}\n"
    return load([("text", text)]).objects


def _nodes_lacking(cluster: SimulatedCluster, run: str, base: Sequence[pb.Object] = ()) -> list[str]:
    return [line.split()[0] for line in cluster.complete(find_missing_programs(cluster.client, _group(run), base))]


def test_program_is_searched_as_the_node_would_start_it(cluster: SimulatedCluster) -> None:
    assert SEARCH_PATH == DEFAULT_PATH
    assert _nodes_lacking(cluster, "{command: [ngnix]}") == ["n1", "n2"]
    assert _nodes_lacking(cluster, "{command: [nginx]}") == ["n2"]
    assert _nodes_lacking(cluster, "{command: [./run], workingDirectory: /opt/app}") == []
    assert _nodes_lacking(cluster, "{command: [run], env: {PATH: /opt/app}}") == []


def test_program_among_the_data_or_in_the_base_is_not_checked(cluster: SimulatedCluster) -> None:
    assert _nodes_lacking(cluster, "{command: [/srv/data/run]}") == []
    assert _nodes_lacking(cluster, "{command: [nginx, -v]}", _group("{command: [nginx]}")) == []
