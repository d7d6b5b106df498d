"""Tests of the Ansible collection on lab machines that run a real systemd."""

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, hasys_command
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.ansible.control_node import ControlNode, PlaybookResult
from tests.e2e.comparison import example_application
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, VIP, lab_or_skip
from tests.support.lab.instrumented import Lab
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]
MANIFEST = group_manifest(GROUP) + address_manifest(f"{VIP}/24")
TOKEN_PATTERN = r"10\.77\.0\.1-[0-9A-Z]{5}"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with lab_or_skip() as new_lab:
        yield new_lab


@pytest.fixture(scope="module")
def machines(lab: Lab) -> dict[str, Machine]:
    """Return four machines that run systemd and have hasys installed but not configured."""
    return {name: booted.bare(lab, name, host) for host, name in enumerate(("n1", "n2", "w", "n3"), start=1)}


def host_vars(machine: Machine, **extra: Any) -> dict[str, Any]:
    """Return the inventory variables of a machine."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    home = str(machine.disk)
    return {
        "ansible_connection": "lab", "ansible_python_interpreter": "/usr/bin/python3",
        "lab_enter": machine.command("env", "-u", "HASYS_CONTEXT", f"PATH={path}", f"HOME={home}"),
        "hasys_addresses": [machine.address(), machine.address(1)], **extra,
    }  # fmt: skip


@pytest.fixture(scope="module")
def control_node(machines: dict[str, Machine], tmp_path_factory: pytest.TempPathFactory) -> ControlNode:
    """Return a control node with the example playbook and an inventory of three machines."""
    home = tmp_path_factory.mktemp("person")
    (home / "site.yaml").write_text((ROOT / "examples/ansible/site.yaml").read_text())
    (home / "web.yaml").write_text(MANIFEST)
    hosts = {
        "n1": host_vars(machines["n1"]),
        "n2": host_vars(machines["n2"]),
        "w": host_vars(machines["w"], hasys_role="Witness"),
    }
    return ControlNode(home, hosts, hasys_cluster="shop", ansible_user="root")


def cluster_status(machine: Machine) -> Any:
    """Run ``hasys status`` on a machine and return the parsed JSON output."""
    return json.loads(machine.run("env", "-u", "HASYS_CONTEXT", *hasys_command(), "status", "-o", "json"))


def make_play(hosts: str, **tasks: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a playbook with one play that runs the given modules of the collection."""
    steps = [{f"hasys.cluster.{module}": options} for module, options in tasks.items()]
    return [{"hosts": hosts, "become": True, "gather_facts": False, "tasks": steps}]


def test_check_mode_on_bare_machines_succeeds_and_changes_nothing(
    control_node: ControlNode, machines: dict[str, Machine]
) -> None:
    result = control_node.run_playbook("site.yaml", "--check", "--diff")
    assert result.changed.keys() == {"n1", "n2", "w"}
    assert all(result.changed.values()), "it says that there is something to do"
    assert [machine.run("ls", "-A", "/etc/hasys") for machine in machines.values()] == [""] * 4


@pytest.fixture(scope="module")
def site(control_node: ControlNode) -> PlaybookResult:
    """Create the cluster by running ``site.yaml`` with ``-vvv``, because users keep and share such verbose logs."""
    return control_node.run_playbook("site.yaml", "-vvv")


def test_playbook_creates_a_running_cluster_without_logging_join_tokens(
    site: PlaybookResult, machines: dict[str, Machine]
) -> None:
    current = cluster_status(machines["n2"])
    assert {node["name"]: node["state"] for node in current["nodes"]} == dict.fromkeys(("n1", "n2", "w"), "Ready")
    assert [(group["name"], group["phase"]) for group in current["groups"]] == [(GROUP, "Running")]
    assert "modules/invite.py" in site.output
    assert not re.search(TOKEN_PATTERN, site.output)


@pytest.mark.usefixtures("site")
def test_playbook_is_idempotent(control_node: ControlNode) -> None:
    assert set(control_node.run_playbook("site.yaml").changed.values()) == {0}


@pytest.mark.usefixtures("site")
def test_reinstalled_first_host_does_not_create_a_second_cluster(
    control_node: ControlNode, machines: dict[str, Machine]
) -> None:
    control_node.hosts["n3"] = host_vars(machines["n3"])
    result = control_node.run_playbook("site.yaml", "-e", "hasys_first=n3", "--limit", "n3", check=False)
    del control_node.hosts["n3"]
    assert (result.status, "n1 is a member of shop, but the first host, n3, is not" in result.output) == (2, True)
    assert machines["n3"].run("ls", "-A", "/etc/hasys") == ""


@pytest.mark.usefixtures("site")
def test_limited_run_joins_a_new_host_and_starts_a_stopped_member(
    control_node: ControlNode, machines: dict[str, Machine]
) -> None:
    machines["n2"].run("systemctl", "stop", "hasys-shop-n2", timeout=60)
    control_node.hosts["n3"] = host_vars(machines["n3"], hasys_role="Observer")
    result = control_node.run_playbook("site.yaml", "--limit", "n2,n3")
    assert sum(result.changed.values()) == 3, "n3 is a member, it has joined, and n2 runs again"
    control_node.run_playbook(make_play("n1", status_info={"wait": True}))
    assert {node["name"] for node in cluster_status(machines["n1"])["nodes"]} == {"n1", "n2", "n3", "w"}


@pytest.mark.usefixtures("site")
def test_apply_module_supports_check_mode_concurrent_hosts_and_deletion(
    control_node: ControlNode, machines: dict[str, Machine]
) -> None:
    manifest = (MANIFEST.replace(GROUP, "mail") + "\n").replace(f"{VIP}/24", "10.77.0.101/24")
    checked = control_node.run_playbook(make_play("n1", apply={"manifest": manifest}), "--check", "--diff")
    assert '+    "kind": "Group"' in checked.output
    assert [group["name"] for group in cluster_status(machines["n1"])["groups"]] == [GROUP]
    assert max(control_node.run_playbook(make_play("n1,n2", apply={"manifest": manifest})).changed.values()) == 1
    assert control_node.run_playbook(make_play("n1,n2", apply={"manifest": manifest})).changed == {"n1": 0, "n2": 0}
    stub = {"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": "mail"}}
    for changed in (1, 0):
        assert control_node.run_playbook(make_play("n1", apply={"manifest": stub, "state": "absent"})).changed == {
            "n1": changed
        }
    invalid = {**stub, "spec": {"nodes": [{"name": "nobody"}]}}
    refused = control_node.run_playbook(make_play("n1", apply={"manifest": invalid}), check=False)
    assert (refused.status, has_message(refused.output, "validation.unknown_node", node="'nobody'")) == (2, True)


@pytest.mark.usefixtures("site")
def test_wait_only_warns_about_differences(control_node: ControlNode, machines: dict[str, Machine]) -> None:
    for name, address in (("n1", "0.0.0.0"), ("n2", "127.0.0.1")):
        machines[name].run("sh", "-c", example_application.INSTALL, "install", address, "secret")
    control_node.run_playbook(make_play("n1", apply={"manifest": example_application.MANIFEST}))
    until(lambda: "onlyDifferences" in str(cluster_status(machines["n1"])["groups"]), 90, "the difference", every=1)
    result = control_node.run_playbook(make_play("n1", status_info={"wait": True, "timeout": 20}))
    assert "hasys doctor diff shop" in result.output
    control_node.run_playbook(make_play("n1", apply={"manifest": example_application.MANIFEST, "state": "absent"}))


@pytest.mark.usefixtures("site")
def test_rolling_upgrade_restarts_every_node_without_packet_loss(
    control_node: ControlNode, machines: dict[str, Machine], lab: Lab
) -> None:
    """All machines share one installation, so the test touches a file to make it look like a new version."""
    booted.lengthen_lease(machines["n1"], "shop", "env", "-u", "HASYS_CONTEXT", *hasys_command())
    os.utime(ROOT / "hasys/__init__.py")
    before = {name: set(machines[name].processes("store")) for name in control_node.hosts}
    probe = lab.probe(VIP)
    probe.wait_answer(5)
    start = time.monotonic()
    result = control_node.run_playbook("hasys.cluster.upgrade")
    assert result.changed == dict.fromkeys(control_node.hosts, 1)
    assert not any(before[name] & set(machines[name].processes("store")) for name in control_node.hosts)
    outage = probe.outage(start, time.monotonic() - 1)  # Exclude probes that are still in flight.
    assert outage.asked
    assert outage.lost == 0, f"{outage.lost} of {outage.asked} questions were lost"
    assert set(control_node.run_playbook("hasys.cluster.upgrade").changed.values()) == {0}


@pytest.mark.usefixtures("site")
def test_upgrade_leaves_the_cluster_alone_when_a_member_is_lost(
    control_node: ControlNode, machines: dict[str, Machine], lab: Lab
) -> None:
    os.utime(ROOT / "hasys/__init__.py")
    lab.power_off("w")
    until(lambda: "Lost" in str(cluster_status(machines["n1"])["nodes"]), 30, "the witness to be missed")
    before = machines["n1"].processes("store")
    result = control_node.run_playbook("hasys.cluster.upgrade", "-e", "hasys_patience=3", check=False)
    assert (result.status, "w is Lost" in result.output) == (2, True), result.output
    assert machines["n1"].processes("store") == before
    assert "n2" not in result.changed, "no further host is changed after a failure"
