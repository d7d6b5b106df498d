"""The driver, preflight check and drill behavior of VirtualIP resources."""

import functools
from collections.abc import Callable

from hasys.api.schema.kinds import virtual_ip
from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.model import virtual_mac
from hasys.model.farm_names import is_instance
from hasys.model.value_class import value_class
from hasys.resources import spec_defaults
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import (
    Implementation,
    PreflightContext,
    PreprovisionedDriver,
    ServiceKey,
)
from hasys.resources.noop_driver import NoopDriver
from hasys.resources.virtual_ip.announce import Announcer
from hasys.resources.virtual_ip.bgp_driver import BgpAddressDriver
from hasys.resources.virtual_ip.bgp_status import BgpStatus
from hasys.resources.virtual_ip.driver import ClaimWatcher, VirtualIPDriver
from hasys.resources.virtual_ip.farm_driver import FarmInstanceIP, FarmSettings
from hasys.v1 import objects_pb2 as pb
lazy from hasys.resources.registry import DriverFactory


@value_class
class AddressServices:
    """The services that the virtual IPs of a node share."""

    announcer: Announcer
    bgp: BgpStatus
    watch_claims: ClaimWatcher
    get_neighbors: Callable[[str], list[str]]
    """Returns the addresses of the gateways and members that answer this node on an interface."""
    find_conflict: Callable[[pb.VirtualIP], str]
    """Returns why hasys must not manage an address, or "" if it may."""
    get_farm: Callable[[str], FarmSettings | None]
    """Returns the settings for a farm or one of its instances, or None for a group that runs on one node."""
    lacks_egress_hook: Callable[[], bool]
    on_announced: Callable[[str, int], None]
    on_removed: Callable[[str], None]


SERVICES: ServiceKey[AddressServices] = ServiceKey()


def _create_driver(resource: pb.VirtualIP, context: DriverContext, factory: DriverFactory) -> Driver:
    if not applies_to_node(resource.spec, context.instance.node):
        return NoopDriver(context, resource.spec.nodes)
    services = factory.services[SERVICES]
    conflict, farm = functools.partial(services.find_conflict, resource), services.get_farm(context.instance.group)
    if farm is not None and is_instance(context.instance.group):
        return FarmInstanceIP(context, resource.spec, factory.addresses, farm, conflict)
    if resource.spec.bgp:
        return BgpAddressDriver(
            context,
            resource.spec,
            factory.addresses,
            services.bgp,
            conflict,
            services.on_announced,
            services.on_removed,
        )
    send, relay, first_start = services.announcer.send, farm is not None, not resource.status.node
    return VirtualIPDriver(
        context,
        resource.spec,
        factory.addresses,
        send,
        services.watch_claims,
        conflict,
        relay=relay,
        first_start=first_start,
        get_neighbors=services.get_neighbors,
        on_announced=services.on_announced,
        on_removed=services.on_removed,
    )


async def _preflight_address(resource: pb.VirtualIP, context: PreflightContext) -> str:
    node, services = context.host.node, context.host.services[SERVICES]
    if not applies_to_node(resource.spec, node):
        return ""
    if resource.spec.bgp:
        return services.find_conflict(resource) or await services.bgp.find_session_problem(
            spec_defaults.address_of(resource.spec)
        )
    if (resource.spec.virtual_mac or resource.spec.way_in == pb.Multicast) and services.lacks_egress_hook():
        return virtual_mac.egress_hook_message()
    interface = interface_on(resource.spec, node)
    return services.find_conflict(resource) if interface else spec_defaults.no_interface_message(node)


VIRTUAL_IP = Implementation(
    kind=virtual_ip.KIND,
    create_driver=_create_driver,
    preflight=_preflight_address,
    create_drill_driver=lambda resource, context, sandbox: PreprovisionedDriver(context),
)
