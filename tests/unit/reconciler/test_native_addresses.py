"""Tests that a server keeps an address that it had before a virtual IP with that address was created."""

from pathlib import Path

import anyio
import pytest

from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.protocol import Plan
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english
from tests.support.reconciler.fakes import AgentHarness, deleting, group, running_agent, vip

pytestmark = pytest.mark.anyio

CREATED_AT = 1_000
"""The creation time of the virtual IP."""
NATIVE = AssignedAddress("eth1", "10.0.0.9", 24)


def created_vip() -> pb.VirtualIP:
    resource = vip()
    resource.metadata.uid = "u1"
    resource.metadata.created.FromSeconds(CREATED_AT)
    return resource


def add_native_address(agent: AgentHarness, since: float) -> None:
    agent.addresses.assigned.add(NATIVE)
    agent.native_addresses[NATIVE.address] = NATIVE.interface, since


@pytest.mark.parametrize("active", ["n1", "n2"])
async def test_native_address_is_neither_filtered_nor_removed(tmp_path: Path, active: str) -> None:
    async with running_agent(tmp_path) as agent:
        add_native_address(agent, CREATED_AT - 1)
        agent.put(group(active), created_vip())
        agent.permit("web", 1)
        await anyio.sleep(10)
        assert not agent.guard.filtered
        assert active != "n1" or agent.planned_addresses("web") == []
        agent.put(deleting(created_vip()))
        await anyio.sleep(1)
        assert agent.addresses.assigned == {NATIVE}
        assert "ForeignAddressRemoved" not in agent.store.events()
        refused = "Failed: " + english("agent.address_is_native", address="10.0.0.9", interface="eth1", name="ip")
        assert (refused in agent.store.reported_states("ip")) == (active == "n1")


async def test_retry_adds_virtual_ip_after_native_address_is_removed(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        add_native_address(agent, CREATED_AT - 1)
        agent.put(group(), created_vip())
        agent.permit("web", 1)
        await anyio.sleep(1)
        agent.addresses.assigned.clear()
        agent.native_addresses.clear()
        agent.put(group(attempt=1))
        await anyio.sleep(1)
        assert agent.store.reported_states("ip")[-1] == "Running"
        assert agent.planned_addresses("web") == ["10.0.0.9"]


async def test_address_added_after_creation_of_virtual_ip_is_foreign(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        add_native_address(agent, CREATED_AT + 1)
        agent.put(group("n2"), created_vip())
        await anyio.sleep(1)
        assert agent.addresses.assigned == set()
        assert agent.store.events() == ["ForeignAddressRemoved"]


async def test_address_in_guard_plan_is_not_native_regardless_of_timestamps(tmp_path: Path) -> None:
    """A previous agent added the address, possibly one of an older version."""
    async with running_agent(tmp_path) as agent:
        add_native_address(agent, CREATED_AT - 1)
        agent.guard.plans["web"] = Plan("web", 1, 1, (AddressEntry("eth1", "10.0.0.9", "ip"),))
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1), created_vip())
        await anyio.sleep(1)
        assert agent.addresses.assigned == set()
