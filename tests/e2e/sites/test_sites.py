"""Test that a remote site takes over on one command after the primary site loses power, and its return (A25)."""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from hasys.lab.cluster import (
    CommandFailed,
    address_manifest,
    application_manifest,
    group_manifest,
    group_of,
    is_ready,
    runs,
)
from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.bind import NameServer
from tests.support.lab.environment import GROUP, PORT, VIP
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, REMOTE_VIP
from tests.support.lab.site_operations import (
    NAME,
    all_follow_dr1,
    lose_primary_site,
    move_site,
    node_states,
    recover_site,
    start_two_sites,
)
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(300), proves("A25")]


@proves("A29")
def test_a25_remote_site_takes_over_and_returning_primary_site_follows_it(
    lab: Lab,
) -> None:
    """A DNS name directs the clients to the node that serves."""
    netns_prefix = ("ip", "netns", "exec", lab.client.netns)
    with NameServer(lab.record.data / "dns", lab.client.address(), netns_prefix) as name_server:
        _fail_over_and_back(lab, name_server)


def _fail_over_and_back(lab: Lab, name_server: NameServer) -> None:
    cluster, watch = lose_primary_site(lab, name_server)
    since, web = time.monotonic(), lab.http_probe(REMOTE_VIP, PORT)
    assert "--others-are-off" in recover_site(cluster)
    assert recover_site(cluster, "--others-are-off") == ""
    until(lambda: watch.holders(REMOTE_VIP) == ["dr1"], 30, "dr1 to hold its address")
    web.wait_answer(20, since=time.monotonic())
    until(lambda: name_server.query(NAME) == [REMOTE_VIP], 30, "the name to lead to dr1")

    for name in PRIMARY_SITE_MEMBERS:
        lab.power_on(name)
    assert cluster.wait(all_follow_dr1, 90, "all to follow dr1")["cluster"]["voters"] == 1
    assert (watch.holders(VIP), watch.holders(REMOTE_VIP)) == ([], ["dr1"])
    watch.assert_never_two(since)
    cluster.hasys("switchover", GROUP, "--to", "n2")
    until(lambda: watch.holders(VIP) == ["n2"], 10, "n2 to hold the address")
    until(lambda: name_server.query(NAME) == [VIP], 30, "the name to lead to n2")


def test_a25_two_simultaneous_site_recoveries_take_effect_once(lab: Lab) -> None:
    cluster = Cluster(lab, observers=("dr1", "dr2"), options=("--site", "dr1=busan", "--site", "dr2=busan"))
    cluster.start()
    cluster.wait_ready()
    cluster.apply(
        group_manifest(GROUP, {"n1": 100, "n2": 50, "dr1": 0, "dr2": 0}) + address_manifest(f"{REMOTE_VIP}/24")
    )
    cluster.wait_running(GROUP, "n1")
    watch = lab.watch([REMOTE_VIP], cluster.nodes)
    until(lambda: watch.holders(REMOTE_VIP) == ["n1"], 10, "n1 to hold the address")
    for name in PRIMARY_SITE_MEMBERS:
        lab.power_off(name)
    since = time.monotonic()
    with ThreadPoolExecutor() as operators:
        errors = sorted(operators.map(lambda at: recover_site(cluster, "--others-are-off", at=at), ("dr2", "dr1")))
    assert errors[0] == ""
    assert "dr1" in errors[1]
    status = cluster.wait(
        lambda s: not {"NotReady", "Lost"} & node_states(s, "dr1", "dr2"), 60, "both to follow one leader"
    )
    assert runs(status, GROUP)
    watch.assert_never_two(since)


def test_a25_rebooted_primary_site_waits_for_confirmation_while_link_is_cut(lab: Lab) -> None:
    cluster, watch = lose_primary_site(lab)
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    for name in PRIMARY_SITE_MEMBERS:
        lab.power_on(name)
    expected_reason = english("placement.remote_takeover_possible", names="dr1")
    cluster.wait(
        lambda s: s["cluster"]["quorum"] and group_of(s, GROUP)["reason"] == expected_reason, 60, "the group to wait"
    )
    assert watch.holders(VIP) == []
    assert has_message(cluster.hasys("cluster", "site", "confirm", "--yes"), "cli_site.confirmed", names="dr1")
    until(lambda: watch.holders(VIP) == ["n1"], 30, "n1 to hold the address")


@pytest.mark.usefixtures("two_may_run")
@pytest.mark.parametrize(
    ("yielding_site", "active", "leaders", "voters"),
    [("n1", "dr1", ("dr1",), 1), ("busan", "n1", PRIMARY_SITE_MEMBERS, 3)],
)
def test_a25_two_serving_sites_continue_until_operator_makes_one_yield(
    lab: Lab, yielding_site: str, active: str, leaders: tuple[str, ...], voters: int
) -> None:
    """The command names the site that yields, so the result does not depend on which site answers first."""
    cluster = start_two_sites(lab)
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    assert recover_site(cluster, "--others-are-off") == ""
    lab.heal()
    status = cluster.wait(lambda s: s["cluster"]["rival"] == "dr1", 30, "the sites to meet")
    assert runs(status, GROUP, "n1")
    refusal = cluster.on_node("n1", "cluster", "site", "confirm", "--yes").stderr
    assert has_message(refusal, "competing_site.serving", node="dr1"), refusal
    cluster.hasys("cluster", "site", "yield", yielding_site, "--yes", timeout=180)
    status = cluster.wait(
        lambda s: is_ready(s) and runs(s, GROUP, active) and s["cluster"]["voters"] == voters, 90, "one cluster"
    )
    assert status["cluster"]["leader"] in leaders
    assert not status["cluster"]["behind"]
    cluster.hasys("switchover", GROUP, "--to", "n2" if active == "dr1" else "dr1")


def test_a25_site_switchover_and_switchback_never_have_two_holders(lab: Lab) -> None:
    cluster = start_two_sites(lab)
    watch = lab.watch([VIP, REMOTE_VIP], cluster.nodes)
    until(lambda: watch.holders(VIP) == ["n1"], 10, "n1 to hold the address")
    since = time.monotonic()
    move_site(cluster, "busan", "dr1", "dr1")
    assert (watch.holders(VIP), watch.holders(REMOTE_VIP)) == ([], ["dr1"])
    cluster.wait(all_follow_dr1, 60, "all to follow dr1")
    move_site(cluster, "n1", "n1")
    assert (watch.holders(VIP), watch.holders(REMOTE_VIP)) == (["n1"], [])
    watch.assert_never_two(since)
    cluster.wait(lambda s: s["cluster"]["voters"] == 3, 60, "the first site to vote")


def test_a25_killed_store_at_recovered_site_restarts_without_confirmation(lab: Lab) -> None:
    cluster, _ = lose_primary_site(lab)
    assert recover_site(cluster, "--others-are-off") == ""
    cluster.wait(lambda s: runs(s, GROUP, "dr1"), 60, "the group to run at the other site")
    term = cluster.status()["cluster"]["term"]
    lab.machines["dr1"].kill("store")
    cluster.wait(lambda s: s["cluster"]["term"] > term and runs(s, GROUP, "dr1"), 30, "the new store to let it run")


def _resource_states(status: Status) -> list[str]:
    return [resource["state"] for resource in group_of(status, GROUP)["resources"]]


def test_a25_site_switchover_is_rolled_back_when_group_does_not_stop_in_time(lab: Lab) -> None:
    """The group's program ignores SIGTERM."""
    cluster = start_two_sites(lab)
    ignores_term = {"run": {"command": ["sh", "-c", "trap '' TERM; while :; do sleep 1; done"], "stopTimeout": "10s"}}
    cluster.apply(application_manifest((), "deaf", extra=ignores_term))
    states = ["Running", "Running", "Running", "Stopped"]  # The virtual IP of the remote site is stopped.
    cluster.wait(lambda s: sorted(_resource_states(s)) == states, 20, "its program to run")
    with pytest.raises(
        CommandFailed,
        match=pattern(
            "site_switchover.rolled_back", reason=english("site_blocker.not_stopped", group="web", node="n1")
        ),
    ):
        cluster.hasys("cluster", "site", "move", "busan", "--yes", "--stop-time", "2s", timeout=60.0)
    cluster.wait(lambda s: not runs(s, GROUP, "n1"), 30, "the group to stop")
    cluster.wait(lambda s: runs(s, GROUP, "n1"), 60, "the group to run on n1 again")


SLOW_DATABASE = """
import os, sys, time
from pathlib import Path

directory = Path(sys.argv[1])
if not os.fork():
    while (directory / "flushed").exists() or not (directory / "stop").exists():
        time.sleep(0.5)
    for _ in range(320):
        (directory / "data").write_bytes(bytes(200_000))
        time.sleep(0.5)
    (directory / "flushed").touch()
"""


@pytest.mark.timeout(400)
def test_a25_site_switchover_waits_for_a_stop_that_makes_progress(lab: Lab) -> None:
    """The stop outlasts the default stop time, and the time after which the groups would restart by themselves."""
    cluster, directory = start_two_sites(lab), lab.record.data
    spec = {
        "start": [sys.executable, "-c", SLOW_DATABASE, str(directory)],
        "stop": ["sh", "-c", 'cd "$0"; touch stop; until test -e flushed; do sleep 1; done', str(directory)],
    }
    database = {"apiVersion": "hasys/v1", "kind": "Database", "metadata": {"name": "db", "group": "slow"}, "spec": spec}
    cluster.apply(f"{group_manifest('slow', {'n1': 100, 'dr1': 0})}\n---\n{json.dumps(database)}")
    cluster.wait_running("slow", "n1")
    cluster.hasys("cluster", "site", "move", "busan", "--yes", timeout=260.0)
    assert (directory / "flushed").exists()
    cluster.wait(lambda s: runs(s, GROUP, "dr1") and runs(s, "slow", "dr1"), 30, "both groups to run on dr1")


def test_a25_primary_site_is_recovered_when_target_is_lost_during_switchover(lab: Lab) -> None:
    """The target site returns while the link is cut, and needs a confirmation before it may serve."""
    cluster = start_two_sites(lab)
    watch = lab.watch([VIP, REMOTE_VIP], cluster.nodes)
    until(lambda: watch.holders(VIP) == ["n1"], 10, "n1 to hold the address")
    since = time.monotonic()
    move_process = lab.client.spawn(*cluster.command("cluster", "site", "move", "busan", "--yes"))
    log = lab.machines["dr1"].log
    takeover = english("store_process.taking_over", node="dr1").encode()
    until(lambda: takeover in log.read_bytes(), 60, "dr1 to begin the takeover")
    lab.power_off("dr1")
    move_process.kill()
    assert "--others-are-off" in recover_site(cluster, at="n1")
    assert recover_site(cluster, "--others-are-off", at="n1") == ""
    until(lambda: watch.holders(VIP) == ["n1"], 60, "n1 to hold the address again")
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    before = log.stat().st_size
    lab.power_on("dr1")
    until(lambda: b"leader dr1" in log.read_bytes()[before:], 60, "dr1 to lead its own history")
    lab.heal()
    cluster.wait(
        lambda s: s["cluster"]["voters"] == 3 and all(n["state"] == "Ready" for n in s["nodes"]), 90, "all to return"
    )
    assert (watch.holders(VIP), watch.holders(REMOTE_VIP)) == (["n1"], [])
    watch.assert_never_two(since)
