"""No command chooses the policy gateway on a virtual machine without --accept-loss, and existing clusters are told."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from hasys.api.join import client
from hasys.cli import init_prompts, router_setup
from hasys.cli.commands import install
from hasys.cli.output.cluster_status_tables import render_status
from hasys.cli.output.status_overview import render_overview
from hasys.config.node_yaml_parser import load
from hasys.node.creation.arbiter_setting import ArbiterOptions
from hasys.node.creation.init_validation import parse_member
from hasys.node.doctor import router
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.node.membership import join
from hasys.v1 import api_pb2 as api
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import JoinableCluster, join_server_pids, joinable
from tests.support.messages import has_message

__all__ = ["join_server_pids", "joinable"]

NODES = ("n1=192.0.2.11", "n2=192.0.2.12")
INIT = (
    "init",
    "--cluster",
    "c",
    "--node",
    NODES[0],
    "--node",
    NODES[1],
    "--policy",
    "gateway",
    "--router",
    "192.0.2.1",
)
MEMBERS = tuple(parse_member(node, "Voter") for node in NODES)
VMWARE, DELL = ("VMware, Inc.", "VMware7,1"), ("Dell Inc.", "PowerEdge R650")
RISK, REFUSAL = "assumption.virtual_risk", "assumption.virtual_override"


@pytest.fixture(autouse=True)
def on_n1(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this machine be n1, behind a router that passes its test."""
    monkeypatch.setattr(router_setup, "filter_local_addresses", lambda addresses: {*addresses} & {"192.0.2.11"})
    monkeypatch.setattr(router_setup, "find_default_router", lambda members: "192.0.2.1")
    for module in (router_setup, router):
        monkeypatch.setattr(module, "check_router", lambda *_: SimpleNamespace(summary="it works", warnings=()))


@pytest.fixture
def config_file(hasys: Run, tmp_path: Path) -> Path:
    assert hasys(*INIT, "--yes", "--save-to", tmp_path / "c").exit_code == 0
    return tmp_path / "c/n2/node.yaml"


@pytest.mark.parametrize("firmware", [VMWARE, ("Amazon EC2", "m5.metal"), ("OpenStack Foundation", "OpenStack Nova")])
def test_gateway_is_recommended_only_on_physical_servers(set_firmware, capsys, firmware) -> None:
    set_firmware(*firmware)
    assert not router_setup.recommend_policy(MEMBERS)
    assert has_message(capsys.readouterr().out, "router_setup.virtual_machine")
    set_firmware(*DELL)
    assert router_setup.recommend_policy(MEMBERS)


def test_init_needs_accept_loss_and_asks_for_no_false_promise(hasys: Run, set_firmware, tmp_path: Path) -> None:
    set_firmware(*VMWARE)
    result = hasys(*INIT, "--yes", "--save-to", tmp_path / "c")
    assert result.exit_code == 1
    assert has_message(result.output, REFUSAL)
    assert not (tmp_path / "c").exists()
    result = hasys(*INIT, "--accept-loss", "--save-to", tmp_path / "c")
    assert result.exit_code == 0
    assert has_message(result.output, RISK, names="n1: VMware")


def test_virtual_machine_of_an_administrator_does_not_count(hasys: Run, set_firmware, monkeypatch, tmp_path) -> None:
    set_firmware(*VMWARE)
    monkeypatch.setattr(router_setup, "filter_local_addresses", lambda addresses: [])
    assert hasys(*INIT, "--yes", "--save-to", tmp_path / "c").exit_code == 0


@pytest.mark.parametrize(("accepts_loss", "policy"), [(False, "safe"), (True, "gateway")])
def test_prompt_defaults_to_safe_and_asks_again(set_firmware, monkeypatch, accepts_loss: bool, policy: str) -> None:
    set_firmware(*VMWARE)
    monkeypatch.setattr(init_prompts, "_prompt_two_node_policy", prompt := Mock(side_effect=["gateway", "safe"]))
    monkeypatch.setattr(init_prompts, "_prompt_router", lambda members: "192.0.2.1")
    options = init_prompts.InitOptions("c", MEMBERS, None, "", ArbiterOptions(""), None, accepts_loss=accepts_loss)
    assert init_prompts._choose_policy(options, MEMBERS)[0] == policy
    assert {call.args for call in prompt.call_args_list} == {("safe",)}


def test_first_installation_is_refused_but_a_later_one_is_not(
    hasys: Run, config_file, set_firmware, monkeypatch
) -> None:
    set_firmware(*VMWARE)
    monkeypatch.setattr(install, "install_service", installed := Mock())
    command = ("install", "--config", config_file, "--start")
    assert has_message(hasys(*command).output, REFUSAL)
    installed.assert_not_called()
    assert hasys(*command, "--accept-loss").exit_code == 0
    load(config_file).data_dir.mkdir()
    assert hasys(*command).exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize("consent", ["option", "virtual inviter"])
def test_refused_join_keeps_its_token_and_a_witness_is_welcome(
    hasys: Run, joinable: JoinableCluster, set_firmware, monkeypatch, tmp_path: Path, consent: str
) -> None:
    def load_with_gateway(path: Path):  # The policy allows no loopback addresses.
        config = load(path)
        return replace(config, policy="gateway", members=config.members[: 2 if config.name == "n2" else 3])

    monkeypatch.setattr(join, "load", load_with_gateway)
    parse, inviter = client._parse_offer, {"fromVirtual": False}  # The join server would read the host's firmware.
    monkeypatch.setattr(client, "_parse_offer", lambda response: parse(response | inviter))
    set_firmware(*VMWARE)
    node, witness = joinable.invite("n2", "w")
    command = ("join", node, "--no-ca", "--base-dir", tmp_path / "second")
    assert has_message(hasys(*command).output, RISK, names="n2: VMware")
    assert not (tmp_path / "second").exists()
    assert hasys("join", witness, "--base-dir", tmp_path / "third").exit_code == 0
    inviter["fromVirtual"] = consent == "virtual inviter"
    assert hasys(*command, *["--accept-loss"] * (consent == "option")).exit_code == 0


def test_doctor_tells_an_existing_cluster(config_file: Path, set_firmware) -> None:
    assert [finding.state for finding in router.check_configured_router(load(config_file))] == [GOOD]
    set_firmware(*VMWARE)
    finding, _ = router.check_configured_router(load(config_file))
    assert finding.state == WARN
    assert has_message(finding.detail, RISK, names="n2: VMware")


@pytest.mark.parametrize("render", [render_overview, render_status])
@pytest.mark.parametrize(
    ("policy", "platform", "is_told"), [("gateway", "KVM", True), ("gateway", "", False), ("arbiter", "KVM", False)]
)
def test_status_tells_an_existing_cluster(render, policy: str, platform: str, is_told: bool) -> None:
    nodes = [api.NodeView(name="n1", state="Ready"), api.NodeView(name="n2", state="Ready", virtual_platform=platform)]
    page = render(api.StatusResponse(cluster=api.ClusterView(policy=policy, quorum=True), nodes=nodes))
    assert any(has_message(str(part), RISK, names="n2: KVM") for part in page.renderables) == is_told
