"""The driver, preflight check and drill behavior of DnsName resources."""

import functools
from collections.abc import Callable

from hasys.api.schema.kinds import dns_name
from hasys.resources.dns_name.driver import DnsNameDriver, DnsTarget, preflight_error
from hasys.resources.kind_registration import (
    Implementation,
    ServiceKey,
)
from hasys.v1 import objects_pb2 as pb

FIND_TARGET: ServiceKey[Callable[[pb.DnsName], DnsTarget]] = ServiceKey()
"""Returns the addresses that a name should resolve to while its group runs here."""

DNS_NAME = Implementation(
    kind=dns_name.KIND,
    create_driver=lambda resource, context, factory: DnsNameDriver(
        context,
        resource.spec,
        factory.build_service_paths(context),
        functools.partial(factory.services[FIND_TARGET], resource),
    ),
    preflight=lambda resource, context: preflight_error(resource.spec),
)
