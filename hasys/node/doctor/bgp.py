"""The check of ``hasys doctor`` that this node can announce the BGP addresses of its groups."""

from collections.abc import Iterator
from contextlib import closing

import anyio

from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.config import NodeConfig
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.monitors.bgp_daemons import ip_version, query_daemon
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.spec_defaults import address_of


def check_bgp(config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each BGP address that this node may hold, according to the agent's disk cache."""
    objects = persistent_object_cache.read_objects(config)
    groups = {obj.group.metadata.name for obj in objects if any(n.name == config.name for n in obj.group.spec.nodes)}
    addresses = [
        address_of(vip.spec)
        for vip in (obj.virtual_ip for obj in objects)
        if vip.spec.bgp and vip.metadata.group in groups and applies_to_node(vip.spec, config.name)
    ]
    if not addresses:
        return
    with closing(RouteNetlink()) as netlink:
        held = {assigned.address for assigned in netlink.addresses()}.intersection(addresses)
    state = anyio.run(query_daemon, addresses)
    for address in addresses:
        check = f"BGP {address}"
        if problem := state.session_problem(ip_version(address)):
            fix = msg("doctor.fix_bgp", "clients cannot reach the address on this node; see 'hasys help bgp'")
            yield Finding(WARN, check, problem, fix)
        elif address in held and address not in state.exported:
            yield Finding(WARN, check, state.describe_missing_export(address))
        elif address in held:
            yield Finding(GOOD, check, msg("doctor.bgp_announced", t"announced by {state.daemon}"))
        elif address in state.exported:
            problem = msg(
                "doctor.bgp_stray_route", t"{state.daemon} announces the address although this node does not hold it"
            )
            fix = msg("doctor.fix_bgp_stray_route", "remove the static route or network statement for the address")
            yield Finding(WARN, check, problem, fix)
        else:
            yield Finding(GOOD, check, msg("doctor.bgp_ready", t"{state.daemon} has a session"))
