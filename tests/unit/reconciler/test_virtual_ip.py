"""Tests for the virtual IP driver on a fake kernel, in virtual time: links, drift and announcements.

tests/integration/resources/kernel/test_virtual_ip_kernel.py uses a real kernel.
"""

from dataclasses import replace

import anyio
import pytest

from hasys.resources.driver import AddressTarget, ResourceCondition, State
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.resources.virtual_ip.announce import BURST_OFFSETS_SECONDS
from hasys.resources.virtual_ip.driver import (
    CLAIM_EVENT_INTERVAL_SECONDS,
    CLAIM_EXPIRY_SECONDS,
    CLAIM_GRACE_SECONDS,
    DEFEND_INTERVAL_SECONDS,
    LINK_GRACE_SECONDS,
)
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.reconciler.virtual_ip_harness import VirtualIPHarness, running_ip

pytestmark = pytest.mark.anyio

ASSIGNED = AssignedAddress("eth0", "10.0.0.9", 24)


async def test_takeover_is_announced_in_burst_and_then_at_interval() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(72)
        assert ip.announced == [*BURST_OFFSETS_SECONDS, 40, 70]


async def test_changed_mac_address_is_announced_immediately() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(15)
        ip.announced.clear()
        ip.addresses.links["eth0"] = replace(ip.addresses.links["eth0"], mac=b"\2\0\0\0\0\7")
        ip.addresses.notify_change()
        await anyio.sleep(0.2)
        assert ip.announced == pytest.approx([15.001, 15.101], abs=0.002)


async def test_carrier_loss_is_no_failure_and_address_is_announced_on_return() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(5)
        ip.announced.clear()
        ip.set_link(carrier=False)
        await anyio.sleep(3600)
        assert ip.announced == []
        assert ip.condition == ResourceCondition(State.RUNNING, english("virtual_ip.no_carrier", interface="eth0"))
        ip.set_link()
        await anyio.sleep(0.01)
        assert ip.condition == ResourceCondition(State.RUNNING)
        assert len(ip.announced) == 1


async def test_address_is_added_without_carrier() -> None:
    """A resource that starts after the address may be what brings up the carrier."""
    ip = VirtualIPHarness()
    ip.set_link(carrier=False)
    async with running_ip(ip):
        assert ip.condition.state is State.RUNNING
        assert ip.addresses.assigned == {ASSIGNED}


async def test_recreated_interface_is_tolerated_for_grace_period() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        link = ip.addresses.links.pop("eth0")
        ip.addresses.notify_change()
        await anyio.sleep(LINK_GRACE_SECONDS - 0.1)
        assert ip.condition.state is State.RUNNING
        await anyio.sleep(0.2)
        assert ip.condition == ResourceCondition(
            State.STARTING,
            english("resource.waiting_because", reason=english("virtual_ip.interface_missing", interface="eth0")),
        )
        ip.addresses.links["eth0"] = link
        ip.addresses.notify_change()
        await anyio.sleep(0.01)
        assert ip.condition == ResourceCondition(State.RUNNING)


async def test_link_set_down_gets_no_grace_period() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        ip.set_link(up=False)
        await anyio.sleep(0.001)
        assert ip.condition == ResourceCondition(
            State.STARTING,
            english("resource.waiting_because", reason=english("virtual_ip.interface_down", interface="eth0")),
        )


async def test_driver_waits_for_missing_interface() -> None:
    ip = VirtualIPHarness()
    link = ip.addresses.links.pop("eth0")
    async with running_ip(ip):
        assert ip.condition == ResourceCondition(
            State.STARTING,
            english("resource.waiting_because", reason=english("virtual_ip.interface_missing", interface="eth0")),
        )
        await anyio.sleep(0.5)
        ip.addresses.links["eth0"] = link
        ip.addresses.notify_change()
        await anyio.sleep(0.01)
        assert ip.condition == ResourceCondition(State.RUNNING)


async def test_kernel_error_is_reported_and_retried() -> None:
    ip = VirtualIPHarness()
    ip.addresses.failures_left = 2
    async with running_ip(ip):
        assert ip.condition == ResourceCondition(State.STARTING, "cannot add 10.0.0.9")
        await anyio.sleep(1)
        assert ip.condition == ResourceCondition(State.RUNNING)


async def test_wrong_prefix_and_duplicate_on_other_interface_are_removed() -> None:
    ip = VirtualIPHarness()
    ip.addresses.assigned = {AssignedAddress("eth0", "10.0.0.9", 32), AssignedAddress("eth1", "10.0.0.9", 24)}
    async with running_ip(ip):
        assert ip.addresses.assigned == {ASSIGNED}
        assert ip.events == ["ForeignAddressRemoved"] * 2


async def test_prepare_skips_link_that_is_down_and_is_idempotent() -> None:
    ip = VirtualIPHarness()
    ip.set_link(up=False)
    await ip.driver.prepare()
    assert ip.log == []
    ip.set_link()
    await ip.driver.prepare()
    await ip.driver.prepare()
    assert ip.log == ["add 10.0.0.9 eth0"]


async def test_ipv6_address_is_compared_in_canonical_form() -> None:
    ip = VirtualIPHarness("FD00:0:0::9/64")
    assert ip.driver.fence_targets() == (AddressTarget("eth0", "fd00::9"),)
    ip.addresses.assigned = {AssignedAddress("eth0", "fd00::9", 64)}
    assert await ip.driver.adopt()


async def test_driver_fails_with_advice_when_node_has_no_interface_configured() -> None:
    async with running_ip(VirtualIPHarness(interface=pb.Interface(per_node={"n2": "eth0"}))) as ip:
        assert ip.condition == ResourceCondition(State.FAILED, english("virtual_ip.no_interface_for_node", node="n1"))
        assert ip.driver.fence_targets() == ()


async def test_announce_on_request_is_sent_only_while_address_is_up() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(5)
        ip.announced.clear()
        ip.driver.announce()
        assert ip.announced == [5.001]
        ip.set_link(up=False)
        await anyio.sleep(0.01)
        ip.driver.announce()
        assert len(ip.announced) == 1


async def test_foreign_claim_is_answered_immediately_and_is_one_event() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(5)
        ip.announced.clear()
        for _ in range(10):
            ip.claim_from("02:00:00:00:00:99")
        assert ip.announced == [5.001]
        await anyio.sleep(DEFEND_INTERVAL_SECONDS)
        ip.claim_from("02:00:00:00:00:99")
        assert len(ip.announced) == 2
        assert ip.events == ["AddressTaken"]


async def test_claim_from_new_host_or_after_expiry_is_another_event() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(5)
        ip.claim_from("02:00:00:00:00:99")
        await anyio.sleep(CLAIM_EVENT_INTERVAL_SECONDS)
        ip.claim_from("02:00:00:00:00:98")
        assert ip.events == ["AddressTaken"] * 2
        await anyio.sleep(CLAIM_EXPIRY_SECONDS + 1)
        ip.claim_from("02:00:00:00:00:98")
        assert ip.events == ["AddressTaken"] * 3


@proves("T47")
async def test_forged_claims_from_many_hosts_are_rate_limited() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(5)
        for number in range(1000):
            ip.claim_from(f"02:00:00:00:{number >> 8:02x}:{number & 255:02x}")
            await anyio.sleep(0.02)
        assert len(ip.events) <= 20 / CLAIM_EVENT_INTERVAL_SECONDS + 1


async def test_late_frame_from_previous_holder_is_no_foreign_claim() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(CLAIM_GRACE_SECONDS - 0.1)
        ip.claim_from("02:00:00:00:00:02")
        assert ip.events == []
