"""The driver, preflight check and drill behavior of VirtualIP resources."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import virtual_ip
from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.model import virtual_mac
from hasys.model.farm_names import is_instance
from hasys.resources import spec_defaults
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import (
    Implementation,
    PreflightContext,
    PreprovisionedDriver,
)
from hasys.resources.noop_driver import NoopDriver
from hasys.resources.virtual_ip.bgp_driver import BgpAddressDriver
from hasys.resources.virtual_ip.driver import VirtualIPDriver
from hasys.resources.virtual_ip.farm_driver import FarmInstanceIP
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.resources.registry import DriverFactory


def _create_driver(resource: pb.VirtualIP, context: DriverContext, factory: DriverFactory) -> Driver:
    if not applies_to_node(resource.spec, context.instance.node):
        return NoopDriver(context, resource.spec.nodes)
    conflict, farm = functools.partial(factory.address_conflict, resource), factory.get_farm(context.instance.group)
    if farm is not None and is_instance(context.instance.group):
        return FarmInstanceIP(context, resource.spec, factory.addresses, farm, conflict)
    if resource.spec.bgp:
        assert factory.bgp is not None
        return BgpAddressDriver(
            context,
            resource.spec,
            factory.addresses,
            factory.bgp,
            conflict,
            factory.on_address_announced,
            factory.on_address_removed,
        )
    send, relay, first_start = factory.announcer.send, farm is not None, not resource.status.node
    return VirtualIPDriver(
        context,
        resource.spec,
        factory.addresses,
        send,
        factory.watch_claims,
        conflict,
        relay=relay,
        first_start=first_start,
        get_neighbors=factory.get_neighbors,
        on_announced=factory.on_address_announced,
        on_removed=factory.on_address_removed,
    )


async def _preflight_address(resource: pb.VirtualIP, context: PreflightContext) -> str:
    host = context.host
    if not applies_to_node(resource.spec, host.node):
        return ""
    if resource.spec.bgp and host.bgp is not None:
        return host.conflict(resource) or await host.bgp.find_session_problem(spec_defaults.address_of(resource.spec))
    if (resource.spec.virtual_mac or resource.spec.way_in == pb.Multicast) and host.lacks_egress_hook():
        return virtual_mac.egress_hook_message()
    interface = interface_on(resource.spec, host.node)
    return host.conflict(resource) if interface else spec_defaults.no_interface_message(host.node)


VIRTUAL_IP = Implementation(
    kind=virtual_ip.KIND,
    create_driver=_create_driver,
    preflight=_preflight_address,
    create_drill_driver=lambda resource, context, sandbox: PreprovisionedDriver(context),
)
