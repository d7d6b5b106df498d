"""Test that the last running member is a working cluster, while clients write to a directory and a database."""

import json
import re
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from hasys.lab.cluster import group_manifest, hasys_command
from hasys.lab.shell import LabError, until
from tests.support.databases.restore import backed_up_database
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.commands import run_hasys
from tests.support.lab.instrumented import Cluster
from tests.support.lab.peer_replacement import SHOP_ADDRESS, Pair, running_pair, service_processes
from tests.support.lab.router import ROUTER, Router
from tests.support.messages import english, has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]


def phases(pair: Pair, node: str) -> dict[str, str]:
    return {group["name"]: group["phase"] for group in pair.status(node)["groups"]}


def recover(pair: Pair, node: str, *options: str) -> None:
    """Run ``hasys recover`` as soon as the other members no longer count as running."""
    step = english("recover.step_continue_alone", node=node)
    pair.wait(lambda: step in pair.run(pair.machines[node], "recover", "--dry-run").out, "a plan")
    pair.check(node, "recover", "--yes", *options)
    assert pair.status(node)["cluster"]["voters"] == 1
    pair.wait_for_clients()


def list_quarantined_groups(pair: Pair, node: str) -> set[str]:
    listing = pair.check(node, "data", "quarantine", "list", "--config", str(pair.home(node) / node / "node.yaml"))
    return {group for group in pair.groups if re.search(rf"\b{group}\b", listing)}


def create_directory_group(pair: Pair, node: str) -> None:
    """Create the group ``files``, in whose directory each node already has a file of its own."""
    (path := pair.lab.record.data / "files").mkdir()
    for machine in pair.machines.values():
        (machine.disk / "files").mkdir()
        (machine.disk / "files" / machine.name).write_text("own")
        machine.devices[str(path)] = str(machine.disk / "files")
    pair.machines[node].run("mount", "--bind", pair.machines[node].devices[str(path)], str(path))
    directory = "apiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: data, group: files}\n"
    manifest = pair.home(node) / "files.yaml"
    manifest.write_text(f"{group_manifest('files')}---\n{directory}spec: {{path: {path}}}\n")
    pair.check(node, "apply", "-f", str(manifest))
    pair.wait(lambda: phases(pair, node)["files"] in ("Running", "Degraded"), "the new group to start")
    pair.groups += ("files",)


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
    for member in [name for name in ("n1", "w") if name in pair.lab.machines and not pair.lab.machines[name].on]:
        pair.lab.power_on(member)

    def states() -> set[str]:
        return {member["state"] for member in json.loads(pair.check("n2", "node", "list", "-o", "json"))["members"]}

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
        pair.wait(lambda: phases(pair, "n1") == {"shop": "Stopped", "db": "Running"}, "only the database to start")
        assert "Primary" in pair.check("n1", "postgresql", "status")
        pair.check("n1", "postgresql", "restart", "db", "--force", "--yes")
        pair.check("n1", "cluster", "backup", "--no-encryption", str(pair.home("n1") / "backup"))

        pair.power_on("n2")
        pair.wait(lambda: not [*(pair.home("n1") / "n1/data/stopped").iterdir()], "the leader to record the stop")
        pair.wait(lambda: phases(pair, "n2").get("shop") == "Stopped", "the group to stay stopped")
        dry_run = ("start", "shop", "--dry-run")
        pair.wait(lambda: pair.run(pair.machines["n2"], *dry_run).status == 0, "the replicas to be compared")
        pair.check("n2", "start", "shop")
        pair.wait_in_sync("n1")
        pair.assert_nothing_lost("n1")


def stop_on_n1_and_force_onto_n2(pair: Pair) -> None:
    pair.lab.partition(["n1"], ["n2"])
    pair.wait(lambda: not pair.status("n1")["cluster"]["quorum"], "the loss of quorum")
    pair.wait_for_clients()
    for group in pair.groups:
        pair.check("n1", "stop", group)
        pair.check("n2", "failover", group, "--force", "--accept-loss", "--to", "n2", "--yes")
    pair.wait_for_clients()


def test_writes_after_a_forced_failover_outlast_a_reboot_before_the_link_returns() -> None:
    with running_pair("safe") as pair:
        stop_on_n1_and_force_onto_n2(pair)
        watch = pair.lab.watch([SHOP_ADDRESS], ["n1"])
        reboot(pair, "n2")
        pair.lab.heal()
        pair.wait(lambda: not [*(pair.home("n1") / "n1/data/stopped").iterdir()], "the leader to take the stops over")
        pair.check("n2", "recover", "db", "--yes")
        start = partial(pair.run, pair.machines["n2"], "start", "shop")
        pair.wait(lambda: has_message(start("--dry-run").err, "placement.start_needs_choice"), "the replicas' reports")
        assert has_message(start().err, "placement.start_needs_choice", names="n1, n2")
        pair.check("n2", "recover", "shop", "--to", "n2", "--yes", "--accept-loss")
        pair.wait_in_sync("n2")
        assert watch.last_answer(SHOP_ADDRESS, "n1") is None
        assert list_quarantined_groups(pair, "n1") == {*pair.groups}
        assert not list_quarantined_groups(pair, "n2")


def test_forced_failover_prevails_over_a_stop_without_a_majority() -> None:
    with running_pair("safe") as pair:
        stop_on_n1_and_force_onto_n2(pair)
        programs = service_processes(pair.machines["n2"])
        pair.lab.heal()
        pair.wait_in_sync("n2")
        assert service_processes(pair.machines["n2"]) == programs
        assert list_quarantined_groups(pair, "n1") == {*pair.groups}


def test_gateway_survivor_accepts_changes_without_an_interruption(tmp_path: Path) -> None:
    with (
        shared_disk(tmp_path / "image") as disk,
        running_pair("gateway", "--router", ROUTER, "--yes", before_start=lambda c: Router(c.lab)) as pair,
    ):
        pair.lose("n1")
        stop_and_start(pair, "n2")
        probe = pair.lab.probe(SHOP_ADDRESS)
        probe.wait_answer(10)
        programs, began = service_processes(pair.machines["n2"]), time.monotonic()
        recover(pair, "n2")
        pair.wait(lambda: {*phases(pair, "n2").values()} <= {"Running", "Degraded"}, "the leader to see the groups")
        pair.check("n2", "postgresql", "config", "set", "db", "work_mem=8MB")
        pair.check("n2", "cluster", "policy", "set", "arbiter", "--arbiter", disk.device["n1"])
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
        recover(pair, "n2", "--accept-loss")
        reboot(pair, "n2")
        pair.wait_for_clients()
        assert_peer_rejoins_unnoticed(pair)
        assert list_quarantined_groups(pair, "n1") == {*pair.groups}


def test_last_of_three_promotes_its_database_without_a_backup() -> None:
    with running_pair("") as pair:
        pair.lab.power_off("w")
        pair.lab.power_off("n1")
        pair.wait(lambda: not pair.status("n2")["cluster"]["quorum"], "the loss of quorum")
        recover(pair, "n2")
        pair.assert_nothing_lost("n2")
        assert_peer_rejoins_unnoticed(pair)
        assert not any("divergedWrites" in group for group in pair.status("n2")["groups"]), "n1 was really off"
        pair.lab.power_off("n2")
        pair.wait_for_clients()
        pair.assert_nothing_lost("n1")


def test_second_survivor_starts_nothing_and_keeps_its_data_until_it_is_told_to_yield() -> None:
    with running_pair("safe", before_start=lambda c: Router(c.lab)) as pair:
        pair.lab.power_off("n1")
        recover(pair, "n2")  # It has the higher terms, generations and timelines.
        pair.check("n2", "cluster", "policy", "set", "gateway", "--router", ROUTER, "--yes")
        pair.lab.power_off("n2")
        pair.power_on("n1")
        pair.wait_for_clients()
        recover(pair, "n1")
        programs, watch = service_processes(pair.machines["n1"]), pair.lab.watch([SHOP_ADDRESS], ["n2"])
        pair.power_on("n2")
        pair.wait(
            lambda: has_message(pair.run(pair.machines["n1"], "status").out, "survivor.competing"),
            "the choice to be shown",
        )
        pair.wait(lambda: service_processes(pair.machines["n2"]), "the replicas on n2 to start")
        pair.wait_for_clients()
        assert not list_quarantined_groups(pair, "n2")

        pair.check("n1", "cluster", "site", "yield", "n2", "--yes")
        pair.wait_in_sync("n1")
        assert watch.last_answer(SHOP_ADDRESS, "n2") is None
        assert service_processes(pair.machines["n1"]) == programs
        assert list_quarantined_groups(pair, "n2") == {*pair.groups}
        assert not any("divergedWrites" in group for group in pair.status("n1")["groups"]), "the user has chosen"
        for group in pair.groups:
            pair.check("n1", "switchover", group, "--to", "n2")
        pair.wait_in_sync("n2")


def test_survivor_keeps_its_quorum_while_it_replaces_its_peer() -> None:
    with running_pair("safe", has_database=False) as pair:
        pair.lose("n2")
        recover(pair, "n1")
        programs = service_processes(pair.machines["n1"])
        process, token = pair.start_replacement("n2", 3)
        pair.wait(lambda: pair.status("n1")["cluster"]["quorum"], "quorum before the new machine has joined")
        pair.join(pair.add_machine("new", 3), "n2", token)
        pair.finish_replacement(process)
        pair.wait_in_sync("n1")
        assert service_processes(pair.machines["n1"]) == programs
        pair.lose("n1")
        pair.assert_nothing_lost("n2")


def test_survivor_backs_its_database_up_and_restores_it() -> None:
    create_pair = partial(Cluster, witness=None, options=("--policy", "safe"))
    with backed_up_database("--full-every", "0s", create_cluster=create_pair) as db:
        run = partial(run_hasys, db.cluster.machine("n2"), timeout=150)
        context = ("--context", str(db.cluster.folder / "client"))

        def check(*args: str) -> None:
            result = run((*context, *args))
            assert result.status == 0, f"{result.out}{result.err}{db.cluster.machine('n2').tail(40)}"

        def insert(number: int) -> bool:
            with suppress(LabError):
                return bool(db.sql(f"insert into t values ({number}) returning n"))
            return False

        db.sql("insert into t values (1)")
        db.cluster.lab.power_off("n1")
        force = (*context, "failover", "db", "--force", "--to", "n2", "--yes")
        until(lambda: run(force).status == 0, 60, "the forced failover")
        until(lambda: insert(2), 60, "the promotion")
        check("postgresql", "backup", "run", "db")
        check("postgresql", "backup", "list", "db")

        check("recover", "--yes")
        check("postgresql", "backup", "run", "db")
        db.sql("insert into t values (3)")
        check("postgresql", "restore", "db", "--latest", "--yes")
        assert db.sql("select n from t order by n") == ["1", "2", "3"]


def test_survivor_gains_a_directory_and_a_witness() -> None:
    with running_pair("safe", has_database=False) as pair:
        pair.lab.power_off("n1")
        recover(pair, "n2")
        create_directory_group(pair, "n2")
        files = ("--ca", str(pair.home("n2") / "ca"), "--save-to", str(pair.home("n2")))
        pair.check("n2", "node", "add", "w", "--role", "Witness", "--address", "10.77.0.3,10.78.0.3", *files)
        pair.lab.machine("w", 3, (*hasys_command(), "witness", "run", "--config", f"{pair.home('n2')}/w/node.yaml"))
        pair.wait(lambda: pair.status("n2")["cluster"].get("policyChange") == "", "the witness to be added")
        assert pair.status("n2")["cluster"]["voters"] == 2
        assert_peer_rejoins_unnoticed(pair)
        pair.wait(lambda: "files" in list_quarantined_groups(pair, "n1"), "the quarantine of n1's own file")
