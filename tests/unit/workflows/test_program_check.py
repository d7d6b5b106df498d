"""Tests for the check that every node has the programs of a manifest."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from hasys.api.schema.manifest import load
from hasys.resources.application.process import DEFAULT_PATH
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.program_check import SEARCH_PATH, find_missing_programs

pytestmark = pytest.mark.anyio

PROGRAMS = {"n1": ("/usr/sbin/nginx", "/opt/app/run"), "n2": ("/opt/app/run",)}


class Nodes:
    """A cluster in which n3 is unreachable."""

    async def status(self) -> api_pb2.StatusResponse:
        return api_pb2.StatusResponse(nodes=[api_pb2.NodeView(name=name, state="Ready") for name in PROGRAMS])

    async def inventory(self, node: str, paths: Sequence[str]) -> api_pb2.InventoryResponse:
        return api_pb2.InventoryResponse(paths=[api_pb2.PathFacts(executable=path in PROGRAMS[node]) for path in paths])


def _group(run: str) -> list[pb.Object]:
    members = (("Application", "app", f"{{run: {run}}}"), ("ReplicatedDirectory", "data", "{path: /srv/data}"))
    text = (
        "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: g}\nspec: {nodes: [{name: n1}, {name: n2}, {name: n3}]}\n"
    )
    for kind, name, spec in members:
        text += f"---\napiVersion: hasys/v1\nkind: {kind}\nmetadata: {{name: {name}, group: g}}\nspec: {spec}\n"
    return load([("text", text)]).objects


async def _nodes_lacking(run: str, base: Sequence[pb.Object] = ()) -> list[str]:
    cluster: Any = Nodes()
    return [line.split()[0] for line in await find_missing_programs(cluster, _group(run), base)]


async def test_program_is_searched_as_the_node_would_start_it() -> None:
    assert SEARCH_PATH == DEFAULT_PATH
    assert await _nodes_lacking("{command: [ngnix]}") == ["n1", "n2"]
    assert await _nodes_lacking("{command: [nginx]}") == ["n2"]
    assert await _nodes_lacking("{command: [./run], workingDirectory: /opt/app}") == []
    assert await _nodes_lacking("{command: [run], env: {PATH: /opt/app}}") == []


async def test_program_among_the_data_or_in_the_base_is_not_checked() -> None:
    assert await _nodes_lacking("{command: [/srv/data/run]}") == []
    assert await _nodes_lacking("{command: [nginx, -v]}", _group("{command: [nginx]}")) == []
