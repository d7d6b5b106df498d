"""Test forming a cluster from bare machines, adding a member and removing one, with the commands an operator types."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, VIP, lab_or_skip
from tests.support.lab.joining import JOIN_COMMAND_PATTERN, hasys
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def machines() -> Iterator[dict[str, Machine]]:
    """Yield four bare machines that run systemd."""
    with lab_or_skip() as lab:
        yield {name: booted.bare(lab, name, host) for host, name in enumerate(("n1", "n2", "w", "n3"), start=1)}


def status(machine: Machine) -> dict[str, Any]:
    parsed = json.loads(hasys(machine, "status", "-o", "json"))
    assert isinstance(parsed, dict)
    return parsed


@pytest.mark.deep
def test_bare_machines_form_cluster_whose_service_survives_leaving_member(machines: dict[str, Machine]) -> None:
    n1, n2, n3, w = (machines[name] for name in ("n1", "n2", "n3", "w"))
    members = [f"--node=n1={n1.address()},{n1.address(1)}", f"--node=n2={n2.address()},{n2.address(1)}"]
    join_commands = dict(
        JOIN_COMMAND_PATTERN.findall(hasys(n1, "init", "--cluster", "shop", *members, f"--witness=w={w.address()}"))
    )
    assert join_commands.keys() == {"n2", "w"}
    with pytest.raises(LabError, match=pattern("join.wrong_machine", member="n2")):
        hasys(w, *join_commands["n2"].split())
    assert has_message(
        hasys(n2, *join_commands["n2"].split()),
        "join.cluster_not_ready",
        reason=english("join.voter_not_running", member="w"),
    )
    assert has_message(hasys(w, *join_commands["w"].split()), "join.cluster_ready", cluster="shop", names="n1, n2, w")

    manifest = group_manifest(GROUP) + address_manifest(f"{VIP}/24")
    hasys(n2, "apply", "-f", "-", "--wait", feed=manifest)  # A node that has joined may make changes.
    for machine in (n1, n2, w):
        assert [group["phase"] for group in status(machine)["groups"]] == ["Running"]
    with pytest.raises(LabError, match=pattern("authorization.own_node_only")):
        hasys(w, "maintenance", "on", "--evacuate", "n1")

    [(name, join_command)] = JOIN_COMMAND_PATTERN.findall(
        hasys(n1, "node", "add", "n3", "--role", "Observer", "--address", n3.address())
    )
    assert name == "n3"
    assert has_message(hasys(n3, *join_command.split()), "join.cluster_ready", cluster="shop")

    with pytest.raises(LabError, match=pattern("leave.no_admin_certificate", node="n3")):
        hasys(n3, "node", "leave", "--yes")
    hasys(n1, "node", "remove", "n3")
    hasys(n3, "install", "--remove", "--config", "/etc/hasys/shop/n3")
    assert not n3.processes("hasys")

    hasys(n1, "switchover", GROUP, "--to", "n2")
    w.run("systemctl", "stop", "hasys-shop-w", "hasys-shop-w-store")
    until(lambda: "Unreachable" in hasys(n1, "node", "list"), 30, "the witness to be missed")
    with pytest.raises(LabError, match=pattern("member_workflow.would_lose_quorum", node="n2", names="w")):
        hasys(n2, "node", "leave", "--yes")
    w.run("systemctl", "start", "hasys-shop-w")
    until(lambda: "Unreachable" not in hasys(n1, "node", "list"), 30, "the witness to be back")
    assert has_message(hasys(n2, "node", "leave", "--yes"), "leave.removed")
    assert not n2.processes("hasys")
    assert n2.run("ls", "-A", "/etc/hasys") == ""
    [group] = status(n1)["groups"]
    assert (group["active"], group["phase"], list(group["nodes"])) == ("n1", "Running", ["n1"])
