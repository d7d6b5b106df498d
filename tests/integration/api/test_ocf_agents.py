"""Test the RPCs that list and describe a node's OCF agents."""

from pathlib import Path

import pytest

from hasys.api.schema.errors import Denied, Invalid
from hasys.model.errors import NotFound, Refused
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern
from tests.support.ocf_metadata import AGENT, install_agent

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path / "ocf"))
    return install_agent(tmp_path / "ocf")


@proves("K4")
async def test_node_runs_only_meta_data_and_passes_no_parameters(cluster: Cluster, agent: Path) -> None:
    cluster.elect(None)
    client, calls = await cluster.client("admin", "admin", "n2"), agent.with_suffix(".calls")
    listing = await client.list_ocf_agents("n3")
    assert (listing.node, list(listing.agents), calls.exists()) == ("n3", [AGENT], False)
    resource = pb.OcfResource(spec=pb.OcfResourceSpec(parameters={"port": "x", "size": "1"}, promotable=True))
    response = await client.describe_ocf_agent("n3", AGENT, [resource])
    assert [parameter.name for parameter in response.parameters if parameter.required] == ["directory"]
    fields = {fault.field for fault in response.faults}
    assert fields == {"spec.parameters.port", "spec.parameters.directory", "spec.promotable"}
    assert [warning.field for warning in response.warnings] == ["spec.parameters.size"]
    assert calls.read_text() == "meta-data\n"


async def test_program_outside_the_ocf_root_is_not_run(cluster: Cluster, tmp_path: Path) -> None:
    outside, client = install_agent(tmp_path / "other"), await cluster.client()
    for name in (str(outside), f"ocf:test:{outside}", "ocf:..:../other/resource.d/test/Cache", "ocf:..:Cache", ""):
        with pytest.raises(Invalid, match=pattern("format.ocf_agent")):
            await client.describe_ocf_agent("n1", name)
    assert not outside.with_suffix(".calls").exists()


async def test_missing_and_broken_agents_are_told_apart(cluster: Cluster, tmp_path: Path) -> None:
    client = await cluster.client()
    with pytest.raises(NotFound, match=f"n3: {pattern('ocf.agent_not_installed')}.*{AGENT}"):
        await client.describe_ocf_agent("n3", "ocf:test:cache")
    install_agent(tmp_path / "ocf", "#!/bin/sh\nexit 3\n")
    with pytest.raises(Refused, match=pattern("ocf.metadata_failed", status=3)) as refusal:
        await client.describe_ocf_agent("n3", AGENT)
    assert not isinstance(refusal.value, NotFound)


async def test_node_cannot_read_the_agents_of_another(cluster: Cluster) -> None:
    node = await cluster.client("node", "n2")
    with pytest.raises(Denied):
        await node.list_ocf_agents("n1")
    with pytest.raises(Denied):
        await node.describe_ocf_agent("n1", AGENT)
