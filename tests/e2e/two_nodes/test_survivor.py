"""Test that the last running member is a working cluster, while clients write to a directory and a database."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path

import pytest

from hasys.store.survivor import Prospect
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.peer_replacement import SHOP_ADDRESS, Pair, running_pair, service_processes
from tests.support.lab.router import ROUTER, Router

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

CONTINUE_ALONE = """
import sys
from pathlib import Path
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.node.recovery.survivor import continue_alone, plan_continuation
from hasys.util.waiting import Attempts

for _ in Attempts(30, 0.5):
    try:
        plan = plan_continuation(load(Path(sys.argv[1])))
        break
    except Refused as error:  # The others count as running for a few seconds.
        print(error, file=sys.stderr)
assert {prospect.name for prospect in plan.groups.values()} == {sys.argv[2]}, plan.groups
continue_alone(plan)
"""


def phases(pair: Pair, node: str) -> dict[str, str]:
    return {group["name"]: group["phase"] for group in pair.status(node)["groups"]}


def recover(pair: Pair, node: str, expected: Prospect) -> None:
    """Make the node the only voter, as ``hasys recover`` does, and check what it predicts for the groups."""
    machine, settings = pair.machines[node], str(pair.home(node) / node / "node.yaml")
    machine.run(sys.executable, "-c", CONTINUE_ALONE, settings, expected.name, timeout=120)
    for group in pair.groups if expected is Prospect.OUTDATED else ():
        force = ("failover", group, "--force", "--accept-loss", "--to", node, "--yes")
        pair.wait(lambda: pair.run(machine, *force, "--dry-run").status == 0, "the replica's report")  # noqa: B023
        pair.check(node, *force)
    pair.wait_for_clients()


def reboot(pair: Pair, node: str) -> None:
    pair.lab.power_off(node)
    pair.power_on(node)


def stop_and_start(pair: Pair, node: str) -> None:
    for group in pair.groups:
        pair.check(node, "stop", group)
        assert phases(pair, node)[group] == "Stopped"
        pair.check(node, "start", group)
    pair.wait_for_clients()


def assert_peer_rejoins_unnoticed(pair: Pair) -> None:
    programs, watch = service_processes(pair.machines["n2"]), pair.lab.watch([SHOP_ADDRESS], ["n1"])
    for member in [name for name in ("n1", "w") if name in pair.lab.machines]:
        pair.lab.power_on(member)

    def states() -> set[str]:
        return {member["state"] for member in json.loads(pair.check("n2", "member", "list", "-o", "json"))["members"]}

    pair.wait(lambda: states() == {"Leader", "Follower"}, "every member to vote")
    pair.wait_in_sync("n2")
    assert watch.last_answer(SHOP_ADDRESS, "n1") is None
    assert service_processes(pair.machines["n2"]) == programs


def test_survivor_operates_its_groups_without_a_confirmation() -> None:
    with running_pair("safe") as pair:
        pair.lose("n2")
        stop_and_start(pair, "n1")
        pair.check("n1", "restart", "shop")
        pair.check("n1", "stop", "shop")
        reboot(pair, "n1")
        pair.wait(lambda: phases(pair, "n1") == {"shop": "Stopped", "db": "Degraded"}, "only the database to start")
        assert "Primary" in pair.check("n1", "postgresql", "status")
        pair.check("n1", "postgresql", "restart", "db", "--force", "--yes")
        pair.check("n1", "backup", str(pair.home("n1") / "backup"))

        pair.power_on("n2")
        pair.wait(lambda: not [*(pair.home("n1") / "n1/data/stopped").iterdir()], "the leader to record the stop")
        pair.wait(lambda: phases(pair, "n2").get("shop") == "Stopped", "the group to stay stopped")
        dry_run = ("start", "shop", "--dry-run")
        pair.wait(lambda: pair.run(pair.machines["n2"], *dry_run).status == 0, "the replicas to be compared")
        pair.check("n2", "start", "shop")
        pair.wait_in_sync("n1")
        pair.assert_nothing_lost("n1")


def test_gateway_survivor_becomes_the_only_voter_without_an_interruption() -> None:
    with running_pair("gateway", "--router", ROUTER, "--yes", before_start=lambda c: Router(c.lab)) as pair:
        pair.lose("n1")
        stop_and_start(pair, "n2")
        probe = pair.lab.probe(SHOP_ADDRESS)
        probe.wait_answer(10)
        programs, began = service_processes(pair.machines["n2"]), time.monotonic()
        recover(pair, "n2", Prospect.CONTINUES)
        pair.wait(lambda: {*phases(pair, "n2").values()} <= {"Running", "Degraded"}, "the leader to see the groups")
        pair.check("n2", "postgresql", "config", "set", "db", "work_mem=8MB")
        assert service_processes(pair.machines["n2"]) == programs
        assert probe.outage(began).felt <= 0.1
        reboot(pair, "n2")
        pair.wait_for_clients()
        stop_and_start(pair, "n2")
        assert_peer_rejoins_unnoticed(pair)
        pair.lose("n2")
        pair.assert_nothing_lost("n1")


def test_arbiter_survivor_with_older_data_serves_after_a_reboot_and_the_peer_keeps_its_writes(tmp_path: Path) -> None:
    with (
        shared_disk(tmp_path / "image") as disk,
        running_pair("arbiter", "--arbiter", disk.device["n1"], before_start=disk.configure_nodes) as pair,
    ):
        pair.lose("n2")
        pair.lab.power_off("n1")
        pair.power_on("n2")
        pair.wait(lambda: phases(pair, "n2") == dict.fromkeys(pair.groups, "Blocked"), "the groups to be shown")
        recover(pair, "n2", Prospect.OUTDATED)
        reboot(pair, "n2")
        pair.wait_for_clients()
        assert_peer_rejoins_unnoticed(pair)
        quarantine = pair.check("n1", "quarantine", "list", "--config", str(pair.home("n1") / "n1" / "node.yaml"))
        assert all(group in quarantine for group in pair.groups), quarantine


def test_last_of_three_promotes_its_database_without_a_backup() -> None:
    with running_pair("") as pair:
        pair.lab.power_off("w")
        pair.lab.power_off("n1")
        pair.wait(lambda: not pair.status("n2")["cluster"]["quorum"], "the loss of quorum")
        recover(pair, "n2", Prospect.UNCERTAIN)
        pair.assert_nothing_lost("n2")
        assert_peer_rejoins_unnoticed(pair)
        pair.lab.power_off("n2")
        pair.wait_for_clients()
        pair.assert_nothing_lost("n1")
