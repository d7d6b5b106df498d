"""Test two nodes without a third voter under the policy ``safe``, on real kernels.

The tests cover the rows of docs/guides/two-servers.md. The last test lets two nodes serve and leaves clients that have
learned the wrong one, so no test may come after it.
"""

import json
import time
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, lab_or_skip, pause
from tests.support.lab.instrumented import Lab
from tests.support.lab.two_nodes import LEASE_EXPIRY_SECONDS, SOLO_START_SECONDS, TwoNodeEnv

pytestmark = [pytest.mark.lab, proves("S1a", "A26")]


@pytest.fixture(scope="module")
def shared_pair() -> Iterator[TwoNodeEnv]:
    with lab_or_skip() as lab:
        yield TwoNodeEnv(lab)


@pytest.fixture
def pair(shared_pair: TwoNodeEnv) -> Iterator[TwoNodeEnv]:
    yield from shared_pair.checked()


@proves("safe-2")
@pytest.mark.parametrize("profile", ["default", pytest.param("fast", marks=pytest.mark.long)])
def test_active_keeps_serving_without_standby_while_its_processes_restart(lab: Lab, profile: str) -> None:
    """The lease of the ``fast`` profile leaves a new guard no time to spare on a busy machine."""
    own_pair = TwoNodeEnv(lab, profile=profile)
    began = own_pair.settle()
    server_pids = own_pair.server_pids("n1")
    own_pair.power_off("n2")
    pause(LEASE_EXPIRY_SECONDS)
    fault_time = time.monotonic()
    node = own_pair.lab.machines["n1"]
    for role in ("store", "agent", "guard"):
        killed_pids = set(node.kill(role))
        until(lambda r=role, g=killed_pids: set(node.processes(r)) - g, 10, f"{role} to be started again")  # type: ignore[misc]
        pause(LEASE_EXPIRY_SECONDS)
        own_pair.wait_holder(["n1"], 5)  # A new guard needs time to start on a busy machine.
    assert own_pair.server_pids("n1") == server_pids
    assert own_pair.web.outage(fault_time).felt < 1.5, "more than a guard's restart"
    own_pair.watch.assert_never_two(began)
    assert own_pair.watch.asked(VIP, began), "the watcher did not watch"


@pytest.mark.deep
def test_late_guard_of_lone_active_unblocks_address_and_stops_no_program(pair: TwoNodeEnv) -> None:
    node, server_pids = pair.lab.machines["n1"], pair.server_pids("n1")
    pair.power_off("n2")
    supervisor = node.freeze("node")
    node.kill("guard")
    pair.wait_holder([], 10)
    node.thaw(supervisor)
    pair.web.wait_answer(2 * SOLO_START_SECONDS, since=time.monotonic())
    assert pair.server_pids("n1") == server_pids


@proves("safe-1")
def test_cut_link_stops_and_starts_nothing_and_status_shows_policy(pair: TwoNodeEnv) -> None:
    status = pair.cluster.status()
    assert status["cluster"]["policy"] == "safe"
    assert (status["cluster"]["failoverBound"], group_of(status, GROUP)["failoverBound"]) == ("", "")
    server_pids, fault_time = pair.server_pids("n1"), time.monotonic()
    pair.lab.partition(["n1"], ["n2"])
    pause(2 * LEASE_EXPIRY_SECONDS)
    assert pair.watch.holders(VIP) == ["n1"]
    pair.lab.heal()
    pair.cluster.wait_running(GROUP, active="n1")
    pause(1)
    assert pair.server_pids("n1") == server_pids
    assert not pair.server_pids("n2")
    assert pair.web.outage(fault_time).felt < 0.3


@pytest.mark.deep
@proves("safe-3")
def test_lost_active_is_taken_over_only_when_forced_and_returns_as_standby(pair: TwoNodeEnv) -> None:
    pair.power_off("n1")
    pause(2 * LEASE_EXPIRY_SECONDS)
    assert pair.watch.holders(VIP) == []
    unconfirmed = pair.cluster.on_node("n2", "failover", GROUP, "--force", "--to", "n2")
    assert unconfirmed.returncode == 1
    assert "n1" in unconfirmed.stderr
    result = pair.cluster.on_node("n2", "failover", GROUP, "--force", "--to", "n2", "--yes", "--reason", "n1 burnt")
    assert result.returncode == 0, result.stderr
    pair.wait_holder(["n2"], 5)
    pair.web.wait_answer(5)  # The program starts after the address.
    powered_on_at = time.monotonic()
    pair.lab.power_on("n1")
    pair.cluster.wait_running(GROUP, active="n2")
    pair.wait_standby("n1")
    assert pair.watch.holders(VIP) == ["n2"]
    assert pair.web.outage(powered_on_at).felt < 0.5


@proves("safe-5")
def test_only_last_active_starts_alone_after_cold_start(pair: TwoNodeEnv) -> None:
    pair.assert_only_last_active_starts_alone()


@proves("safe-4")
def test_simultaneous_boot_runs_group_on_last_active(pair: TwoNodeEnv) -> None:
    pair.assert_last_active_wins_cold_start()


@pytest.mark.deep
def test_switchover_works_and_lone_active_resumes_after_freeze(pair: TwoNodeEnv) -> None:
    switchover_time = time.monotonic()
    pair.cluster.hasys("switchover", GROUP, "--to", "n2")
    assert pair.cluster.wait_running(GROUP) == "n2"
    pair.web.wait_answer(5)
    assert pair.web.outage(switchover_time).felt < 1.0
    pair.power_off("n1")
    pause(1)
    node = pair.lab.machines["n2"]
    frozen = node.freeze()
    pause(LEASE_EXPIRY_SECONDS)
    assert pair.watch.holders(VIP) == []
    node.thaw(frozen)
    pair.wait_holder(["n2"], SOLO_START_SECONDS)
    status = json.loads(pair.cluster.on_node("n2", "status", "-o", "json").stdout)
    assert group_of(status, GROUP)["active"] == "n2"


@proves("safe-6")
@pytest.mark.usefixtures("two_may_run")
def test_token_holder_wins_immediately_when_forced_failover_was_wrong(shared_pair: TwoNodeEnv) -> None:
    """Two nodes served, which is the risk that the warning states."""
    shared_pair.settle()
    server_pids = shared_pair.server_pids("n1")
    shared_pair.lab.partition(["n1"], ["n2"])
    pause(LEASE_EXPIRY_SECONDS)
    result = shared_pair.cluster.on_node("n2", "failover", GROUP, "--force", "--to", "n2", "--yes")
    assert result.returncode == 0, result.stderr
    shared_pair.wait_holder(["n1", "n2"], 10)
    shared_pair.lab.heal()
    shared_pair.wait_holder(["n1"], 5)
    until(lambda: not shared_pair.server_pids("n2"), 5, "the other program to be gone")
    assert shared_pair.server_pids("n1") == server_pids
