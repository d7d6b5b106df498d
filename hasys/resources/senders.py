"""As whom this machine speaks: its own connections must leave from an address that stays when a group moves. Pure.

The kernel chooses the sender. IPv4: the first address of a subnet (``primary``). IPv6: RFC 6724, by which a deprecated
address comes last. So the virtual ones step behind the machine's own, and only where it has one on that interface:
elsewhere the virtual address is the right one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from hasys.netlink import (
    IFA_F_DEPRECATED,
    IFA_F_SECONDARY,
    InterfaceAddress,
    Request,
    add_address_request,
    delete_address_request,
    promote_requests,
)


def links_with_native_ipv6(addresses: Iterable[InterfaceAddress]) -> frozenset[int]:
    """Interfaces on which the machine has an address of its own that reaches beyond the link."""
    return frozenset(
        a.index
        for a in addresses
        if ":" in a.address and not a.added_by_hasys and not a.flags & IFA_F_DEPRECATED and not a.link_local
    )


def reordering_requests(addresses: Sequence[InterfaceAddress]) -> list[Request]:
    """The changes that put virtual addresses behind the machine's own; normally none."""
    native_ipv6 = links_with_native_ipv6(addresses)
    outranked = {
        (a.index, a.network)
        for a in addresses
        if not a.added_by_hasys and ":" not in a.address and a.flags & IFA_F_SECONDARY
    }
    requests: list[Request] = []
    for a in addresses:
        if not a.added_by_hasys:
            continue
        if ":" in a.address:
            if (a.index in native_ipv6) != bool(a.flags & IFA_F_DEPRECATED):
                requests.append(add_address_request(a.index, a.address, a.prefix, deprecated=a.index in native_ipv6))
        elif not a.flags & IFA_F_SECONDARY and outranked and (a.index, a.network) in outranked:
            readd = (
                delete_address_request(a.index, a.address, a.prefix),
                add_address_request(a.index, a.address, a.prefix),
            )
            requests += [*promote_requests([a.index]), *readd]  # the last of the subnet from now on
    return requests
