"""Decide whether this server's own links explain why it hears no other member.

Such a server must not be told that the others are off. They have probably taken over, and would lose their newer writes
to it when its network returns.
"""

import ipaddress
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass

from hasys.api.schema.virtual_ip_interfaces import interface_on, is_network_lost, list_virtual_ips
from hasys.config import Member
from hasys.linux.netlink import Link, RouteNetlink
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.network_faults import LinkProblem
from hasys.v1 import objects_pb2 as pb

_LOOPBACK = "lo"


@dataclass(frozen=True, slots=True)
class OwnLinks:
    """The state of this machine's network interfaces at one moment."""

    links: Mapping[str, Link]
    addresses: Mapping[str, str]
    """The interface of each address."""
    uplinks: Collection[str] = ()
    """The interfaces of the default routes."""

    def explain_isolation(self, me: Member, members: Iterable[Member], objects: Iterable[pb.Object]) -> str:
        """Return why this server could not hear the other members even if they were running, or ""."""
        others = [member for member in members if member.name != me.name]
        faults = [self._describe_address(address) for address in me.addresses]
        if not others or not all(faults):
            return ""
        is_pair = len(others) == 1 and others[0].site == me.site
        if is_pair and self._may_be_direct_cables(me, objects):
            return ""
        text = msg(
            "own_links.isolated",
            "{node} has no working link to the other members ({reason}), so they may be running and have newer data; "
            "repair the network of {node}, or run this command on another server",
            node=me.name,
            reason=join_texts("; ", dict.fromkeys(faults)),
        )
        hint = msg("own_links.direct_cable", "if its only cable leads to a server that is off, plug it into a switch")
        return concat(text, "; ", hint) if is_pair else text

    def find_lost_networks(self, node: str, objects: Sequence[pb.Object]) -> dict[str, str]:
        """Return the faults of the links that keep each group from starting on this server."""
        found = {}
        for group in (obj.group for obj in objects if obj.HasField("group")):
            interfaces = _list_service_interfaces(objects, node, group.metadata.name)
            faults = [self._describe_link(name) for name in sorted(interfaces)]
            if is_network_lost(group.spec.network, [bool(fault) for fault in faults]):
                found[group.metadata.name] = join_texts("; ", filter(None, faults))
        return found

    def _may_be_direct_cables(self, me: Member, objects: Iterable[pb.Object]) -> bool:
        """A cable between two servers loses its carrier when one is off. The clients' network is then still there."""
        own = [self.links[self.addresses[a]] for a in map(_canonical, me.addresses) if a in self.addresses]
        candidates = _list_service_interfaces(objects, me.name), {*self.uplinks}, {*self.addresses.values()}
        for_clients = next(filter(None, (names - {_LOOPBACK} for names in candidates)), set[str]())
        return all(link.up for link in own) and not all(map(self._describe_link, for_clients))

    def _describe_address(self, address: str) -> str:
        if ipaddress.ip_address(address := _canonical(address)).is_loopback:
            return ""
        if address not in self.addresses:  # NetworkManager and systemd-networkd remove it when the carrier is lost.
            return msg("own_links.address_missing", t"no interface has the address {address}")
        return self._describe_link(self.addresses[address])

    def _describe_link(self, name: str) -> str:
        if (link := self.links.get(name)) is None:
            return LinkProblem.MISSING.describe(name)
        if not link.up:
            return LinkProblem.DOWN.describe(name)
        return "" if link.carrier else LinkProblem.NO_CARRIER.describe(name)


def read_links(uplinks: Collection[str] = ()) -> OwnLinks:
    with closing(RouteNetlink()) as kernel:
        links, addresses = kernel.links(), kernel.addresses()
    names = {link.index: link.name for link in links}
    return OwnLinks(
        {name: link for link in links for name in (link.name, *link.alternative_names)},
        {entry.address: names[entry.index] for entry in addresses if entry.index in names},
        uplinks,
    )


def require_working_link(
    me: Member, members: Iterable[Member], objects: Iterable[pb.Object], uplinks: Collection[str] = ()
) -> None:
    """Raise :class:`Refused` if this server's own links explain the silence of the other members."""
    if problem := read_links(uplinks).explain_isolation(me, members, objects):
        raise Refused(problem)


def _list_service_interfaces(objects: Iterable[pb.Object], node: str, group: str = "") -> set[str]:
    return {interface_on(spec, node) for spec in list_virtual_ips(objects, group)} - {""}


def _canonical(address: str) -> str:
    return str(ipaddress.ip_address(address.partition("%")[0]))
