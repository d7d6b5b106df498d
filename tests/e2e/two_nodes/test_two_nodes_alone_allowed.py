"""Test two nodes without a third voter under the policy ``alone-allowed``, on real kernels.

The tests cover the rows of docs/reference/two-node-policies.md.
Both nodes may serve while the link is cut, so only the rows with
an intact link check for two holders.
"""

import time
from collections.abc import Iterator

import pytest
import yaml

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, lab_or_skip, pause
from tests.support.lab.two_nodes import LEASE_EXPIRY_SECONDS, SOLO_START_SECONDS, TwoNodeEnv
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, proves("A26")]


@pytest.fixture(scope="module")
def shared_pair() -> Iterator[TwoNodeEnv]:
    with lab_or_skip() as lab:
        yield TwoNodeEnv(lab, "--policy", "alone-allowed")


@pytest.fixture
def pair(shared_pair: TwoNodeEnv) -> TwoNodeEnv:
    shared_pair.settle()
    return shared_pair


@pytest.mark.deep
@proves("alone-1")
@pytest.mark.usefixtures("two_may_run")
def test_both_serve_while_link_is_cut_and_loser_stops_and_is_quarantined_on_heal(pair: TwoNodeEnv) -> None:
    assert pair.cluster.status()["cluster"]["policy"] == "alone-allowed"
    server_pids, fault_time = pair.server_pids("n1"), time.monotonic()
    pair.lab.partition(["n1"], ["n2"])
    pair.wait_holder(["n1", "n2"], SOLO_START_SECONDS)
    assert time.monotonic() - fault_time > 5.0, "ten TTLs are waited for a sign of the peer"
    until(lambda: pair.server_pids("n2"), 10, "the program to run on n2 too")
    pair.wait_running_alone("n2")
    pair.lab.heal()
    pair.wait_holder(["n1"], 5)
    until(lambda: not pair.server_pids("n2"), 5, "the loser's program to be gone")
    pair.cluster.wait_running(GROUP, active="n1")
    assert pair.server_pids("n1") == server_pids, "the winner is not touched"
    quarantine = pair.cluster.folder / "n2" / "data" / "aside"
    until(lambda: quarantine.exists() and [*quarantine.glob("web-*.yaml")], 10, "the loser's history to be kept aside")
    record = yaml.safe_load(next(quarantine.glob("web-*.yaml")).read_text())
    assert (record["group"], record["node"]) == ("web", "n2")
    assert has_message(record["cause"], "guard_takeover.by_policy", policy="alone-allowed")
    assert has_message(record["cause"], "guard_takeover.peer_unreachable")
    assert "revoked" in record["end"]
    assert {obj["kind"] for obj in record["objects"]} == {"Group", "VirtualIP", "Application"}
    until(lambda: str(quarantine) in pair.cluster.hasys("events"), 10, "an event to say where it lies")


@proves("alone-2")
@pytest.mark.long
def test_lost_active_is_taken_over_and_returns_as_standby(pair: TwoNodeEnv) -> None:
    began = time.monotonic()
    pair.assert_failover_and_return_as_standby("alone-allowed")
    pair.watch.assert_never_two(began)


@proves("alone-4")
@pytest.mark.long
def test_only_last_active_starts_alone_after_cold_start_even_if_it_ran_alone(pair: TwoNodeEnv) -> None:
    began = time.monotonic()
    pair.power_off("n1")
    pair.wait_holder(["n2"], SOLO_START_SECONDS)
    pause(2)
    pair.power_off("n2")
    pair.lab.power_on("n2")
    pair.wait_holder(["n2"], SOLO_START_SECONDS)
    pair.lab.power_on("n1")
    pair.cluster.wait_running(GROUP, active="n2")
    pair.wait_standby("n1")
    pause(2)
    pair.power_off("n2")
    pair.power_off("n1")
    pair.lab.power_on("n1")
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == [], "it was Standby, and has not seen its peer since it was started"
    pair.lab.power_on("n2")
    pair.cluster.wait_running(GROUP, active="n2")
    pair.watch.assert_never_two(began)


@proves("alone-3")
@pytest.mark.long
def test_simultaneous_boot_runs_group_on_last_active(pair: TwoNodeEnv) -> None:
    began = time.monotonic()
    pair.assert_last_active_wins_cold_start()
    pair.watch.assert_never_two(began)


@proves("alone-5")
@pytest.mark.long
def test_standby_that_can_reach_no_client_does_not_take_over(pair: TwoNodeEnv) -> None:
    """The Standby's own cable is unplugged, so the lack of messages proves nothing about its peer."""
    began = time.monotonic()
    server_pids = pair.server_pids("n1")
    pair.lab.machines["n2"].cable(plugged=False)
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == ["n1"]
    assert not pair.server_pids("n2")
    pair.lab.machines["n2"].cable(plugged=True)
    pair.cluster.wait_running(GROUP, active="n1")
    pause(LEASE_EXPIRY_SECONDS)
    assert pair.server_pids("n1") == server_pids
    pair.watch.assert_never_two(began)
