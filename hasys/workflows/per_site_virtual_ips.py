"""Client addresses for a new group that has servers at other sites, in other networks."""

import ipaddress
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


VirtualAddress = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def parse_virtual_address(text: str, option: str = "--address") -> VirtualAddress:
    """Parse an address with a prefix length, given with ``option``. Raises :class:`Refused`."""
    with suppress(ValueError):
        if "/" in text:
            return ipaddress.ip_interface(text)
    raise Refused(
        msg(
            "site_address.prefix_required",
            "{option} {value}: expected an address with a prefix length, such as 192.0.2.120/24",
            option=option,
            value=text,
        )
    )


OPTION = "--site-address"
_SITE_ADDRESS_MANIFEST = """\
---
# Address for clients while the group runs at {site}.
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip-{site}, group: {group}}}
spec: {{address: {address}, nodes: [{nodes}]{after}}}
"""
_SITE_ADDRESS_EXAMPLE = """\
# {nodes}: at {site}, outside the network of {address}. Uncomment this object and enter a free address at that site.
#---
#apiVersion: hasys/v1
#kind: VirtualIP
#metadata: {{name: {group}-ip-{site}, group: {group}}}
#spec: {{address: 198.51.100.100/24, nodes: [{nodes}]{after}}}
"""
_DNS_NAME_EXAMPLE = """\
# One name for all these addresses, if your DNS server accepts dynamic updates. Otherwise, clients need them all:
# hasys help dns-names
#---
#apiVersion: hasys/v1
#kind: DnsName
#metadata: {{name: {group}-name, group: {group}}}
#spec: {{name: {group}.example.com, servers: [192.0.2.53, 198.51.100.53], keyFile: /etc/hasys/dns.key}}
"""


@dataclass(frozen=True, slots=True)
class GroupAddresses:
    """The client addresses of one group, at the primary site and at other sites."""

    address: VirtualAddress
    remote_nodes: Mapping[str, str] = field(default_factory=dict)
    """The site of each node that cannot hold ``address``, by node name."""
    site_addresses: Mapping[str, VirtualAddress] = field(default_factory=dict)
    """The address at each other site for which the user has given one."""

    def render_nodes_field(self, nodes: Sequence[str]) -> str:
        """Return the ``nodes`` field for the spec of the main address, or "" if all nodes can hold that address."""
        local = [node for node in nodes if node not in self.remote_nodes]
        return f", nodes: [{', '.join(local)}]" if len(local) < len(nodes) else ""

    def render_site_objects(self, group: str, nodes: Sequence[str], after: str = "") -> str:
        """Return the end of the manifest: an address, or a commented example, for each other site.

        It is "" if there is none.
        """
        text = ""
        for site in self.sites:
            site_nodes = ", ".join(self.nodes_at(site))
            address = self.site_addresses.get(site)
            text += (_SITE_ADDRESS_MANIFEST if address else _SITE_ADDRESS_EXAMPLE).format(
                site=site, nodes=site_nodes, group=group, address=address or self.address.ip,
                after=f", after: [{after}]" if after else "",
            )  # fmt: skip
        return text + _DNS_NAME_EXAMPLE.format(group=group) if text else ""

    def nodes_at(self, site: str) -> Sequence[str]:
        """Return the nodes at ``site``."""
        return [node for node, node_site in self.remote_nodes.items() if node_site == site]

    @property
    def sites(self) -> Sequence[str]:
        return tuple(dict.fromkeys(self.remote_nodes.values()))

    def report_site_address_hints(self, on_hint: ProgressCallback, file: object = "") -> None:
        """Report the client address at each other site, or how to add a missing one.

        ``file`` is the manifest that contains an example address.
        """
        for site in self.sites:
            site_nodes = ", ".join(self.nodes_at(site))
            if site in self.site_addresses:
                on_hint(
                    msg(
                        "site_address.client_hint",
                        "  at {site}, clients connect to {address}; give them both addresses",
                        site=site,
                        address=self.site_addresses[site].ip,
                    )
                )
            else:
                reason = msg(
                    "site_address.outside_network",
                    "{nodes} at {site} cannot use {address}",
                    nodes=site_nodes,
                    site=site,
                    address=self.address.ip,
                )
                on_hint(
                    msg(
                        "site_address.add_option",
                        "  before applying: {reason}; add {option} {site}=...",
                        reason=reason,
                        option=OPTION,
                        site=site,
                    )
                    + (
                        msg("site_address.or_edit_file", ", or complete the example at the end of {path}", path=file)
                        if file
                        else ""
                    )
                    * bool(file)
                )


async def resolve_addresses(
    cluster: Client, nodes: Sequence[str], address: VirtualAddress, options: Sequence[str]
) -> GroupAddresses:
    """Return the addresses of a group on ``nodes``, given the unparsed ``--site-address`` values.

    Raises :class:`Refused`.
    """
    status = await cluster.status()
    remote_nodes = {
        node.name: node.site or "first"
        for node in status.nodes
        if node.name in nodes
        and node.site != status.cluster.home
        and not any(_is_in_network(node_address, address) for node_address in node.addresses)
    }
    return GroupAddresses(
        address,
        remote_nodes,
        dict(parse_site_address(option, tuple(dict.fromkeys(remote_nodes.values()))) for option in options),
    )


def _is_in_network(node_address: str, address: VirtualAddress) -> bool:
    with suppress(ValueError):  # it may be a host name
        return ip_address(node_address) in address.network
    return False


def parse_site_address(option: str, sites: Sequence[str]) -> tuple[str, VirtualAddress]:
    """Parse ``SITE=ADDRESS/PREFIX`` for one of the sites. Raises :class:`Refused`."""
    site, _, text = option.partition("=")
    if site not in sites:
        hint = (
            msg("site_address.valid_sites", "use one of {names}", names=", ".join(sites))
            if sites
            else msg("site_address.single_network", "all servers of the group are in the same network")
        )
        raise Refused(
            msg(
                "site_address.unknown_site",
                "{option} {value}: no server is at a site {site!r} with its own network; {advice}",
                option=OPTION,
                value=option,
                site=site,
                advice=hint,
            )
        )
    try:
        return site, parse_virtual_address(text)
    except Refused:
        example = f"{site}=198.51.100.120/24"
        raise Refused(
            msg(
                "site_address.site_prefix_required",
                "{option} {value}: expected an address with a prefix length, such as {example}",
                option=OPTION,
                value=option,
                example=example,
            )
        ) from None
