"""Test situations that users with a second data center run into and that other products handle badly (A25)."""

import re
import subprocess
import time

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, group_of, is_ready, runs
from hasys.lab.shell import until
from tests.e2e.sites.data_loss import data_loss_pattern
from tests.proofs import proves
from tests.support.lab import remote_site
from tests.support.lab.environment import GROUP, VIP
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, REMOTE_VIP
from tests.support.lab.replicated_directory import PATH
from tests.support.lab.site_operations import (
    all_follow_dr1,
    lose_primary_site,
    move_site,
    node_states,
    recover_site,
    start_two_sites,
)
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(420), proves("A25")]


def write_node_name(cluster: Cluster, node: str, file: str) -> None:
    """Write the node's name to the file as soon as the node serves the directory."""
    argv = cluster.machine(node).command("sh", "-c", f"grep -q ' {PATH} fuse' /proc/mounts && echo {node} >{file}")
    until(lambda: not subprocess.run(argv, check=False).returncode, 60, f"{node} to write")


def _status_advises_recover(cluster: Cluster) -> bool:
    return "hasys cluster site recover" in " ".join(cluster.on_node("dr1", "status").stdout.split())


def test_ordinary_commands_at_surviving_site_advise_site_recover(lab: Lab) -> None:
    cluster, watch = lose_primary_site(lab)
    until(lambda: _status_advises_recover(cluster), 30, "status to name the command")
    for args in (("switchover", GROUP, "--to", "dr1"), ("failover", GROUP, "--force", "--to", "dr1")):
        result = cluster.on_node("dr1", *args)
        assert result.returncode
        assert "hasys cluster site recover" in result.stderr
    assert watch.holders(REMOTE_VIP) == []


def test_site_recover_is_refused_while_primary_site_is_reachable(lab: Lab) -> None:
    cluster = start_two_sites(lab)
    before = group_of(cluster.status(), GROUP)
    assert "hasys switchover" in recover_site(cluster, "--others-are-off")
    after = group_of(cluster.status(), GROUP)
    assert (after["active"], after["epoch"]) == ("n1", before["epoch"])


def test_former_primary_site_starts_nothing_when_it_boots_isolated(lab: Lab) -> None:
    cluster = start_two_sites(lab)
    move_site(cluster, "busan", "dr1", "dr1")
    cluster.wait(all_follow_dr1, 60, "all to follow dr1")
    watch, since = lab.watch([VIP, REMOTE_VIP], cluster.nodes), time.monotonic()
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    for name in PRIMARY_SITE_MEMBERS:
        lab.power_off(name)
    for name in PRIMARY_SITE_MEMBERS:
        lab.power_on(name)
    until(
        lambda: has_message(cluster.on_node("n1", "status").stdout, "group_status.no_quorum"),
        60,
        "n1 to know that it is alone",
    )
    assert (watch.holders(VIP), watch.holders(REMOTE_VIP)) == ([], ["dr1"])
    lab.heal()
    cluster.wait(all_follow_dr1, 60, "all to follow dr1")
    assert [watch.last_answer(VIP, name, since) for name in ("n1", "n2")] == [None, None]


def test_remote_site_takes_over_from_two_lost_nodes_whose_witness_is_alive(lab: Lab) -> None:
    cluster = start_two_sites(lab)
    for name in ("n2", "n1"):
        lab.power_off(name)
    until(lambda: not recover_site(cluster, "--others-are-off"), 30, "the witness to lose contact with the leader")
    cluster.wait(lambda s: runs(s, GROUP, "dr1") and node_states(s, "w") == {"Ready"}, 90, "the witness to follow dr1")


def test_standby_takes_over_when_active_and_link_to_two_remote_nodes_are_lost(lab: Lab) -> None:
    cluster = Cluster(lab, observers=("dr1", "dr2"), options=("--site", "dr1=busan", "--site", "dr2=busan"))
    cluster.start()
    cluster.wait_ready()
    cluster.apply(group_manifest(GROUP, {"n1": 100, "n2": 75, "dr1": 50, "dr2": 25}) + address_manifest(f"{VIP}/24"))
    cluster.wait_redundant(GROUP)
    watch, since = lab.watch([VIP], cluster.nodes), time.monotonic()
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1", "dr2"))
    lab.power_off("n1")
    until(lambda: watch.holders(VIP) == ["n2"], 30, "n2 to hold the address")
    watch.assert_never_two(since)


def test_group_at_non_voting_site_stops_before_it_starts_at_primary_site(lab: Lab) -> None:
    cluster = start_two_sites(lab)
    cluster.hasys("switchover", GROUP, "--to", "dr1")
    watch = lab.watch([VIP, REMOTE_VIP], cluster.nodes)
    until(lambda: watch.holders(REMOTE_VIP) == ["dr1"], 10, "dr1 to hold its address")
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    until(lambda: watch.holders(VIP) == ["n1"], 30, "n1 to hold the address")
    assert watch.holders(REMOTE_VIP) == []


def test_primary_site_serves_all_data_after_blackout_without_its_former_active(lab: Lab) -> None:
    stage = remote_site.start_shop(remote_site.start_two_sites(lab))
    stage.start_client()
    for name in ("w", "n1", "n2", "dr1"):
        lab.power_off(name)
    for name in ("dr1", "w", "n2"):
        lab.power_on(name)
    stage.cluster.wait_running("shop", "n2", timeout=90)
    assert stage.missing("n2") == set()


def test_rebooted_site_takes_over_from_destroyed_site_and_removes_its_members(lab: Lab) -> None:
    stage = remote_site.start_shop(remote_site.start_two_sites(lab))
    cluster = stage.cluster
    for name in ("dr1", *reversed(PRIMARY_SITE_MEMBERS)):
        lab.power_off(name)
    lab.power_on("dr1")
    until(lambda: _status_advises_recover(cluster), 30, "dr1 to answer")
    assert re.search(data_loss_pattern("shop"), cluster.on_node("dr1", *_recover_args(cluster)).stderr)
    cluster.wait(lambda s: runs(s, "shop", "dr1"), 60, "the group to run at dr1")
    unrestricted_address = address_manifest(f"{VIP}/24", "shop-ip", "shop")
    cluster.apply(group_manifest("shop", {"dr1": 0}) + unrestricted_address)
    for name in PRIMARY_SITE_MEMBERS:
        cluster.hasys("node", "remove", name)
    cluster.wait(lambda s: is_ready(s) and runs(s, "shop", "dr1"), 30, "dr1 to be the whole cluster")


def _recover_args(cluster: Cluster) -> tuple[str, ...]:
    return (
        "cluster",
        "site",
        "recover",
        "--config",
        str(cluster.folder / "dr1/node.yaml"),
        "--yes",
        "--others-are-off",
    )


@pytest.mark.usefixtures("two_may_run")
def test_writes_of_two_sites_in_same_epoch_are_not_mixed_and_loser_is_quarantined(lab: Lab) -> None:
    stage = remote_site.start_shop(remote_site.start_two_sites(lab))
    cluster = stage.cluster
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    assert recover_site(cluster, "--others-are-off") == ""
    write_node_name(cluster, "dr1", f"{PATH}/both")
    assert cluster.on_node("n1", "switchover", "shop", "--to", "n2").returncode == 0
    write_node_name(cluster, "n2", f"{PATH}/both")
    lab.heal()
    cluster.wait(lambda status: status["cluster"]["rival"], 30, "the sites to meet")
    cluster.hasys("cluster", "site", "yield", "n1", "--yes", timeout=240)
    following = {"dr1": "Writing", "n1": "Following", "n2": "Following"}
    until(lambda: stage.replica_states() == following, 120, "home to follow")
    for name in ("n1", "n2"):
        assert (stage.replica_path(name) / "both").read_text() == "dr1\n"
        assert sorted(file.read_text() for file in stage.replica_path(name).rglob("both")) == ["dr1\n", "n2\n"]
