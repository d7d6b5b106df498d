"""Test the addresses of a farm on a fake machine, in virtual time.

tests/e2e/farms/test_farm_cluster.py tests them on real kernels.
"""

from dataclasses import replace

import anyio
import pytest

from hasys.linux.netlink import Link
from hasys.resources.driver import (
    RelayTarget,
    SharedAddressTarget,
    State,
)
from hasys.resources.virtual_ip import farm_driver
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.resources.virtual_ip.driver import VirtualIPDriver
from hasys.resources.virtual_ip.farm_driver import (
    PROBE_TIMEOUT_SECONDS,
    belongs_to_group,
    is_sending_probes,
)
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.resources.farm_ip_harness import ON_ETH0, ON_LO, InstanceHarness, running

pytestmark = [pytest.mark.anyio, proves("B1")]


class FakeMulticastProbe:
    """A multicast probe whose results the test sets. ``received_at`` is when a frame from another node last arrived."""

    def __init__(self) -> None:
        self.received_at = float("-inf")
        self.is_ip_blocked = False

    def __call__(self, interface: str, address: str, node: str) -> FakeMulticastProbe:
        return self

    def exchange(self, link: Link, now: float) -> float:
        return self.received_at

    def close(self) -> None:
        pass


@pytest.fixture
def probe(monkeypatch: pytest.MonkeyPatch) -> FakeMulticastProbe:
    fake = FakeMulticastProbe()
    monkeypatch.setattr(farm_driver, "MulticastProbe", fake)
    return fake


async def test_instance_keeps_host_address_on_lo_and_leaves_relay_address(probe: FakeMulticastProbe) -> None:
    instance = InstanceHarness()
    instance.addresses.assigned = {ON_ETH0, AssignedAddress("lo", "10.0.0.9", 24)}
    async with running(instance):
        assert instance.addresses.assigned == {ON_ETH0, ON_LO}
        assert instance.condition.state is State.RUNNING
    await instance.driver.stop(force=False)
    assert instance.addresses.assigned == {ON_ETH0}


async def test_relay_leaves_instance_address(probe: FakeMulticastProbe) -> None:
    instance = InstanceHarness()
    instance.addresses.assigned = {ON_LO}
    relay = VirtualIPDriver(instance.context, instance.spec, instance.addresses, lambda address, link: None, relay=True)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(relay.run)
        await anyio.sleep(0.001)
        assert instance.addresses.assigned == {ON_ETH0, ON_LO}
        tasks.cancel_scope.cancel()
    await relay.stop(force=False)
    assert instance.addresses.assigned == {ON_LO}
    assert instance.events == []


async def test_instance_that_receives_no_probes_is_not_running_and_reports_why(probe: FakeMulticastProbe) -> None:
    async with running(InstanceHarness()) as instance:
        await anyio.sleep(10)
        instance.probing_nodes = {"n2", "n3"}
        await anyio.sleep(PROBE_TIMEOUT_SECONDS - 1.1)
        assert instance.condition.state is State.RUNNING
        await anyio.sleep(2.2)
        assert instance.condition.state is State.STARTING
        assert instance.condition.message.startswith(
            "deaf: "
            + english("virtual_ip.multicast_not_received", interface="eth0", mac="03:48:0a:00:00:09", names="n2, n3")
        )
        assert is_sending_probes(pb.ResourceStatus(state="Starting", probing=instance.condition.probing))
        probe.is_ip_blocked = True
        await anyio.sleep(0.2)
        assert instance.condition.message.startswith(
            "deaf: " + english("virtual_ip.multicast_snooping", interface="eth0")
        )
        probe.received_at = anyio.current_time()
        await anyio.sleep(0.2)
        assert instance.condition == replace(instance.condition, state=State.RUNNING, message="", probing=False)


async def test_instance_starting_beside_others_runs_once_it_receives_probes(probe: FakeMulticastProbe) -> None:
    instance = InstanceHarness()
    instance.probing_nodes = {"n2"}
    async with running(instance):
        await anyio.sleep(1)
        assert instance.condition.state is State.STARTING
        probe.received_at = anyio.current_time()
        await anyio.sleep(0.2)
        assert instance.condition.state is State.RUNNING


async def test_instance_on_relay_node_needs_no_probes(probe: FakeMulticastProbe) -> None:
    instance = InstanceHarness()
    instance.probing_nodes, instance.addresses.assigned = {"n2"}, {ON_ETH0}
    async with running(instance):
        await anyio.sleep(10)
        assert instance.condition.state is State.RUNNING


async def test_instance_behind_balancer_needs_no_probes(probe: FakeMulticastProbe) -> None:
    instance = InstanceHarness(pb.Balancer)
    instance.probing_nodes = {"n2"}
    async with running(instance):
        await anyio.sleep(10)
        assert instance.condition.state is State.RUNNING


async def test_instance_is_not_running_while_interface_is_down(probe: FakeMulticastProbe) -> None:
    async with running(InstanceHarness()) as instance:
        instance.addresses.links["eth0"] = replace(instance.addresses.links["eth0"], up=False)
        instance.addresses.notify_change()
        await anyio.sleep(0.2)
        assert instance.condition.state is State.STARTING
        assert not is_sending_probes(pb.ResourceStatus(state="Starting", probing=instance.condition.probing))


@pytest.mark.parametrize("way_in", [pb.Relay, pb.Multicast, pb.Balancer])
def test_fence_targets_reflect_how_clients_reach_farm(way_in: pb.WayIn) -> None:
    instance = InstanceHarness(way_in)
    assert instance.driver.fence_targets() == (SharedAddressTarget("eth0", "10.0.0.9", 7, True, way_in == pb.Balancer),)
    relay = VirtualIPDriver(instance.context, instance.spec, instance.addresses, relay=True)
    assert relay.fence_targets() == (RelayTarget("eth0", "10.0.0.9", way_in == pb.Multicast),)


def test_farm_address_on_lo_belongs_only_to_instance() -> None:
    assert [belongs_to_group(address, "web@n1", farm=True) for address in (ON_LO, ON_ETH0)] == [True, False]
    assert [belongs_to_group(address, "web", farm=True) for address in (ON_LO, ON_ETH0)] == [False, True]
    assert [belongs_to_group(address, "db", farm=False) for address in (ON_LO, ON_ETH0)] == [True, True]
