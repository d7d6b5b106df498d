"""Test a pair whose Active is only half broken, while clients write to a directory and to PostgreSQL."""

from __future__ import annotations

import re
import sys
import sysconfig
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import hasys
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.faults import disks, network, processes
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService, GatewayServices, Service
from tests.support.lab.replicated_directory import PATH
from tests.support.messages import english, has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

FAILOVER_SECONDS = 30.0


def lose_programs(machine: Machine) -> None:
    """Make the files of hasys and Python unavailable, and end the processes that are not locked in memory."""
    peer_groups = set(re.findall(r"shared:(\d+)", machine.run("cat", "/proc/self/mountinfo")))
    host_groups = re.findall(r"(?:shared|master):(\d+)", Path("/proc/self/mountinfo").read_text())
    assert peer_groups.isdisjoint(host_groups), "the mounts would reach the host"
    for directory in (Path(hasys.__file__).parent, sysconfig.get_path("stdlib"), sys.prefix):
        machine.run("mount", "-t", "tmpfs", "-o", "ro", "tmpfs", str(directory))
    machine.kill("agent")
    machine.kill("store")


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
            status = pair.cluster.machine(standby).run(
                "sh", "-c", '"$@" || :', "sh", *pair.cluster.command("status", "-o", "json")
            )
            assert english("node_fault.disk", node=active) in status
        active, _ = pair.settle()
        assert not any(service.missing(active) for service in pair.services)


class TestDirectory:
    @pytest.fixture(scope="class")
    def pair(self) -> Iterator[GatewayServices]:
        with lab_or_skip() as lab:
            yield GatewayServices(lab, [DirectoryService], profile="default")

    def test_full_system_disk_is_reported_and_does_not_stop_a_survivor(self, pair: GatewayServices) -> None:
        active, standby = pair.settle()
        cluster, machine = pair.cluster, pair.cluster.machine(active)
        with disks.full(machine, disks.SYSTEM):
            cluster.wait(
                lambda s: any(has_message(n["message"], "disk_space.low") for n in s["nodes"]), 30, "a warning"
            )
            until(lambda: "DiskSpaceLow" in cluster.hasys("get", "events", "-o", "json"), 30, "an event")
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
