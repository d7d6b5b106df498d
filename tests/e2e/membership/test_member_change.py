"""Test replacing members while a group runs.

The group must stay on its node, and the guards must discover stores that no ``node.yaml`` lists.
"""

import json
import subprocess

import pytest
import yaml

from hasys.config import API_PORT
from hasys.directories.protocol.connected_replica_state import ReplicationLimits
from hasys.lab.cluster import CommandFailed, address_manifest, group_manifest, hasys_command
from hasys.lab.shell import until
from tests.support.lab.environment import pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.replicated_directory import PATH, VIP, directory_workload
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.lab


def member_states(cluster: Cluster) -> dict[str, str]:
    response = json.loads(cluster.hasys("node", "list", "-o", "json"))
    return {member["name"]: member["state"] for member in response["members"]}


def test_empty_replacement_of_the_first_server_receives_every_write_and_the_old_server_stays_out() -> None:
    with directory_workload(firstCopy="n1") as workload:
        cluster, lab = workload.cluster, workload.cluster.lab
        lab.power_off("n1")
        cluster.wait_running("shop", "n2")
        command = ("node", "replace", "n1", "n4", "--address", "10.77.0.9,10.78.0.9", "--save-to", str(cluster.folder))
        with pytest.raises(CommandFailed, match=pattern("member_workflow.not_voting", node="n4")):
            cluster.hasys(*command, "--timeout", "10ms")
        n4 = lab.machine("n4", 9, (*hasys_command(), "node", "run", "--config", str(cluster.folder / "n4/node.yaml")))
        (n4.disk / "srv").mkdir()
        n4.run("mount", "--bind", str(n4.disk / "srv"), PATH)
        assert has_message(cluster.hasys(*command, timeout=90), "member_workflow.replaced", old="n1", node="n4")
        assert workload.replica_states() == {"n2": "Writing", "n4": "InStep"}
        assert member_states(cluster).keys() == {"n2", "n4", "w"}
        assert "firstCopy: n2" in cluster.hasys("config", "get", "directories", "-o", "yaml")

        lab.power_on("n1")
        until(lambda: "no longer a member" in cluster.machine("n1").log.read_text(), 30, "n1 to learn of its removal")
        lab.power_off("n2")
        cluster.wait_running("shop", "n4")
        acknowledged = workload.acknowledged()
        assert acknowledged <= {int(line) for line in (n4.disk / "srv/journal").read_text().split()}
        until(lambda: workload.acknowledged() - acknowledged, 20, "n4 to serve the client")
        assert VIP not in cluster.machine("n1").run("ip", "address")


@pytest.mark.deep
def test_group_keeps_running_through_the_checkpoints_after_its_running_server_was_replaced() -> None:
    with directory_workload(firstCopy="n1") as workload:
        cluster = workload.cluster
        command = ("node", "replace", "n1", "n4", "--address", "10.77.0.9,10.78.0.9", "--save-to", str(cluster.folder))
        with pytest.raises(CommandFailed, match=pattern("member_workflow.not_voting", node="n4")):
            cluster.hasys(*command, "--timeout", "10ms")
        config = str(cluster.folder / "n4/node.yaml")
        n4 = cluster.lab.machine("n4", 9, (*hasys_command(), "node", "run", "--config", config))
        (n4.disk / "srv").mkdir()
        n4.run("mount", "--bind", str(n4.disk / "srv"), PATH)
        cluster.hasys(*command, timeout=90)
        cluster.wait_running("shop", "n4")
        pause(2 * ReplicationLimits().checkpoint_interval + 2)
        assert "ResourceFailed" not in cluster.hasys("events")
        assert workload.replica_states() == {"n2": "InStep", "n4": "Writing"}
        assert not workload.missing("n2")


@pytest.mark.deep
def test_witness_is_replaced_while_group_runs_and_new_witness_grants_leases(lab: Lab) -> None:
    cluster = Cluster(lab)
    cluster.start()
    cluster.wait_ready()
    cluster.apply(group_manifest(nodes={"n1": 100, "n2": 50}) + address_manifest("10.77.0.100/24"))
    active = cluster.wait_redundant("web")
    before = cluster.group("web")

    options = ("--role", "Witness", "--address", "10.77.0.9,10.78.0.9", "--ca", str(cluster.folder / "ca"))
    cluster.hasys("node", "add", "w2", *options, "--save-to", str(cluster.folder))
    config = str(cluster.folder / "w2" / "node.yaml")
    lab.machine("w2", 9, (*hasys_command(), "witness", "run", "--config", config))
    until(lambda: member_states(cluster).get("w2") == "Follower", 15, "w2 to vote")
    cluster.hasys("node", "remove", "w")
    lab.power_off("w")
    for node in ("n1", "n2"):
        until(
            lambda node=node: set(cluster.guard_status(node)["stores"]) == {"n1", "n2", "w2"},  # type: ignore[misc]
            10,
            "the guards to know",
        )

    cluster.make_leader("w2", "web")
    standby = "n2" if active == "n1" else "n1"
    lab.power_off(standby)  # The local store is now a follower, and every grant comes from w2.
    cluster.wait(lambda s: any(n["name"] == standby and n["state"] == "Lost" for n in s["nodes"]), 10, "it to be lost")
    guard_report = cluster.guard_status(active)
    assert guard_report["leader"] == "w2"
    assert guard_report["lease"]["valid"]
    after = cluster.group("web")
    assert (after["active"], after["epoch"]) == (before["active"], before["epoch"])
    assert [resource for resource in after["resources"] if resource["state"] != "Running"] == []


@pytest.mark.deep
def test_removed_node_logs_removal_once_keeps_running_and_shows_it_in_status(lab: Lab) -> None:
    cluster = Cluster(lab)
    cluster.start()
    cluster.wait_ready()
    removed = cluster.machine("n2")
    agents = removed.processes("agent")
    cluster.hasys("node", "remove", "n2")
    log_line = "hasys.reconciler.cluster.store_client: n2 is no longer a member of the cluster; stop hasys on this node"
    until(lambda: log_line in removed.log.read_text(), 15, "its agent to say so")

    settings = cluster.client_settings
    n2_context = settings.with_name("n2.yaml")
    context = yaml.safe_load(settings.read_text())
    context["servers"] = [f"{removed.address()}:{API_PORT}"]
    n2_context.write_text(yaml.safe_dump(context))

    def status() -> str:
        argv = lab.client.command(*hasys_command(), "--context", str(n2_context), "status")
        return subprocess.run(argv, capture_output=True, text=True, check=False).stdout

    until(lambda: has_message(status(), "consensus.no_longer_member"), 15, "its store to tell")
    assert removed.processes("agent") == agents
    assert removed.log.read_text().count(log_line) == 1
    assert {node["name"] for node in cluster.status()["nodes"]} == {"n1", "w"}
