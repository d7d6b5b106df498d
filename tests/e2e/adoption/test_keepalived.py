"""Test the adoption of addresses from Debian's keepalived, and their return, by what a client sees."""

import time
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.adoption import (
    MAX_MISSED_SECONDS,
    ROUNDS,
    adopt,
    hand_back,
    interrupt,
    phases,
    run_adopt,
    wait_final_phase,
)
from tests.support.lab.environment import VIP, VIP6
from tests.support.lab.keepalived import CONFIG_PATH, GROUPS, KeepalivedLab, keepalived_lab
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

BOTH = ["n1", "n2"]


@pytest.fixture(scope="module")
def shared() -> Iterator[KeepalivedLab]:
    with keepalived_lab() as lab:
        yield lab


@pytest.fixture
def lab(shared: KeepalivedLab) -> Iterator[KeepalivedLab]:
    """Yield the lab with keepalived as the manager, and check that two nodes never answered for an address."""
    shared.holders, since = shared.wait_holders(), time.monotonic()
    shared.cluster.wait_ready()
    yield shared
    shared.watch.assert_never_two(since)
    hand_back(shared.cluster, "n1", "keepalived")


def other(node: str) -> str:
    return "n2" if node == "n1" else "n1"


def assert_keepalived_fails_over(lab: KeepalivedLab) -> None:
    """Fail the track script. keepalived must remove the address that hasys has left, and its peer must take it."""
    holder = lab.wait_holders()[VIP]
    lab.cluster.machine(holder).run("touch", "/run/broken")
    lab.wait_holders({VIP: other(holder)})
    lab.cluster.machine(holder).run("rm", "/run/broken")
    until(lambda: lab.notifications(holder)[-1] == "BACKUP", 30, "the track script to pass")


@proves("J10")
def test_addresses_are_adopted_and_handed_back_after_a_switchover(lab: KeepalivedLab) -> None:
    cluster, since, first = lab.cluster, time.monotonic(), lab.holders[VIP]
    until(lambda: lab.notifications(first)[-1:] == ["MASTER"], 30, "the notify script, which follows the address")
    notified = lab.notifications(first)
    output = adopt(cluster, other(first), "keepalived")
    assert "s3cret" not in output
    assert lab.running_on() == []
    assert lab.lost_packets(since) == 0
    assert lab.notifications(first) == notified
    assert {address: cluster.wait_redundant(group) for address, group in GROUPS.items()} == lab.holders

    cluster.hasys("switchover", "web", "--to", other(first))
    holders, since = lab.wait_holders({VIP: other(first)}), time.monotonic()
    assert lab.notifications(first) == [*notified, "BACKUP"]
    notified = lab.notifications(other(first))
    assert notified[-1] == "MASTER"

    adopt(cluster, first, "keepalived", "--undo")
    assert (lab.running_on(), phases(cluster)) == (BOTH, set())
    assert lab.lost_packets(since) == 0
    assert lab.wait_holders() == holders
    assert lab.notifications(other(first)) == notified
    assert_keepalived_fails_over(lab)


@pytest.mark.long
def test_client_misses_nothing_in_repeated_adoptions(lab: KeepalivedLab) -> None:
    began, missed = time.monotonic(), []
    notified = lab.notifications(lab.holders[VIP])
    for number in range(ROUNDS):
        for options, running in (((), []), (("--undo",), BOTH)):
            since = time.monotonic()
            adopt(lab.cluster, BOTH[number % 2], "keepalived", *options)
            assert (lab.running_on(), lab.wait_holders()) == (running, lab.holders)
            missed.append(lab.missed(since))
    print(f"\n{ROUNDS} rounds: longest gap {max(missed) * 1000:.0f} ms, {lab.lost_packets(began)} pings lost")
    assert max(missed) <= MAX_MISSED_SECONDS
    assert lab.notifications(lab.holders[VIP]) == notified
    assert_keepalived_fails_over(lab)


@pytest.mark.long
@pytest.mark.parametrize("phase", range(3))
@pytest.mark.parametrize("victim", ["command", "agent", "guard", "store"])
def test_killed_handover_ends_with_one_manager(lab: KeepalivedLab, victim: str, phase: int) -> None:
    cluster, since = lab.cluster, time.monotonic()

    def kill() -> None:
        for machine in lab.machines if victim != "command" else ():
            machine.kill(victim)
            if victim == "store":  # Without a majority, the leases would end.
                return

    for options in ((), ("--undo",)):
        interrupt(cluster, "n1", "keepalived", phase, kill, *options)
        final = wait_final_phase(cluster)
        assert lab.running_on() == ([] if final == "Adopted" else BOTH)
        assert lab.wait_holders() == lab.holders or victim == "guard"  # A slow restart ends its leases.
        cluster.wait_ready()
        (hand_back if options else adopt)(cluster, "n1", "keepalived")
    assert (lab.running_on(), phases(cluster)) == (BOTH, set())
    print(f"\n{victim} in phase {phase}: longest gap {lab.missed(since) * 1000:.0f} ms")
    if victim in ("command", "agent"):
        assert lab.missed(since) <= MAX_MISSED_SECONDS


@pytest.mark.long
def test_failover_and_reboot_under_hasys_then_reversal_without_the_lost_node(lab: KeepalivedLab) -> None:
    cluster = lab.cluster
    adopt(cluster, "n1", "keepalived")
    for group in GROUPS.values():
        cluster.wait_redundant(group)
    lab.lab.power_off("n1")
    lab.wait_holders({VIP: "n2", VIP6: "n2"})
    lab.lab.power_on("n1")
    cluster.wait_ready()
    assert lab.running_on() == []

    lab.lab.power_off("n1")
    cluster.wait(lambda status: any(node["state"] == "Lost" for node in status["nodes"]), 30, "n1 to be lost")
    result = run_adopt(cluster, "n2", "keepalived", "--undo", "--yes")
    assert has_message(result.stderr, "adoption.awaiting_nodes", names="n1"), result.stdout + result.stderr
    assert lab.running_on() == ["n2"]
    lab.lab.power_on("n1")
    cluster.wait_ready()
    until(lambda: lab.running_on() == BOTH, 60, "n1 to start keepalived")
    adopt(cluster, "n2", "keepalived", "--undo")
    assert phases(cluster) == set()
    assert_keepalived_fails_over(lab)


@pytest.mark.long
@pytest.mark.parametrize("phase", range(3))
def test_power_loss_of_a_holder_during_the_adoption_ends_with_one_manager(lab: KeepalivedLab, phase: int) -> None:
    cluster, holder = lab.cluster, lab.holders[VIP]
    interrupt(cluster, other(holder), "keepalived", phase, lambda: lab.lab.power_off(holder))
    final = wait_final_phase(cluster)
    lab.wait_holders({VIP: other(holder), VIP6: other(holder)})
    lab.lab.power_on(holder)
    cluster.wait_ready()
    until(lambda: lab.running_on() == ([] if final == "Adopted" else BOTH), 60, "the node to catch up")
    hand_back(cluster, "n1", "keepalived")
    assert (lab.running_on(), phases(cluster)) == (BOTH, set())


@pytest.mark.long
@pytest.mark.parametrize("phase", range(3))
@pytest.mark.parametrize("options", [(), ("--undo",)], ids=["adoption", "reversal"])
def test_frozen_hasys_beside_a_running_keepalived_never_causes_two_holders(
    lab: KeepalivedLab, options: tuple[str, ...], phase: int
) -> None:
    cluster, frozen = lab.cluster, []
    machine = cluster.machine(lab.holders[VIP])
    if options:
        adopt(cluster, "n1", "keepalived")
    peer = other(machine.name)
    interrupt(cluster, peer, "keepalived", phase, lambda: frozen.extend(machine.freeze()), *options)
    final = wait_final_phase(cluster)
    lab.wait_holders()
    machine.thaw(frozen)
    cluster.wait_ready()
    until(lambda: lab.running_on() == ([] if final == "Adopted" else BOTH), 60, "the node to catch up")
    lab.wait_holders()


@pytest.mark.long
def test_reversal_is_abandoned_if_keepalived_would_not_manage_the_address(lab: KeepalivedLab) -> None:
    cluster, machine = lab.cluster, lab.cluster.machine("n2")
    adopt(cluster, "n1", "keepalived")
    since = time.monotonic()
    machine.run("sh", "-c", f"cp {CONFIG_PATH} /root/saved.conf; sed -i /label/d {CONFIG_PATH}")
    result = run_adopt(cluster, "n1", "keepalived", "--undo", "--yes")
    assert has_message(result.stderr, "adopt_keepalived.address_removed"), result.stdout + result.stderr
    assert (lab.running_on(), phases(cluster), lab.lost_packets(since)) == ([], {"Adopted"}, 0)
    machine.run("cp", "/root/saved.conf", CONFIG_PATH)
    adopt(cluster, "n1", "keepalived", "--undo")


@pytest.mark.long
def test_nothing_changes_if_the_peer_does_not_run_keepalived(lab: KeepalivedLab) -> None:
    lab.cluster.machine("n2").run("systemctl", "stop", "keepalived")
    lab.wait_holders({VIP: "n1", VIP6: "n1"})
    result = run_adopt(lab.cluster, "n1", "keepalived", "--yes")
    assert (result.returncode, has_message(result.stderr, "adopt_keepalived.no_peer")) == (1, True), result.stderr
    assert (lab.running_on(), phases(lab.cluster)) == (["n1"], set())
    lab.cluster.machine("n2").run("systemctl", "start", "keepalived")
