"""Validate the probe and the watcher against manually moved addresses and keepalived, whose faults are known."""

import time

import pytest

from bench import keepalived
from hasys.lab.instruments import Probe, Watch
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.instrumented import Lab

pytestmark = pytest.mark.lab

VIP, VIP6 = "10.77.0.100", "fd77::100"


def add_address(machine: Machine, address: str = VIP) -> None:
    prefix = ("128", "nodad") if ":" in address else ("32",)
    machine.run("ip", "addr", "add", f"{address}/{prefix[0]}", "dev", "eth0", *prefix[1:])


def remove_address(machine: Machine, address: str = VIP) -> None:
    machine.run("ip", "addr", "del", f"{address}/{'128' if ':' in address else '32'}", "dev", "eth0")


@pytest.fixture
def watched_pair(lab: Lab) -> tuple[Lab, Machine, Machine, Watch]:
    """Return the lab, two machines and a watcher that observes both."""
    n1, n2 = lab.machine("n1", 1), lab.machine("n2", 2)
    return lab, n1, n2, lab.watch([VIP, VIP6], ["n1", "n2"])


@pytest.mark.parametrize("address", [VIP, VIP6])
def test_watcher_identifies_holder(watched_pair: tuple[Lab, Machine, Machine, Watch], address: str) -> None:
    _, n1, n2, watch = watched_pair
    add_address(n1, address)
    until(lambda: watch.holders(address) == ["n1"], 3, "n1 to be seen")
    remove_address(n1, address)
    add_address(n2, address)
    until(lambda: watch.holders(address) == ["n2"], 3, "n2 to be seen")
    watch.assert_never_two()


@pytest.mark.parametrize("address", [VIP, VIP6])
def test_watcher_detects_two_holders(watched_pair: tuple[Lab, Machine, Machine, Watch], address: str) -> None:
    _, n1, n2, watch = watched_pair
    add_address(n1, address)
    until(lambda: watch.holders(address) == ["n1"], 3, "n1 to be seen")
    add_address(n2, address)
    until(watch.overlaps, 3, "both to be seen for more than one answer")
    remove_address(n2, address)
    with pytest.raises(AssertionError, match="n1 and n2 both"):
        watch.assert_never_two()


def test_watcher_sees_holder_that_is_isolated_from_other_machines(
    watched_pair: tuple[Lab, Machine, Machine, Watch],
) -> None:
    _, n1, n2, watch = watched_pair
    add_address(n1)
    until(lambda: watch.holders(VIP) == ["n1"], 3, "n1 to be seen")
    n1.drop()
    add_address(n2)
    until(lambda: watch.holders(VIP) == ["n1", "n2"], 3, "both to be seen")


DROP_ECHO_RULES = """
table netdev gate {
  chain in {
    type filter hook ingress device "eth0" priority 0
    icmp type echo-request drop
  }
}
"""


def test_machine_that_answers_only_arp_is_still_holder(watched_pair: tuple[Lab, Machine, Machine, Watch]) -> None:
    _, n1, _, watch = watched_pair
    add_address(n1)
    until(lambda: watch.holders(VIP) == ["n1"], 3, "n1 to be seen")
    n1.run("nft", "-f", "-", feed=DROP_ECHO_RULES)
    blocked_at = time.monotonic()
    until(lambda: time.monotonic() > blocked_at + 0.2, 1, "old answers to age")
    assert watch.holders(VIP) == ["n1"]


def test_fully_blocked_machine_is_not_holder(watched_pair: tuple[Lab, Machine, Machine, Watch]) -> None:
    _, n1, _, watch = watched_pair
    add_address(n1)
    until(lambda: watch.holders(VIP) == ["n1"], 3, "n1 to be seen")
    n1.run("nft", "-f", "-", feed=DROP_ECHO_RULES.replace("icmp type echo-request drop", "drop"))
    until(lambda: watch.holders(VIP) == [], 1, "n1 to fall silent")


def test_kernel_address_log_records_additions_and_removals(watched_pair: tuple[Lab, Machine, Machine, Watch]) -> None:
    lab, n1, _, _ = watched_pair
    add_address(n1)
    remove_address(n1)
    until(lambda: len(lab.addresses.events(VIP)) == 2, 2, "two events")
    assert [(e.machine, e.present) for e in lab.addresses.events(VIP)] == [("n1", True), ("n1", False)]


def test_probe_measures_outage_within_its_resolution(watched_pair: tuple[Lab, Machine, Machine, Watch]) -> None:
    lab, n1, _, _ = watched_pair
    add_address(n1)
    probe = lab.probe(VIP)
    probe.wait_answer(3)
    before = time.monotonic()
    n1.drop()
    dropped = time.monotonic()
    until(lambda: time.monotonic() > dropped + 0.3, 1, "a silence of 0.3 s")
    healing = time.monotonic()
    lab.heal()
    healed = time.monotonic()
    probe.wait_answer(3)
    outage = probe.outage(before)
    slack = 0.006 + outage.blind
    assert healing - dropped <= outage.longest <= healed - before + slack


def test_http_probe_counts_responses_with_status_200(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, ("python3", "-m", "http.server", "8080", "--directory", "/proc/sys/kernel/random"))
    probe = lab.http_probe("10.77.0.1", 8080, period=0.02)
    probe.wait_answer(10)
    n1.kill("python3")
    since = time.monotonic()
    probe.wait_answer(10, since)
    assert probe.outage(since).longest > 0.15  # Init waits 0.2 s before it restarts the server.


def active_of(watch: Watch, probe: Probe) -> str:
    """Return the machine that serves the client."""
    probe.wait_answer(10)
    (active,) = until(lambda: holders if len(holders := watch.holders(VIP)) == 1 else None, 5, "one holder")
    return active


def test_keepalived_fails_over_within_three_adverts_after_power_loss(lab: Lab) -> None:
    keepalived.start(lab, {"n1": 1, "n2": 2}, f"{VIP}/24", interval=0.1)
    watch, probe = lab.watch([VIP], ["n1", "n2"]), lab.probe(VIP)
    active = active_of(watch, probe)
    before = time.monotonic()
    lab.power_off(active)
    probe.wait_answer(5)
    assert 0.15 < probe.outage(before).longest < 1.0  # Three intervals, the first of which began before the fault.
    watch.assert_never_two(before)


@proves("S1a")
def test_keepalived_has_two_holders_when_master_is_isolated(lab: Lab) -> None:
    """VRRP has no lease, so the old master keeps answering. The watcher must never miss this fault."""
    keepalived.start(lab, {"n1": 1, "n2": 2}, f"{VIP}/24", interval=0.1)
    watch, probe = lab.watch([VIP], ["n1", "n2"]), lab.probe(VIP)
    active = active_of(watch, probe)
    lab.machines[active].drop()
    until(watch.overlaps, 5, "both to answer")
    with pytest.raises(AssertionError, match="n1 and n2 both"):
        watch.assert_never_two()
