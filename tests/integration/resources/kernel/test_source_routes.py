"""Test on a real kernel that a node keeps its own routes when the virtual IP that is their source is removed."""

import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from anyio import to_thread

from hasys.guard.fence import LinuxMachine
from hasys.linux.netlink import RouteNetlink
from hasys.ocf.agents import agent_path
from hasys.resources.ocf import actions
from hasys.resources.ocf.kind_registration import create_ocf_driver
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.v1 import objects_pb2 as pb
from tests.support.lab.network import ip, private_network
from tests.support.resources.driver_harness import DriverHarness, running, until

VIP = "192.0.2.100"
AGENT = "ocf:heartbeat:IPsrcaddr"
Removal = Callable[[int], Awaitable[None]]


async def fence(prefix: int) -> None:
    with closing(RouteNetlink()) as netlink:
        await to_thread.run_sync(LinuxMachine(netlink).remove_addresses, [VIP])


async def stop(prefix: int) -> None:
    table = AddressTable()
    await table.refresh()
    await table.remove(AssignedAddress("lan", VIP, prefix))
    await table.close()


pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]


def configure(*commands: str) -> None:
    for command in commands:
        ip(*command.split())


@pytest.fixture(autouse=True)
def network() -> Iterator[None]:
    with private_network():
        configure("link add lan type veth peer name switch", "link set lan up", "address add 192.0.2.1/24 dev lan")
        yield


@pytest.mark.parametrize(("prefix", "protocol"), [(24, "kernel"), (24, "boot"), (32, "18")])
@pytest.mark.parametrize("remove", [fence, stop])
async def test_routes_that_ipsrcaddr_has_changed_are_restored(remove: Removal, prefix: int, protocol: str) -> None:
    default = "default via 192.0.2.254 dev lan proto static metric 100 onlink mtu 1400"
    configure(f"route add {default}")
    before = ip("route")
    configure(
        f"address add {VIP}/{prefix} dev lan",
        f"route replace 192.0.2.0/24 dev lan proto {protocol} src {VIP}",
        f"route change {default} src {VIP}",
        f"route add 198.51.100.0/24 via 192.0.2.253 src {VIP}",
    )
    await remove(prefix)
    assert ip("route") == before
    assert VIP not in ip("address")


@pytest.mark.parametrize("remove", [fence, stop])
async def test_default_route_that_the_group_has_added_goes_with_the_address(remove: Removal) -> None:
    before = ip("route")
    configure(f"address add {VIP}/24 dev lan", f"route add default via 192.0.2.254 src {VIP}")
    await remove(24)
    assert ip("route") == before


@pytest.mark.skipif(not agent_path(AGENT).exists(), reason="needs resource-agents")
async def test_ipsrcaddr_stops_after_its_cable_was_pulled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(actions, "STATE_DIRECTORY", tmp_path / "state")
    configure("link set switch up", "route add default via 192.0.2.254", f"address add {VIP}/24 dev lan")
    await until(lambda: "linkdown" not in ip("route"))
    before = ip("route").split()
    spec = pb.OcfResourceSpec(agent=AGENT, parameters={"ipaddress": VIP, "cidr_netmask": "24"})
    with closing(DriverHarness(tmp_path)) as harness:
        context, paths = harness.driver_context()
        driver = create_ocf_driver(context, pb.OcfResource(spec=spec), paths)
        async with running(driver):
            assert VIP in ip("route", "show", "default")
        configure("link set switch down")
        await until(lambda: "linkdown" in ip("route"))
        await driver.stop(force=False)
    assert ip("route").replace("linkdown", "").split() == before
