"""Keep virtual IPs from becoming the source address of this machine's outgoing connections.

Those connections must use an address that stays when a group moves. For IPv4 the kernel chooses the first (primary)
address of a subnet. For IPv6 it follows RFC 6724, which ranks deprecated addresses last. Virtual IPs are therefore
ranked behind the machine's native addresses, but only on interfaces that have one. On other interfaces the virtual IP
is the correct source. The module does no I/O.
"""

from collections.abc import Iterable, Sequence

from hasys.linux.netlink import (
    IFA_F_DEPRECATED,
    IFA_F_SECONDARY,
    InterfaceAddress,
    Request,
    add_address_request,
    delete_address_request,
    promote_secondaries_requests,
)


def links_with_native_ipv6(addresses: Iterable[InterfaceAddress]) -> frozenset[int]:
    """Return the indexes of the interfaces that have a native, non-deprecated IPv6 address beyond link-local scope."""
    return frozenset(
        a.index
        for a in addresses
        if ":" in a.address and not a.added_by_hasys and not a.flags & IFA_F_DEPRECATED and not a.link_local
    )


def reordering_requests(addresses: Sequence[InterfaceAddress]) -> list[Request]:
    """Return the netlink requests that rank virtual IPs behind native addresses. Normally there are none."""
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
            requests += [*promote_secondaries_requests([a.index]), *readd]  # It becomes the last address of the subnet.
    return requests
