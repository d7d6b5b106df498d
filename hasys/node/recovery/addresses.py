"""Probe and announce virtual IPs without the guard and the agent. The functions block, and need root."""

from collections.abc import Iterable
from contextlib import closing, suppress

from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.config import Member
from hasys.guard.arp_ndp_address_probe import KernelAddressProber
from hasys.guard.fence_plan_entries import Address
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.monitors.default_gateways import read_gateways
from hasys.resources.spec_defaults import address_of
from hasys.resources.virtual_ip.announce import Announcer
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

_PROBE_SECONDS, _PROBE_INTERVAL = 0.6, 0.2
_ANNOUNCE_SECONDS, _ANNOUNCE_INTERVAL = 2.0, 0.5


def _groups_by_address(objects: Iterable[pb.Object], node: str) -> dict[Address, str]:
    return {
        Address(interface_on(vip.spec, node), address_of(vip.spec)): vip.metadata.group
        for vip in (obj.virtual_ip for obj in objects if obj.HasField("virtual_ip"))
        if applies_to_node(vip.spec, node) and not vip.spec.bgp
    }


def find_other_holders(objects: Iterable[pb.Object], member: Member) -> dict[str, str]:
    """Return a message for each group for whose address another machine answers. Silence proves nothing."""
    if not (targets := _groups_by_address(objects, member.name)):
        return {}
    groups = {target.address: group for target, group in targets.items()}
    controls = set(member.addresses).union(*read_gateways().values()) - groups.keys()
    probed = {*targets, *(Address(target.interface, address) for target in targets for address in controls)}
    with closing(RouteNetlink()) as kernel, closing(KernelAddressProber(kernel)) as prober:
        claims = {claim for _ in Attempts(_PROBE_SECONDS, _PROBE_INTERVAL) for claim in prober.exchange(probed)}
    # A router with proxy ARP, or the network of a cloud, answers for addresses that nobody has.
    proxies = {claim.mac for claim in claims if claim.address in controls}
    return {
        groups[claim.address]: msg(
            "recover.address_answers",
            "another machine ({mac}) answers for {address}, so {group} is probably running there; repair "
            "the connection to that machine, or power it off",
            mac=claim.mac,
            address=claim.address,
            group=groups[claim.address],
        )
        for claim in claims
        if claim.address in groups and claim.mac not in proxies
    }


def announce(objects: Iterable[pb.Object], node: str) -> None:
    """Tell the neighbors about each virtual IP that this machine has."""
    with closing(RouteNetlink()) as kernel:
        links, present = {link.name: link for link in kernel.links()}, {entry.address for entry in kernel.addresses()}
    targets = [t for t in _groups_by_address(objects, node) if t.address in present and t.interface in links]
    announcer = Announcer()
    for _ in Attempts(_ANNOUNCE_SECONDS, _ANNOUNCE_INTERVAL):
        for target in targets:
            with suppress(OSError):  # The interface is down.
                announcer.send(target.address, links[target.interface])
