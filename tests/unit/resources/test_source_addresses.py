"""Test the netlink requests that make the kernel prefer the machine's own addresses to virtual ones as the source."""

import pytest

from hasys.linux.netlink import (
    IFA_F_DEPRECATED,
    IFA_F_SECONDARY,
    RTM_DELADDR,
    RTM_NEWADDR,
    RTM_SETLINK,
    InterfaceAddress,
)
from hasys.resources.virtual_ip.source_address_avoidance import reordering_requests

SECONDARY, DEPRECATED = IFA_F_SECONDARY, IFA_F_DEPRECATED


def native(address: str, flags: int = 0, index: int = 2) -> InterfaceAddress:
    return InterfaceAddress(index, address, 64 if ":" in address else 24, flags)


def virtual(address: str, flags: int = 0, index: int = 2) -> InterfaceAddress:
    return InterfaceAddress(index, address, 64 if ":" in address else 24, flags, added_by_hasys=True)


@pytest.mark.parametrize(
    "addresses",
    [
        [native("10.0.0.1"), virtual("10.0.0.9", SECONDARY)],
        [virtual("10.0.0.8"), virtual("10.0.0.9", SECONDARY)],
        [virtual("10.0.0.8"), native("10.0.1.1"), native("10.0.1.2", SECONDARY)],
        [virtual("10.0.0.8"), native("10.0.0.1", SECONDARY, index=3)],
        [native("fd00::1"), virtual("fd00::9", DEPRECATED)],
        [native("fe80::1"), virtual("fd00::9")],
        [native("fd00::1", DEPRECATED), virtual("fd00::9")],
        [native("fd00::1", index=3), virtual("fd00::9")],
    ],
)
def test_no_requests_when_order_is_already_correct(addresses: list[InterfaceAddress]) -> None:
    assert reordering_requests(addresses) == []


def test_native_ipv4_address_added_later_is_made_primary() -> None:
    kinds = [r.kind for r in reordering_requests([virtual("10.0.0.9"), native("10.0.0.1", SECONDARY)])]
    assert kinds == [RTM_SETLINK, RTM_DELADDR, RTM_NEWADDR]


@pytest.mark.parametrize("addresses", [[virtual("fd00::9"), native("fd00::1")], [virtual("fd00::9", DEPRECATED)]])
def test_virtual_ipv6_address_is_deprecated_only_while_native_one_exists(addresses: list[InterfaceAddress]) -> None:
    assert [r.kind for r in reordering_requests(addresses)] == [RTM_NEWADDR]
