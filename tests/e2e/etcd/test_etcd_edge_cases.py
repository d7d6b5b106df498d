"""Test etcd maintenance operations and faults that are known to cause outages in other products."""

import json
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import pytest

from hasys.lab.cluster import CommandFailed, group_manifest, group_of
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, FailoverEnv, Scenario, create_failover_env, pause
from tests.support.lab.etcd_cluster import PEER_PORT
from tests.support.lab.etcd_timing import LEASE_EXPIRY_SECONDS, MAX_OUTAGE_SECONDS
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(300), proves("S1a")]
MEMBERS = ("n1", "n2", "w")


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    yield from create_failover_env(use_etcd=True)


def etcdctl(act: Scenario, *args: str, at: str = "w") -> str:
    return act.env.cluster.etcdctl(*args, at=at)


def is_healthy(act: Scenario, name: str) -> bool:
    try:
        etcdctl(act, "endpoint", "health", at=name)
    except LabError:
        return False
    return True


def assert_store_writable(act: Scenario, name: str) -> None:
    """Assert that a change is stored and that the nodes act on it."""
    cluster = act.env.cluster
    cluster.hasys("apply", "-f", "-", "--wait", feed=group_manifest(name))
    assert group_of(cluster.status(), name)["phase"] == "Running"


@pytest.mark.parametrize("name", MEMBERS)
def test_server_that_accepts_connections_but_hangs_blocks_nothing(scenario: Scenario, name: str) -> None:
    fault_time, machine = time.monotonic(), scenario.env.machine(name)
    frozen = machine.freeze("etcd")
    try:
        pause(LEASE_EXPIRY_SECONDS)
        assert_store_writable(scenario, f"frozen-{name}")
    finally:
        machine.thaw(frozen)
    scenario.assert_unmoved(fault_time)


@pytest.mark.parametrize("name", MEMBERS)
def test_partitioned_server_that_still_answers_causes_no_stale_reads(scenario: Scenario, name: str) -> None:
    fault_time, machine = time.monotonic(), scenario.env.machine(name)
    rules = f"tcp dport {PEER_PORT} drop; tcp sport {PEER_PORT} drop"
    machine.run("nft", f"table inet apart {{ chain in {{ type filter hook input priority 0; {rules}; }}; }}")
    try:
        pause(LEASE_EXPIRY_SECONDS)
        assert_store_writable(scenario, f"apart-{name}")
    finally:
        machine.run("nft", "delete table inet apart")
    scenario.assert_unmoved(fault_time)


def test_rolling_defragmentation_and_restart_cause_no_outage(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    for name in MEMBERS:
        machine = scenario.env.machine(name)
        etcdctl(scenario, "defrag", at=name)
        machine.kill("etcd", signal.SIGTERM)
        until(lambda machine=machine: not machine.processes("etcd"), 30, "etcd to end")
        machine.spawn(*scenario.env.lab.servers[name])  # type: ignore[attr-defined]
        assert_store_writable(scenario, f"restarted-{name}")
        until(partial(is_healthy, scenario, name), 30, "that server to be back")
    scenario.assert_unmoved(fault_time)


def test_returning_zone_with_old_active_and_etcd_does_not_take_group_back(scenario: Scenario) -> None:
    scenario.env.make_leader(scenario.active)
    scenario.env.lab.partition([scenario.active], [scenario.standby, "w"])
    scenario.env.wait_holder(scenario.standby, 3 * MAX_OUTAGE_SECONDS)
    scenario.env.probe.wait_answer(10, since=time.monotonic())
    healed_at = time.monotonic()
    scenario.env.lab.heal()
    assert scenario.env.cluster.wait_redundant(GROUP, 60) == scenario.standby
    pause(LEASE_EXPIRY_SECONDS)
    scenario.env.assert_stayed(scenario.standby, healed_at)


def test_full_etcd_is_reported_while_group_keeps_serving(scenario: Scenario) -> None:
    """Another tenant of the same etcd exhausts its quota."""
    cluster, fault_time = scenario.env.cluster, time.monotonic()

    def is_full() -> bool:
        with suppress(LabError):
            cluster.etcdctl("put", "/neighbour", feed="x" * 1_000_000)
        return "NOSPACE" in etcdctl(scenario, "alarm", "list")

    until(is_full, 90, "etcd to reach its quota")
    full_status = cluster.wait(lambda status: not group_of(status, GROUP)["redundant"], 10, "status to say so")
    assert has_message(group_of(full_status, GROUP)["alone"], "group_status.etcd_full")
    check_result = cluster.on_node(scenario.active, "check")
    assert (check_result.returncode, has_message(check_result.stdout, "group_status.etcd_full")) == (1, True), (
        check_result.stdout
    )
    with pytest.raises(CommandFailed, match=f"{pattern('etcd_client.full')}|{pattern('etcd_engine.full')}"):
        cluster.hasys("maintenance", "on", "--failover-only", GROUP)
    pause(2 * LEASE_EXPIRY_SECONDS)
    revision = json.loads(etcdctl(scenario, "del", "/neighbour", "--write-out=json"))["header"]["revision"]
    etcdctl(scenario, "compact", "--physical", str(revision))
    for name in MEMBERS:
        etcdctl(scenario, "defrag", at=name)
    etcdctl(scenario, "alarm", "disarm")
    assert cluster.wait_redundant(GROUP) == scenario.active
    assert_store_writable(scenario, "after-full")
    scenario.assert_unmoved(fault_time)


def test_manual_deletion_of_leader_key_causes_no_outage(scenario: Scenario) -> None:
    (key,) = (
        name for name in etcdctl(scenario, "get", "--prefix", "--keys-only", "/hasys/").split() if "/leader" in name
    )
    fault_time = time.monotonic()
    etcdctl(scenario, "del", key)
    pause(LEASE_EXPIRY_SECONDS)
    assert_store_writable(scenario, "after")
    scenario.assert_unmoved(fault_time)


def test_deleting_all_keys_starts_no_empty_cluster_and_status_advises_restore(scenario: Scenario) -> None:
    """This test must come last, because it destroys the cluster."""
    etcdctl(scenario, "del", "--prefix", "/hasys/")
    scenario.env.wait_holder(None, 3 * LEASE_EXPIRY_SECONDS)
    output = " ".join(scenario.env.cluster.on_node(scenario.active, "status").stdout.split())
    assert "hasys cluster restore" in output
    assert has_message(output, "group_status.last_recorded_on", phase="Running", node=scenario.active)
