"""The driver, preflight check and drill behavior of DnsName resources."""

from __future__ import annotations

import functools

from hasys.api.schema.kinds import dns_name
from hasys.resources.dns_name.driver import DnsNameDriver, preflight_error
from hasys.resources.kind_registration import (
    Implementation,
)

DNS_NAME = Implementation(
    kind=dns_name.KIND,
    create_driver=lambda resource, context, factory: DnsNameDriver(
        context,
        resource.spec,
        factory.build_service_paths(context),
        functools.partial(factory.get_dns_target, resource),
    ),
    preflight=lambda resource, context: preflight_error(resource.spec),
)
