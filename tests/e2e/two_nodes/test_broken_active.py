"""Test a pair whose Active is only half broken, while clients write to a directory and to PostgreSQL."""

import re
import sys
import sysconfig
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import hasys
from hasys.lab.cluster import group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.util import disk_reserve
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.faults import disks, network, processes
from tests.support.lab.faults.machines import FaultLab
from tests.support.lab.gateway_services import (
    WAIT_SECONDS,
    AddressService,
    DatabaseService,
    DirectoryService,
    GatewayServices,
    Service,
)
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH
from tests.support.messages import english, has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

FAILOVER_SECONDS = 30.0
ECHOES = "ip saddr . ip daddr { 10.77.0.1 . 10.77.0.1, 10.77.0.2 . 10.77.0.2 }"


def lose_programs(machine: Machine) -> None:
    """Make the files of hasys and Python unavailable, and end the processes that are not locked in memory."""
    peer_groups = set(re.findall(r"shared:(\d+)", machine.run("cat", "/proc/self/mountinfo")))
    host_groups = re.findall(r"(?:shared|master):(\d+)", Path("/proc/self/mountinfo").read_text())
    assert peer_groups.isdisjoint(host_groups), "the mounts would reach the host"
    for directory in (Path(hasys.__file__).parent, sysconfig.get_path("stdlib"), sys.prefix):
        machine.run("mount", "-t", "tmpfs", "-o", "ro", "tmpfs", str(directory))
    machine.kill("agent")
    machine.kill("store")


def local_status(cluster: Cluster, node: str) -> str:
    return cluster.machine(node).run("sh", "-c", '"$@" || :', "sh", *cluster.command("status", "-o", "json"))


@pytest.mark.parametrize("kind", [DirectoryService, DatabaseService])
def test_standby_takes_over_from_dead_disks_with_every_write(kind: type[Service]) -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [kind], profile="default")
        active, standby = pair.settle()
        broken, failed_at = pair.cluster.machine(active), time.monotonic()
        lose_programs(broken)
        with disks.failing(lab, broken, disks.SYSTEM, disks.DATA):
            until(lambda: pair.gateway_status(standby)["sole_owner"], FAILOVER_SECONDS, "the takeover")
            taken_at = time.monotonic()
            for service in pair.services:
                service.client.wait_answer(FAILOVER_SECONDS, taken_at)
            assert time.monotonic() - failed_at < FAILOVER_SECONDS
            assert english("node_fault.disk", node=active) in local_status(pair.cluster, standby)
        active, _ = pair.settle()
        assert not any(service.missing(active) for service in pair.services)


def test_failing_agent_stops_a_group_only_for_a_standby_that_can_take_it() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, profile="default")
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        shop, web = DirectoryService(cluster), AddressService(cluster)
        assert [cluster.settle(service.group, timeout=WAIT_SECONDS) for service in (shop, web)] == ["n1", "n1"]
        lab.power_off("n2")
        shop.client.wait_answer(FAILOVER_SECONDS, time.monotonic())
        with processes.failing(cluster.machine("n1"), "agent"):
            cluster.wait(
                lambda s: has_message(group_of(s, web.group)["reason"], "placement.runs_without_agent"), 30, "the cause"
            )
            web.client.wait_answer(FAILOVER_SECONDS, time.monotonic() + 3)
            lab.power_on("n2")
            cluster.wait(lambda s: group_of(s, web.group)["active"] == "n2", WAIT_SECONDS, "the failover")
            for service in (shop, web):  # The replica of the directory on n2 is outdated.
                service.client.wait_answer(FAILOVER_SECONDS, time.monotonic())
        assert not shop.missing(cluster.settle(shop.group, timeout=WAIT_SECONDS))


def test_full_disk_of_a_witness_is_reported_and_costs_no_majority() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, profile="default")
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        (witness,), web = set(cluster.members) - set(cluster.nodes), AddressService(cluster)
        active, machine = cluster.settle(web.group, timeout=WAIT_SECONDS), cluster.machine(witness)
        until(lambda: any(disks.mount_point(machine, disks.SYSTEM).rglob(disk_reserve.DIRECTORY)), 30, "the reserve")
        with disks.full(machine, disks.SYSTEM):
            cluster.wait(
                lambda s: any(has_message(n["message"], "disk_space.low") for n in s["nodes"]), 30, "a warning"
            )
            until(lambda: "DiskSpaceLow" in cluster.hasys("config", "get", "events", "-o", "json"), 30, "an event")
            lab.power_off(active)
            web.client.wait_answer(FAILOVER_SECONDS)
        until(
            lambda: "ProblemResolved" in cluster.hasys("config", "get", "events", "-o", "json"),
            30,
            "the end of the warning",
        )


@pytest.mark.parametrize("is_active", [False, True], ids=["standby", "active"])
def test_writes_resume_when_the_disks_of_one_node_hang(is_active: bool) -> None:
    with lab_or_skip(FaultLab) as lab:
        pair = GatewayServices(lab, [DirectoryService], profile="default")
        (active, standby), (shop,) = pair.settle(), pair.services
        broken, healthy = (active, standby) if is_active else (standby, active)
        with disks.hung(pair.cluster.machine(broken), disks.SYSTEM, disks.DATA):
            until(lambda: pair.gateway_status(healthy)["sole_owner"], 2 * FAILOVER_SECONDS, "the record")
            shop.client.wait_answer(FAILOVER_SECONDS)
            assert not shop.missing(healthy)


class TestDirectory:
    @pytest.fixture(scope="class")
    @classmethod
    def pair(cls) -> Iterator[GatewayServices]:
        with lab_or_skip() as lab:
            yield GatewayServices(lab, [DirectoryService], profile="default")

    def test_full_system_disk_is_reported_and_does_not_stop_a_survivor(self, pair: GatewayServices) -> None:
        active, standby = pair.settle()
        cluster, machine = pair.cluster, pair.cluster.machine(active)
        with disks.full(machine, disks.SYSTEM):
            cluster.wait(
                lambda s: any(has_message(n["message"], "disk_space.low") for n in s["nodes"]), 30, "a warning"
            )
            until(lambda: "DiskSpaceLow" in cluster.hasys("config", "get", "events", "-o", "json"), 30, "an event")
            disks.fill(machine, disks.SYSTEM)
            pair.lab.power_off(standby)
            pair.wait_for_answers()

    def test_hung_worker_of_a_survivor_is_replaced(self, pair: GatewayServices) -> None:
        active, standby = pair.settle()
        pair.lab.power_off(standby)
        pair.wait_for_answers()
        with processes.hung(pair.cluster.machine(active), "hasys.directories"):
            pair.wait_for_answers()
        assert not pair.services[0].missing(active)

    def test_replication_leaves_a_network_that_loses_large_packets(self, pair: GatewayServices) -> None:
        active, standby = map(pair.cluster.machine, pair.settle())
        copy = standby.disk / "srv/large"
        with network.small_mtu(standby, 1400, networks=[0]):
            active.run("dd", "if=/dev/urandom", f"of={PATH}/large", "bs=1M", "count=1", timeout=WAIT_SECONDS)
            content = (active.disk / "srv/large").read_bytes()
            until(lambda: copy.exists() and copy.read_bytes() == content, FAILOVER_SECONDS, "the file to arrive")

    def test_active_that_loses_echoes_outlives_its_standby(self, pair: GatewayServices) -> None:
        _, standby = pair.settle()
        pair.lab.power_off(standby)
        pair.router.filter(f"{ECHOES} numgen inc mod 10 == 0 drop;")
        pair.services[0].client.wait_answer(FAILOVER_SECONDS)


@pytest.mark.parametrize("fault", ["dead sole owner", "few echoes"])
def test_status_names_what_no_rule_can_repair_and_recover_ends_it(fault: str) -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService], profile="default")
        (active, standby), cluster, (shop,) = pair.settle(), pair.cluster, pair.services
        if fault == "few echoes":
            survivor, cause = active, english("local_override.writes_wait", group=shop.group, node=active)
            lab.power_off(standby)
            pair.router.filter(f"{ECHOES} numgen inc mod 3 == 0 drop;")
            until(lambda: cause in local_status(cluster, active), FAILOVER_SECONDS, "the cause")
        else:
            survivor, cause = standby, english("node_fault.disk", node=active)
            pair.router.power_off()
            until(lambda: pair.gateway_status(active)["sole_owner"], FAILOVER_SECONDS, "the record")
            with disks.failing(lab, cluster.machine(active), disks.SYSTEM, disks.DATA):
                until(lambda: cause in local_status(cluster, standby), FAILOVER_SECONDS, "the cause")
                assert not pair.gateway_status(standby)["sole_owner"]
                lab.power_off(active)
        cluster.machine(survivor).run(*cluster.command("recover", "--yes"), timeout=WAIT_SECONDS)
        shop.client.wait_answer(FAILOVER_SECONDS)
        assert not shop.missing(survivor)
