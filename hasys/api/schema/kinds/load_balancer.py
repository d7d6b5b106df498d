"""The LoadBalancer kind: rules that distribute the clients of a virtual IP among other servers."""

import ipaddress
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, Resource, ResourceKind
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def _check_spec(spec: pb.LoadBalancerSpec) -> Iterator[Problem]:
    """Yield the cross-field problems of a spec whose individual fields are valid."""
    virtual_address, seen = ipaddress.ip_address(spec.address), set[tuple[str, int]]()
    for index, server in enumerate(spec.servers):
        path, address, port = f"spec.servers[{index}]", ipaddress.ip_address(server.address), server.port or spec.port
        if address.version != virtual_address.version:
            yield (
                f"{path}.address",
                msg(
                    "validation.ip_version_mismatch",
                    t"{address} and {virtual_address} have different IP versions: use only one version",
                ),
            )
        elif address == virtual_address:
            yield (
                f"{path}.address",
                msg(
                    "validation.server_is_balancer",
                    t"{address} is the load balancer's address: use the server's own address",
                ),
            )
        if (str(address), port) in seen:
            yield (
                f"{path}.address",
                msg("validation.duplicate_server", t"{address} port {port} is listed twice"),
            )
        seen.add((str(address), port))
        if port != spec.port and spec.forwarding != pb.LoadBalancerSpec.NAT:
            yield (
                f"{path}.port",
                msg(
                    "validation.port_needs_nat",
                    "{port} differs from the load balancer's port {balancer_port}: this requires forwarding: NAT",
                    port=port,
                    balancer_port=spec.port,
                ),
            )
    checks = [("spec.check", spec.check)]
    checks += [(f"spec.servers[{index}].check", server.check) for index, server in enumerate(spec.servers)]
    for path, health_check in checks:
        if health_check.tcp.send and not health_check.tcp.expect:
            yield (
                f"{path}.tcp.send",
                msg("validation.send_needs_expect", "requires an expected response: set expect too"),
            )
        if health_check.HasField("http") and not (health_check.http.path or "/").startswith("/"):
            yield f"{path}.http.path", msg("validation.http_path_relative", "must begin with '/'")
        for index, status in enumerate(health_check.http.statuses):
            if not 100 <= status <= 599:
                yield (
                    f"{path}.http.statuses[{index}]",
                    msg("validation.invalid_http_status", t"{status} is not an HTTP status code: use 100 to 599"),
                )


def _check_against_state(ref: Ref, balancer: pb.LoadBalancer, state: PendingState) -> Iterator[Problem]:
    """Yield the conflicts between a load balancer and its group, the group's resources and the group's nodes."""
    spec, group = balancer.spec, state.group(ref.group)
    if group is None:
        return
    yield from state.check_no_conflicting_claims(ref, balancer)
    if group.spec.mode == pb.GroupSpec.Farm:
        yield (
            "kind",
            msg(
                "validation.farm_load_balancer",
                "group {group!r} is a Farm, which already distributes its clients",
                group=group.metadata.name,
            ),
        )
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
                msg(
                    "validation.server_is_group_node",
                    "{address} belongs to node {node!r} of the group, which drops packets that are not meant "
                    "for it: use servers outside the group",
                    address=server.address,
                    node=node_by_address[server.address],
                ),
            )
    members = state.resources_of_group(ref.group).values()
    addresses = [member.spec.address for member in members if isinstance(member, pb.VirtualIP)]
    if not any(_is_same_address(spec.address, address) for address in addresses):
        address_list = ", ".join(addresses) or msg("validation.none", "none")
        yield (
            "spec.address",
            msg(
                "validation.balancer_address_unknown",
                "{address} is not a VirtualIP of group {group!r} (available: {names})",
                address=spec.address,
                group=group.metadata.name,
                names=address_list,
            ),
        )


def _check_start_order(members: Mapping[Ref, Resource]) -> Iterator[tuple[Ref, str, str]]:
    """Yield a problem for each address that would come up before its load balancer.

    The node would then reset the connections that it does not know.
    """
    balancers = [member for member in members.values() if isinstance(member, pb.LoadBalancer)]
    addresses = (
        {ref: member for ref, member in members.items() if isinstance(member, pb.VirtualIP)} if balancers else {}
    )
    for ref, member in addresses.items():
        predecessors = _resources_started_before(ref.name, members)
        for balancer in balancers:
            name = balancer.metadata.name
            if _is_same_address(balancer.spec.address, member.spec.address) and name not in predecessors:
                yield (
                    ref,
                    "spec.after",
                    msg(
                        "validation.address_before_balancer",
                        t"the address must start after its LoadBalancer: add {name} here",
                    ),
                )


def _is_same_address(address: str, with_prefix: str) -> bool:
    """Return whether a plain address equals an address that has a prefix length."""
    return ipaddress.ip_address(address) == ipaddress.ip_interface(with_prefix).ip


def _resources_started_before(name: str, members: Mapping[Ref, Resource]) -> set[str]:
    """Return the names of all resources that start, directly or indirectly, before this one."""
    after = {member.metadata.name: member.spec.after for member in members.values()}
    predecessors, pending = set[str](), [name]
    while pending:
        new = set(after.get(pending.pop(), ())) - predecessors
        predecessors |= new
        pending += new
    return predecessors


def _exclusive_claims(balancer: pb.LoadBalancer) -> dict[str, str]:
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
    check_spec=lambda balancer: _check_spec(balancer.spec),
    check_in_state=_check_against_state,
    check_group=_check_start_order,
    claims=_exclusive_claims,
    awaits_release=False,
    editable=(
        "address", "port", "protocol", "forwarding", "scheduler", "persistence", "check.tcp", "check.http",
        "check.interval", "check.timeout", "check.failures", "check.port", "servers.address", "servers.port",
        "servers.weight", "servers.drain", "servers.check.tcp", "servers.check.http", "servers.check.interval",
        "servers.check.timeout", "servers.check.failures", "servers.check.port",
    ),
    outlives_lease=False,  # The rules have no effect without the addresses.
    can_freeze=lambda resource: True,
    columns=(
        Column("ADDRESS", _format_endpoint),
        Column("SCHEDULER", lambda balancer: pb.LoadBalancerSpec.Scheduler.Name(balancer.spec.scheduler)),
        Column("SERVERS", _format_backend_count),
    ),
)  # fmt: skip
