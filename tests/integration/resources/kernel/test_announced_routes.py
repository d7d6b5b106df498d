"""Test on a real kernel that the route of a BGP address never outlives a fence or a removal of the address."""

import ipaddress
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import closing

import pytest

from hasys.guard.fence import LinuxMachine
from hasys.linux.announced_routes import TABLE
from hasys.linux.netlink import RouteNetlink
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from tests.support.lab.network import ip, private_network

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.parametrize("address", ["192.0.2.1", "2001:db8::1"]),
]


@pytest.fixture
def network() -> Iterator[None]:
    with private_network():
        ip("link", "set", "lo", "up")
        yield


@pytest.fixture
async def table(network: None, address: str) -> AsyncIterator[AddressTable]:
    """Yield a table whose address has the routes of two epochs."""
    addresses = AddressTable()
    await addresses.refresh()
    for metric in (3_999_999_999, 3_999_999_998, 3_999_999_998):
        await addresses.add(on_lo(address), bgp_metric=metric)
    assert len(routes(address)) == 2
    yield addresses
    await addresses.close()


def on_lo(address: str) -> AssignedAddress:
    return AssignedAddress("lo", address, ipaddress.ip_address(address).max_prefixlen)


def routes(address: str) -> list[str]:
    return ip("-6" if ":" in address else "-4", "route", "show", "table", str(TABLE)).splitlines()


async def test_agent_deletes_the_routes_with_the_address(table: AddressTable, address: str) -> None:
    await table.remove(on_lo(address))
    assert routes(address) == []


async def test_fence_deletes_the_routes_even_if_the_address_is_gone(table: AddressTable, address: str) -> None:
    ip("address", "del", f"{address}/{on_lo(address).prefix}", "dev", "lo")
    with closing(RouteNetlink()) as netlink:
        LinuxMachine(netlink).remove_addresses([address])
    assert routes(address) == []
