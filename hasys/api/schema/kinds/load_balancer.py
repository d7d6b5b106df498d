"""The LoadBalancer kind: rules that distribute the clients of a virtual IP among other servers."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, Resource, ResourceKind
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.pending_apply_state import PendingState


def _check_spec(spec: pb.LoadBalancerSpec) -> Iterator[Problem]:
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


def _check_in_state(ref: Ref, balancer: pb.LoadBalancer, state: PendingState) -> Iterator[Problem]:
    """Yield the conflicts between a load balancer and its group, the group's resources and the group's nodes."""
    spec, group = balancer.spec, state.group(ref.group)
    if group is None:
        return
    yield from state.check_exclusive(ref, balancer)
    if group.spec.mode == pb.GroupSpec.Farm:
        yield "kind", f"group {group.metadata.name!r} is a Farm, which shares its clients by itself"
        return
    group_nodes = {node.name for node in group.spec.nodes}
    node_by_address = {
        address: node.metadata.name
        for node in (obj.node for obj in state.stored.list("Node"))
        if node.metadata.name in group_nodes
        for address in node.spec.addresses
    }
    for index, server in enumerate(spec.servers):
        if server.address in node_by_address:
            yield (
                f"spec.servers[{index}].address",
                f"{server.address} is node {node_by_address[server.address]!r} of the group, "
                "which drops what is not for it: name machines outside of the group",
            )
    members = state.resources(ref.group).values()
    addresses = [member.spec.address for member in members if isinstance(member, pb.VirtualIP)]
    if not any(_is_same_address(spec.address, address) for address in addresses):
        address_list = ", ".join(addresses) or "none"
        yield "spec.address", f"{spec.address} is no VirtualIP of group {group.metadata.name!r}: it has {address_list}"


def _check_start_order(members: Mapping[Ref, Resource]) -> Iterator[tuple[Ref, str, str]]:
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


def _claims(balancer: pb.LoadBalancer) -> dict[str, str]:
    spec = balancer.spec
    protocol = pb.LoadBalancerSpec.Protocol.Name(spec.protocol)
    return {"port": f"{protocol} {spec.port} of {ipaddress.ip_address(spec.address)}"}


def _format_endpoint(balancer: pb.LoadBalancer) -> str:
    spec = balancer.spec
    return f"[{spec.address}]:{spec.port}" if ":" in spec.address else f"{spec.address}:{spec.port}"


def _format_backend_count(balancer: pb.LoadBalancer) -> str:
    """Return the number of backends as ``serving/total``, or only the total while the load balancer is not running."""
    backends = balancer.status.servers
    return (
        f"{sum(not problem for problem in backends.values())}/{len(backends)}"
        if backends
        else str(len(balancer.spec.servers))
    )


KIND = ResourceKind[pb.LoadBalancer](
    name="LoadBalancer",
    field="load_balancer",
    plural="loadbalancers",
    aliases=('lb', 'lbs', 'balancer'),
    message=pb.LoadBalancer,
    level=10,
    check_spec=lambda balancer: _check_spec(balancer.spec),
    check_in_state=_check_in_state,
    check_group=_check_start_order,
    claims=_claims,
    awaits_release=False,
    editable=(
        "address", "port", "protocol", "forwarding", "scheduler", "persistence", "check.tcp", "check.http",
        "check.interval", "check.timeout", "check.failures", "check.port", "servers.address", "servers.port",
        "servers.weight", "servers.drain", "servers.check.tcp", "servers.check.http", "servers.check.interval",
        "servers.check.timeout", "servers.check.failures", "servers.check.port",
    ),
    outlives_lease=False,  # The rules have no effect without the addresses.
    columns=(
        Column("ADDRESS", _format_endpoint),
        Column("SCHEDULER", lambda balancer: pb.LoadBalancerSpec.Scheduler.Name(balancer.spec.scheduler)),
        Column("SERVERS", _format_backend_count),
    ),
)  # fmt: skip
