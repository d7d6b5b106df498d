"""Ask this machine's networks which machines have some addresses. The function blocks, and needs root."""

import ipaddress
import time
from collections.abc import Iterable
from contextlib import closing

from hasys.guard.arp_ndp_address_probe import KernelAddressProber
from hasys.guard.clone_detection import AddressClaim
from hasys.guard.fence_plan_entries import Address
from hasys.linux.netlink import InterfaceAddress, RouteNetlink
from hasys.v1 import api_pb2 as api

PROBE_ROUNDS, PROBE_INTERVAL_SECONDS = 3, 0.1
"""The answer comes from the kernel of a machine on the same link. The repetitions make up for lost packets."""
BURST_PROBES = 64
"""The number of probes between two reads. The other nodes probe at the same time, and a socket holds 270 frames."""


def probe_addresses(request: api.ProbeAddressesRequest) -> api.ProbeAddressesResponse:
    """Return the requested addresses that this machine has, and those for which another machine answers."""
    response = api.ProbeAddressesResponse()
    with closing(RouteNetlink()) as kernel, closing(KernelAddressProber(kernel)) as prober:
        names, local = {link.index: link.name for link in kernel.links()}, dict[str, list[InterfaceAddress]]()
        for entry in kernel.addresses():
            local.setdefault(names.get(entry.index, ""), []).append(entry)
        # An address that hasys has added is a leftover, which the guard blocks and the agent removes.
        own = {e.address: name for name in local.keys() - {"lo"} for e in local[name] if not e.added_by_hasys}
        targets = set[Address]()
        for text, interface in request.interfaces.items():
            address = ipaddress.ip_interface(text)
            if (host := str(address.ip)) in own:
                response.own[host] = own[host]
            # The router answers for an address that it routes to this network.
            elif address.network.num_addresses > 1 or _is_on_link(host, local.get(interface, ())):
                targets.add(Address(interface, host))
        controls = {
            Address(interface, address)
            for interface in {target.interface for target in targets}
            for address in request.controls
            if _is_on_link(address, local.get(interface, ()))
        }
        claims = _collect_claims(prober, sorted(targets | controls)) if targets else set()
    # A router with proxy ARP answers for addresses that nobody has. So does the network of a cloud, which may use the
    # MAC address of the node to which it would deliver the packets. Both also answer for the nodes' own addresses.
    control_hosts, hosts = {control.address for control in controls}, {target.address for target in targets}
    proxies = {claim.mac for claim in claims if claim.address in control_hosts - hosts}
    response.macs.update({c.address: c.mac for c in sorted(claims) if c.address in hosts and c.mac not in proxies})
    return response


def _is_on_link(address: str, entries: Iterable[InterfaceAddress]) -> bool:
    return any(ipaddress.ip_address(address) in entry.network for entry in entries)


def _collect_claims(prober: KernelAddressProber, targets: list[Address]) -> set[AddressClaim]:
    claims = set[AddressClaim]()
    for _ in range(PROBE_ROUNDS):  # On a busy machine, a deadline could pass before any answer was read.
        for start in range(0, len(targets), BURST_PROBES):
            claims.update(prober.exchange(targets[start : start + BURST_PROBES]))
        time.sleep(PROBE_INTERVAL_SECONDS)
    return claims.union(prober.exchange(()))
