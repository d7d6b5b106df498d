"""Validate a LoadBalancer against its address, its servers and the start order of its group.

These are the checks that the per-field rules of the schema cannot express.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping

from hasys.api.schema.kinds import Ref, Resource
from hasys.api.schema.rules import Problem
from hasys.v1 import objects_pb2 as pb


def check(spec: pb.LoadBalancerSpec) -> Iterator[Problem]:
    """Yield the cross-field problems of a spec whose individual fields are valid."""
    virtual_address, seen = ipaddress.ip_address(spec.address), set[tuple[str, int]]()
    for index, server in enumerate(spec.servers):
        path, address, port = f"spec.servers[{index}]", ipaddress.ip_address(server.address), server.port or spec.port
        if address.version != virtual_address.version:
            yield f"{path}.address", f"{address} and {virtual_address} are of different versions of IP: use one"
        elif address == virtual_address:
            yield f"{path}.address", f"{address} is the address of the balancer: name the server's own"
        if (str(address), port) in seen:
            yield f"{path}.address", f"{address} port {port} is named twice"
        seen.add((str(address), port))
        if port != spec.port and spec.forwarding != pb.LoadBalancerSpec.NAT:
            yield f"{path}.port", f"{port} is not the balancer's port, {spec.port}: only forwarding: NAT changes it"
    checks = [("spec.check", spec.check)]
    checks += [(f"spec.servers[{index}].check", server.check) for index, server in enumerate(spec.servers)]
    for path, health_check in checks:
        if health_check.tcp.send and not health_check.tcp.expect:
            yield f"{path}.tcp.send", "nothing is expected in return: give expect too"
        if health_check.HasField("http") and not (health_check.http.path or "/").startswith("/"):
            yield f"{path}.http.path", "must begin with '/'"
        for index, status in enumerate(health_check.http.statuses):
            if not 100 <= status <= 599:
                yield f"{path}.http.statuses[{index}]", f"{status} is no HTTP status: 100 to 599"


def check_in_group(
    balancer: pb.LoadBalancer, group: pb.Group, members: Mapping[Ref, Resource], nodes: Iterable[pb.Node]
) -> Iterator[Problem]:
    """Yield the conflicts between a load balancer and its group, the group's resources and the group's nodes."""
    spec = balancer.spec
    if group.spec.mode == pb.GroupSpec.Farm:
        yield "kind", f"group {group.metadata.name!r} is a Farm, which shares its clients by itself"
        return
    group_nodes = {node.name for node in group.spec.nodes}
    node_by_address = {
        address: node.metadata.name
        for node in nodes
        if node.metadata.name in group_nodes
        for address in node.spec.addresses
    }
    for index, server in enumerate(spec.servers):
        if server.address in node_by_address:
            yield (
                f"spec.servers[{index}].address",
                f"{server.address} is node {node_by_address[server.address]!r} of the group, "
                "which drops what is not for it: "
                "name machines outside of the group",
            )
    addresses = [member.spec.address for member in members.values() if isinstance(member, pb.VirtualIP)]
    if not any(_is_same_address(spec.address, address) for address in addresses):
        address_list = ", ".join(addresses) or "none"
        yield "spec.address", f"{spec.address} is no VirtualIP of group {group.metadata.name!r}: it has {address_list}"


def check_start_order(members: Mapping[Ref, Resource]) -> Iterator[tuple[Ref, str, str]]:
    """Yield a problem for each address that would come up before its load balancer.

    The node would then reset the connections that it does not know.
    """
    balancers = [member for member in members.values() if isinstance(member, pb.LoadBalancer)]
    addresses = (
        {ref: member for ref, member in members.items() if isinstance(member, pb.VirtualIP)} if balancers else {}
    )
    for ref, member in addresses.items():
        predecessors = _predecessors(ref.name, members)
        for balancer in balancers:
            name = balancer.metadata.name
            if _is_same_address(balancer.spec.address, member.spec.address) and name not in predecessors:
                yield ref, "spec.after", f"the address comes after its LoadBalancer: write {name} here"


def _is_same_address(address: str, with_prefix: str) -> bool:
    """Return whether a plain address equals an address that has a prefix length."""
    return ipaddress.ip_address(address) == ipaddress.ip_interface(with_prefix).ip


def _predecessors(name: str, members: Mapping[Ref, Resource]) -> set[str]:
    """Return the names of all resources that start, directly or indirectly, before this one."""
    after = {member.metadata.name: member.spec.after for member in members.values()}
    predecessors, pending = set[str](), [name]
    while pending:
        new = set(after.get(pending.pop(), ())) - predecessors
        predecessors |= new
        pending += new
    return predecessors
