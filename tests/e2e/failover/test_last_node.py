"""Test successive failures of three voters while clients write (docs/guides/service-down.md)."""

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, group_manifest, group_of
from hasys.lab.shell import until
from hasys.lease.last_node import ABSENCE_SECONDS
from tests.support.lab.environment import pause
from tests.support.lab.faults import disks
from tests.support.lab.faults.disks import SYSTEM
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.policy_changes import WAIT_SECONDS, ChangingCluster
from tests.support.lab.replicated_directory import SERVER_SCRIPT, VIP
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]


def wait_for_mode(env: ChangingCluster, text: str) -> None:
    env.cluster.wait_now(
        lambda s: s["cluster"]["quorum"] and s["cluster"]["lastNode"] == text,
        ABSENCE_SECONDS + WAIT_SECONDS,
        text or "the last-node mode to end",
    )


def start_without(lab: Lab, voter: str) -> ChangingCluster:
    """Return a cluster that is in the last-node mode because this voter is off."""
    env = ChangingCluster(lab, database=True, patient_writer=True, witness="w")
    lab.power_off(voter)
    wait_for_mode(env, english("last_node.active", node=voter))
    return env


def continue_without(env: ChangingCluster, member: str, active: str = "n1") -> None:
    env.lab.power_off(member)
    pause(5)  # A lease would have expired by now.
    env.assert_nothing_lost(active)


def reboot(env: ChangingCluster, active: str) -> None:
    env.lab.power_off(active)
    env.lab.power_on(active)
    pause(1)  # Answers may still be on their way to the clients.
    env.assert_nothing_lost(active)


def wait_for_reason(env: ChangingCluster, code: str) -> None:
    env.cluster.wait_now(
        lambda s: all(has_message(group_of(s, group)["reason"], code) for group in env.groups), WAIT_SECONDS, code
    )


def test_active_outlives_witness_and_standby_and_failover_returns_with_them(lab: Lab) -> None:
    env = start_without(lab, "w")
    continue_without(env, "n2")
    reboot(env, "n1")
    assert has_message(env.cluster.on_node("n1", "status", "-o", "wide").stdout, "status_view.no_quorum_groups_kept")
    lab.power_on("w")
    wait_for_mode(env, english("last_node.awaits_node", node="n2"))
    reboot(env, "n1")
    lab.power_on("n2")
    wait_for_mode(env, "")
    env.fail_over("n1", to="n2")


def test_standby_replaces_a_lost_last_node_only_with_accepted_loss(lab: Lab) -> None:
    env = start_without(lab, "w")
    cluster = env.cluster
    continue_without(env, "n2")
    reboot(env, "n1")  # It begins a timeline and generations that the store does not know.
    lab.power_off("n1")
    lab.power_on("n2")
    lab.power_on("w")
    wait_for_reason(env, "placement.last_node_needs_fence_confirm")
    cluster.hasys("fence-confirm", "n1", "--yes")
    wait_for_mode(env, "")
    for group in env.groups:
        with pytest.raises(CommandFailed, match=pattern("placement.needs_accept_loss")):
            cluster.hasys("failover", group, "--force", "--to", "n2", "--yes")
        cluster.hasys("failover", group, "--force", "--accept-loss", "--to", "n2", "--yes", timeout=WAIT_SECONDS)
    env.wait_for_writes()
    lab.power_on("n1")
    cluster.wait_ready()
    assert env.wait_in_sync() == "n2"
    until(
        lambda: all("DataQuarantined" in cluster.hasys("events", group) for group in env.groups),
        WAIT_SECONDS,
        "the writes of n1 to be in its quarantine",
    )
    env.watch.assert_never_two()


def test_last_node_that_returns_after_its_fence_confirmation_has_lost_nothing(lab: Lab) -> None:
    env = start_without(lab, "n1")
    continue_without(env, "w", "n2")
    reboot(env, "n2")
    lab.power_off("n2")
    lab.power_on("n1")
    lab.power_on("w")
    wait_for_reason(env, "placement.last_node_needs_fence_confirm")
    env.cluster.hasys("fence-confirm", "n2", "--yes")
    wait_for_mode(env, "")
    lab.power_on("n2")
    env.assert_nothing_lost("n2")
    env.fail_over("n2", to="n1")


def test_recover_replaces_a_last_node_whose_disk_has_died(lab: Lab) -> None:
    env = start_without(lab, "w")
    active = env.cluster.machine("n1")
    recover = ("recover", "--yes", "--config", str(env.cluster.folder / "n2/node.yaml"))
    with disks.failing(lab, active, SYSTEM):
        pause(5)  # The store of n1 stops meanwhile.
        lab.power_on("w")
        wait_for_reason(env, "placement.token_on_failed_disk")
        env.wait_for_writes()
        refused = env.cluster.on_node("n2", *recover)
        assert has_message(refused.stdout + refused.stderr, "placement.token_on_failed_disk")
        lab.power_off("n1")
        wait_for_reason(env, "placement.last_node_needs_fence_confirm")
        env.cluster.machine("n2").run(*env.cluster.command(*recover, "--accept-loss"), timeout=WAIT_SECONDS)
        env.assert_nothing_lost("n2")
    lab.power_on("n1")
    active.cable(False)
    until(
        lambda: has_message(env.cluster.on_node("n1", "status", "-o", "json").stdout, "guard.awaits_network"),
        WAIT_SECONDS,
        "n1 to wait for its network",
    )
    pause(15)  # Its tokens would have started the groups by now.
    assert not active.processes(SERVER_SCRIPT)
    active.cable(True)
    assert env.wait_in_sync() == "n2"
    env.assert_nothing_lost("n2")


def test_groups_move_in_the_mode_and_a_new_witness_ends_it(lab: Lab) -> None:
    env = start_without(lab, "w")
    for group in env.groups:
        env.cluster.hasys("switchover", group, "--to", "n2", timeout=WAIT_SECONDS)
    env.wait_in_sync()
    with env.uninterrupted("replace the absent witness"):
        env.add("w2", "Witness")
        assert env.cluster.status()["cluster"]["absentVoter"] == "w"
        env.start_third("w2", "Witness")
        folder = str(env.cluster.folder)
        options = ("--address", "10.77.0.9,10.78.0.9", "--ca", f"{folder}/ca", "--save-to", folder)
        env.cluster.hasys("node", "replace", "w", "w2", *options, timeout=WAIT_SECONDS)
        wait_for_mode(env, "")
    for group in env.groups:
        env.cluster.wait_redundant(group, WAIT_SECONDS)
    continue_without(env, "n2")


def test_override_starts_a_database_after_witness_and_active_have_failed(lab: Lab) -> None:
    env = start_without(lab, "w")
    lab.power_off("n1")
    pause(5)  # An override is refused while the last lease lasts.
    for group in env.groups:
        result = env.cluster.on_node("n2", "failover", group, "--force", "--to", "n2", "--yes")
        assert result.returncode == 0, result.stderr
    env.assert_nothing_lost("n2")
    lab.power_on("w")
    wait_for_mode(env, english("last_node.awaits_node", node="n1"))
    pause(15)  # The leader adopts the overrides meanwhile.
    env.assert_nothing_lost("n2")
    lab.power_on("n1")
    wait_for_mode(env, "")
    assert env.wait_in_sync() == "n2"
    env.assert_nothing_lost("n2")


def test_third_server_keeps_the_group_when_the_others_shut_down_in_turn(lab: Lab) -> None:
    cluster = Cluster(lab, nodes=("n1", "n2", "n3"), witness=None)
    cluster.start()
    cluster.wait_ready()
    cluster.apply(group_manifest("web", nodes={"n1": 3, "n2": 2, "n3": 1}) + address_manifest(f"{VIP}/24"))
    assert cluster.wait_redundant("web") == "n1"
    watch = lab.watch([VIP], cluster.nodes)
    lab.shutdown("n1", "node", WAIT_SECONDS)
    active = english("last_node.active", node="n1")
    cluster.wait_now(lambda s: s["cluster"]["lastNode"] == active, ABSENCE_SECONDS + WAIT_SECONDS, active)
    lab.shutdown("n2", "node", WAIT_SECONDS)
    pause(5)  # A lease would have expired by now.
    assert watch.holders(VIP) == ["n3"]
    lab.power_on("n1")
    cluster.wait_now(
        lambda s: has_message(s["cluster"]["lastNode"], "last_node.awaits_node"), WAIT_SECONDS, "n1 to be back"
    )
    until(lambda: not cluster.on_node("n3", "fence-confirm", "n2", "--yes").returncode, WAIT_SECONDS, "n2 to be lost")
    assert cluster.wait_now(lambda s: not s["cluster"]["absentVoter"], WAIT_SECONDS, "the last-node mode to end")
    cluster.hasys("switchover", "web", "--to", "n1")
    watch.assert_never_two()
