"""Address probes by ARP and neighbor solicitation, implementing :class:`hasys.guard.clone_detection.AddressProber`."""

from collections.abc import Collection, Mapping
from contextlib import suppress

from hasys.guard.clone_detection import AddressClaim
from hasys.guard.fence_plan_entries import Address
from hasys.linux.neighbor_discovery import ArpListener, NdpListener, NeighborListener
from hasys.linux.netlink import Link, RouteNetlink


class KernelAddressProber:
    """Sends address probes. IPv4 probes have no sender address, so they do not change any neighbor's cache."""

    def __init__(self, route: RouteNetlink) -> None:
        self._route = route
        self._sockets: dict[tuple[str, bool], tuple[int, NeighborListener]] = {}
        """The interface index and the listener for each pair of interface name and IPv6 flag.

        The sockets stay open because closing a packet socket blocks for about 15 ms.
        """

    def interfaces_of(self, addresses: Collection[str]) -> Mapping[str, str]:
        try:
            names = {link.index: link.name for link in self._route.links()}
            return {
                a.address: names[a.index]
                for a in self._route.addresses()
                if a.address in addresses and a.index in names
            }
        except OSError:
            return {}

    def exchange(self, targets: Collection[Address]) -> list[AddressClaim]:
        try:
            links = {link.name: link for link in self._route.links()}
            link_local = {a.index: a.address for a in self._route.addresses() if ":" in a.address and a.link_local}
        except OSError:
            return []
        own_macs, claims = {link.mac.hex(":") for link in links.values()}, list[AddressClaim]()
        for _, listener in self._sockets.values():
            with suppress(OSError):  # the interface is down
                claims += [
                    AddressClaim(claim.address, claim.mac) for claim in listener.receive() if claim.mac not in own_macs
                ]
        for target in targets:
            link, ipv6 = links.get(target.interface), ":" in target.address
            if link is not None and link.up and len(link.mac) == 6 and (link.index in link_local or not ipv6):
                with suppress(OSError):  # the next probe tries again
                    self._get_or_open_listener(link, ipv6).query(
                        target.address, link_local[link.index] if ipv6 else "", link.mac
                    )
        return claims

    def _get_or_open_listener(self, link: Link, ipv6: bool) -> NeighborListener:
        key = link.name, ipv6
        if key in self._sockets and self._sockets[key][0] != link.index:
            self._sockets.pop(key)[1].socket.close()
        if key not in self._sockets:
            self._sockets[key] = link.index, NdpListener(link.name) if ipv6 else ArpListener(link.name)
        return self._sockets[key][1]

    def close(self) -> None:
        while self._sockets:
            self._sockets.popitem()[1][1].socket.close()
