"""Test on a real kernel that a node keeps its own routes when the virtual IP that is their source is removed."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing

import pytest

from hasys.guard.fence import LinuxMachine
from hasys.linux.netlink import RouteNetlink
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from tests.support.lab.network import ip, private_network

VIP = "192.0.2.100"
Removal = Callable[[int], Awaitable[None]]


async def fence(prefix: int) -> None:
    with closing(RouteNetlink()) as netlink:
        LinuxMachine(netlink).remove_addresses([VIP])


async def stop(prefix: int) -> None:
    table = AddressTable()
    await table.refresh()
    await table.remove(AssignedAddress("lan", VIP, prefix))
    await table.close()


pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.parametrize("remove", [fence, stop]),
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


async def test_default_route_that_the_group_has_added_goes_with_the_address(remove: Removal) -> None:
    before = ip("route")
    configure(f"address add {VIP}/24 dev lan", f"route add default via 192.0.2.254 src {VIP}")
    await remove(24)
    assert ip("route") == before
