"""Test the replacement of a lost node of a two-node cluster, while clients write to a directory and a database."""

import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.lab.machine import Machine
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.environment import pause
from tests.support.lab.peer_replacement import (
    DATABASE_ADDRESS,
    SHOP_ADDRESS,
    Pair,
    peer_of,
    read_command,
    running_pair,
    service_processes,
)
from tests.support.lab.router import ROUTER, Router

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

MAX_OUTAGE_SECONDS = 0.1
ISOLATION_SECONDS = 8.0
"""More than the ten TTLs after which a node without a leader starts the groups that it ran last."""


def replace_node(
    pair: Pair, node: str, machine: Machine, before_start: Callable[[Path], None] = lambda _: None
) -> None:
    """Replace a lost node with two commands, and assert that the clients of the survivor noticed nothing."""
    survivor = pair.machines[peer_of(node)]
    probe = pair.lab.probe(SHOP_ADDRESS)
    probe.wait_answer(10)
    programs, began = service_processes(survivor), time.monotonic()
    process, token = pair.start_replacement(node, machine.spec.host)
    pair.join(machine, node, token, before_start)
    assert f"replaced {node}" in pair.finish_replacement(process)
    pair.wait_in_sync(peer_of(node))
    outage = probe.outage(began)
    commits = pair.writer.outage(began).longest if pair.writer is not None else 0.0
    writes = pair.longest_write_pause(began)
    print(f"longest pauses: address {outage.longest:.3f} s, directory {writes:.3f} s, database {commits:.3f} s")
    assert outage.felt <= MAX_OUTAGE_SECONDS
    assert service_processes(survivor) == programs
    pair.assert_nothing_lost(node)


def fail_over_in_both_directions(pair: Pair, active: str) -> None:
    for node in (active, peer_of(active)):
        pair.lose(node)
        pair.assert_nothing_lost(peer_of(node))
        pair.power_on(node)
        pair.wait_in_sync(peer_of(node))


def assert_return_is_harmless(pair: Pair, old: Machine, active: str, *, is_reachable: bool = True) -> None:
    """Boot the replaced machine, and assert that it stops by itself, says why, and disturbs nothing."""
    watch, probe = pair.lab.watch([SHOP_ADDRESS], [old.name]), pair.lab.probe(SHOP_ADDRESS)
    probe.wait_answer(10)
    programs, began = service_processes(pair.machines[active]), time.monotonic()
    pair.lab.power_on(old.name)
    if not is_reachable:
        old.drop()
    pair.wait(lambda: "which has been replaced" in old.tail(200), "the old machine to learn of its replacement")
    pause(ISOLATION_SECONDS)
    assert watch.last_answer(SHOP_ADDRESS, old.name) is None
    assert not [*map(read_command, service_processes(old))], old.tail(40)
    assert service_processes(pair.machines[active]) == programs
    assert probe.outage(began).felt <= MAX_OUTAGE_SECONDS
    pair.lab.power_off(old.name)
    pair.lab.heal()


def test_safe_replaces_the_first_server_after_a_forced_failover_and_rejects_it_later() -> None:
    with running_pair("safe") as pair:
        old = pair.machines["n1"]
        refused = pair.run(pair.machines["n2"], *pair.replace_arguments("n1", 3, "--yes"))
        assert "n1 still responds" in refused.err
        pair.lose("n1")
        assert "hasys node replace n1 n1" in pair.status("n2")["nodes"][0]["message"]
        replace_node(pair, "n1", pair.add_machine("new", 3))
        assert "PeerReplaced" in pair.check("n1", "events")
        assert_return_is_harmless(pair, old, "n2")
        fail_over_in_both_directions(pair, "n2")


def test_replaced_active_stops_although_the_ca_has_been_replaced_too() -> None:
    with running_pair("safe", has_database=False) as pair:
        old = pair.machines["n1"]
        pair.lose("n1")
        process, token = pair.start_replacement("n1", 3)
        pair.join(pair.add_machine("new", 3), "n1", token)
        pair.finish_replacement(process)
        pair.check("n2", "cluster", "cert", "renew", "--replace-ca", "--yes")
        pair.wait_in_sync("n2")
        assert_return_is_harmless(pair, old, "n2")


def test_arbiter_replaces_both_nodes_in_turn_and_keeps_the_old_ones_off_the_disk(tmp_path: Path) -> None:
    with (
        shared_disk(tmp_path / "image") as disk,
        running_pair("arbiter", "--arbiter", disk.device["n1"], before_start=disk.configure_nodes) as pair,
    ):

        def use_own_device(settings: Path) -> None:
            node = settings.parent.name
            settings.write_text(settings.read_text().replace(disk.device[peer_of(node)], disk.device[node]))

        first = pair.machines["n1"]
        pair.lose("n1")
        replace_node(pair, "n1", pair.add_machine("new1", 3), use_own_device)
        pair.lose("n2")
        replace_node(pair, "n2", pair.add_machine("new2", 2), use_own_device)
        assert_return_is_harmless(pair, first, "n1", is_reachable=False)
        fail_over_in_both_directions(pair, "n1")


def test_gateway_replaces_both_nodes_in_turn_and_ignores_the_heartbeats_of_an_old_one() -> None:
    with running_pair("gateway", "--router", ROUTER, "--yes", before_start=lambda c: Router(c.lab)) as pair:
        first = pair.machines["n1"]
        pair.lose("n1")
        replace_node(pair, "n1", pair.add_machine("new1", 3))
        assert_return_is_harmless(pair, first, "n2")
        pair.lose("n2")
        replace_node(pair, "n2", pair.add_machine("new2", 2))
        fail_over_in_both_directions(pair, "n1")


def test_alone_allowed_replaces_the_active_at_the_same_address() -> None:
    with running_pair("alone-allowed", has_database=False) as pair:
        pair.lose("n1")
        replace_node(pair, "n1", pair.add_machine("new", 1))
        fail_over_in_both_directions(pair, "n2")


def test_standby_is_replaced_despite_a_mistyped_address_power_losses_and_its_return() -> None:
    with running_pair("safe") as pair:
        old, survivor = pair.machines["n2"], pair.machines["n1"]
        pair.lose("n2")
        process, mistyped = pair.start_replacement("n2", 2)
        process.send_signal(signal.SIGKILL)
        assert_return_is_harmless(pair, old, "n1")

        pair.lab.power_off("n1")
        pair.power_on("n1")
        pair.wait_for_clients()
        machine = pair.add_machine("new", 3)
        process, token = pair.start_replacement("n2", 3)
        assert pair.run(machine, "join", mistyped, "--base-dir", str(pair.home(machine))).status != 0

        pair.join(machine, "n2", token, lambda _: pair.lab.power_off("n1"))
        pause(ISOLATION_SECONDS)
        assert not pair.status("n2")["cluster"]["quorum"]
        assert not service_processes(machine)
        pair.power_on("n1")
        pair.wait(lambda: pair.status("n1")["cluster"]["quorum"], "a quorum")
        resumed = pair.run(survivor, *pair.replace_arguments("n2", 3))
        assert "replaced n2" in resumed.out, resumed.err
        assert "revoked" not in resumed.out.splitlines()[0]
        pair.wait_in_sync("n1")
        pair.assert_nothing_lost("n2")


def test_survivor_that_runs_nothing_must_accept_the_loss_and_stays_the_source() -> None:
    with running_pair("safe") as pair:
        assert pair.writer is not None
        rows, entries = pair.writer.confirmed(), pair.shop.acknowledged()
        pair.lab.partition(["n1"], ["n2"])
        pair.wait_for_clients()
        pair.lab.power_off("n1")
        pair.lab.power_off("n2")
        pair.lab.heal()
        pair.power_on("n2")
        pair.wait(lambda: pair.status("n2").get("nodes"), "n2 to start")
        refused = pair.run(pair.machines["n2"], *pair.replace_arguments("n1", 3, "--yes"))
        assert "n2 does not run db, shop" in refused.err
        process, token = pair.start_replacement("n1", 3, "--accept-loss")
        pair.join(pair.add_machine("new", 3), "n1", token)
        pair.finish_replacement(process)
        pair.wait_in_sync("n2")
        pair.lose("n2")
        assert rows <= set(map(int, pair.writer.ask("select n from t").split()))
        assert entries <= set(map(int, (pair.machines["n1"].disk / "srv" / "journal").read_text().split()))


def test_new_machine_takes_nothing_over_before_it_is_in_sync() -> None:
    with running_pair("gateway", "--router", ROUTER, "--yes", before_start=lambda c: Router(c.lab)) as pair:
        pair.lose("n1")
        machine = pair.add_machine("new", 3)
        rules = "chain in { type filter hook input priority 0; tcp dport 7413 drop; tcp sport 5432 drop; }"
        machine.run("nft", "-f", "-", feed=f"table inet no_replication {{\n{rules}\n}}\n")
        _, token = pair.start_replacement("n1", 3)
        pair.join(machine, "n1", token)
        pair.wait(lambda: [node["state"] for node in pair.status("n2").get("nodes", ())] == ["Ready"] * 2, "n1 to join")
        pause(ISOLATION_SECONDS)
        watch = pair.lab.watch([SHOP_ADDRESS, DATABASE_ADDRESS], [machine.name])
        pair.lab.power_off("n2")
        pause(ISOLATION_SECONDS)
        assert not any(group.get("active") == "n1" for group in pair.status("n1")["groups"])
        assert not any(question.received for question in watch.questions())
        machine.run("nft", "delete", "table", "inet", "no_replication")
        pair.power_on("n2")
        pair.wait_in_sync("n2")
        pair.assert_nothing_lost("n1")
