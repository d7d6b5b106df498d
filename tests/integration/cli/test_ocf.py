"""Test ``hasys ocf``, and the check of OCF resources in ``hasys apply``."""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest
from google.protobuf.message import Message

from hasys.api.schema.errors import Invalid
from hasys.api.schema.manifest import load
from hasys.config import Member
from hasys.features.backups.steps.bare_restore import stages
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.workflows.group_settings.layout import layout_of
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_diagnostics import serve_nodes
from tests.support.messages import has_message, pattern
from tests.support.ocf_metadata import AGENT, install_agent

Errors = dict[str, Refused]


@pytest.fixture(autouse=True)
def errors(simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Errors:
    """Let the nodes describe the agents below this process's OCF root. Return the errors that nodes give instead."""
    install_agent(tmp_path / "ocf")
    monkeypatch.setenv("OCF_ROOT", str(tmp_path / "ocf"))
    simulated.apply(group_manifest("web"))
    serve_nodes(simulated)
    errors: Errors = {}

    def fail(request: Message) -> None:
        if isinstance(request, api.ListOcfAgentsRequest | api.DescribeOcfAgentRequest) and request.node in errors:
            raise errors[request.node]

    simulated.before_request = fail
    return errors


def manifest(parameters: str, agent: str = AGENT, extra: str = "") -> str:
    head = "apiVersion: hasys/v1\nkind: OcfResource\nmetadata: {name: cache, group: web}\n"
    return f"{head}spec:\n  agent: {agent}\n  parameters: {{{parameters}}}\n{extra}"


def test_agents_are_listed_with_the_nodes_that_respond(hasys: Run, errors: Errors) -> None:
    assert json.loads(hasys("ocf", "agents", "-o", "json").stdout) == [{"agent": AGENT, "nodes": ["n1", "n2"]}]
    errors["n1"] = Refused("n1 does not respond")
    result = hasys("ocf", "agents")
    assert (result.stdout.split(), "n1 does not respond" in result.stderr) == (["AGENT", "NODES", AGENT, "n2"], True)
    assert hasys("ocf", "agents", "--node", "n1").exit_code == 1


def test_description_comes_from_the_first_node_that_has_the_agent(hasys: Run, errors: Errors) -> None:
    errors["n1"] = NotFound("n1: not installed")
    description = json.loads(hasys("ocf", "describe", "test:Cache", "-o", "json").stdout)
    assert (description["node"], description["parameters"][2]["choices"]) == ("n2", ["lru", "lfu"])
    assert description["actions"][0] == {"name": "start", "timeout": "90s", "interval": None, "role": "", "depth": 0}
    text = hasys("ocf", "describe", AGENT).stdout
    assert text.index("directory (string, required)") < text.index("port (integer, default 6000)")
    assert has_message(hasys("ocf", "describe", "Cache").stderr, "ocf.agent_not_installed", agent="ocf:heartbeat:Cache")


def test_printed_manifest_applies_once_it_is_completed(hasys: Run) -> None:
    text = hasys("ocf", "describe", AGENT, "-o", "yaml").stdout.replace("NAME", "cache").replace("GROUP", "web")
    assert has_message(hasys("apply", "-f", "-", text=text).stderr, "ocf.missing_parameter", name="directory")
    text = text.replace('directory: ""', "directory: /srv").replace("# port", "port")
    assert load([("-", text)]).objects[0].ocf_resource.spec.parameters == {"directory": "/srv", "port": "6000"}
    assert hasys("apply", "-f", "-", text=text).exit_code == 0


@proves("K4")
@pytest.mark.parametrize("options", [(), ("--dry-run",), ("-o", "json")])
def test_apply_refuses_wrong_parameters_once_for_all_nodes(
    hasys: Run, simulated: SimulatedCluster, options: Sequence[str]
) -> None:
    result = hasys("apply", "-f", "-", *options, text=manifest("directory: /srv, prot: '1'"))
    assert (result.exit_code, result.stderr.count(":6: spec.parameters.prot:")) == (1, 1)
    assert all(request.dry_run for request in simulated.sent(api.ApplyRequest))


def test_password_is_refused_unless_it_is_restored_or_stored(hasys: Run, simulated: SimulatedCluster) -> None:
    text = manifest("directory: /srv, password: hunter2")
    assert has_message(hasys("apply", "-f", "-", text=text).stderr, "ocf_check.new_secret")
    with pytest.raises(Invalid, match=pattern("ocf_check.new_secret")):
        simulated.apply(text)
    assert not simulated.names("OcfResource")
    backup = layout_of([*load([("-", group_manifest("web"))]).objects, *load([("-", text)]).objects])
    for stage in (stages.SERVICE, stages.DONE):
        simulated.apply(*stages.build_stage(backup, "web", stage, ()).values())
    assert hasys("apply", "-f", "-", text=text.replace("/srv", "/opt")).exit_code == 0
    assert hasys("apply", "-f", "-", text=text.replace("hunter2", "hunter3")).exit_code == 1


def test_required_parameter_may_be_in_the_secret_file(hasys: Run) -> None:
    assert hasys("apply", "-f", "-", text=manifest("", extra="  secretFile: /etc/cache.secret\n")).exit_code == 0


def test_missing_agent_is_an_error_only_if_no_node_has_it(hasys: Run, errors: Errors) -> None:
    assert hasys("apply", "-f", "-", text=manifest("directory: /srv", "ocf:test:Cash")).exit_code == 1
    errors["n2"] = NotFound("n2: not installed")
    assert hasys("apply", "-f", "-", "--check-programs", text=manifest("directory: /srv")).exit_code == 1
    result = hasys("apply", "-f", "-", text=manifest("directory: /srv"))
    assert (result.exit_code, "spec.agent: n2: not installed" in result.stderr) == (0, True)


def test_node_that_cannot_check_causes_a_warning(hasys: Run, simulated: SimulatedCluster, errors: Errors) -> None:
    simulated.nodes.cut_power("n1", boots=False)
    simulated.sleep(10)
    errors["n2"] = Refused("n2 does not respond")
    result = hasys("apply", "-f", "-", text=manifest("directory: /srv"))
    assert result.exit_code == 0
    assert has_message(result.stderr, "ocf_check.node_down", node="n1")
    assert has_message(result.stderr, "ocf_check.unchecked", node="n2")


def test_stored_resource_is_checked_again_only_on_a_new_node(
    hasys: Run, simulated: SimulatedCluster, errors: Errors
) -> None:
    text = manifest("directory: /srv")
    assert hasys("apply", "-f", "-", text=text).exit_code == 0
    simulated.add_member(Member("n3", "Voter", ("192.0.2.3",)))
    errors.update({name: NotFound(f"{name}: not installed") for name in ("n1", "n2", "n3")})
    result = hasys("apply", "-f", "-", text=text)
    assert (result.exit_code, "not installed" in result.stderr) == (0, False)
    group = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\nspec: {nodes: [{name: n1}, {name: n3}]}\n---\n"
    warnings = hasys("apply", "-f", "-", text=group + text).stderr
    assert ("n1: not installed" in warnings, "n3: not installed" in warnings) == (False, True)
