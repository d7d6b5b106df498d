"""The driver, preflight check and drill behavior of LoadBalancer resources."""

import functools
from collections.abc import Callable

from hasys.api.schema.kinds import load_balancer
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import (
    Implementation,
    ServiceKey,
)
from hasys.resources.load_balancer.driver import LoadBalancerDriver, ServerCheck
from hasys.resources.load_balancer.ipvs import Ipvs, KernelIpvs
from hasys.v1 import objects_pb2 as pb
lazy from hasys.resources.registry import DriverFactory

IPVS: ServiceKey[Ipvs] = ServiceKey()
CREATE_SERVER_CHECK: ServiceKey[Callable[[pb.LoadBalancer, pb.RealServer], ServerCheck]] = ServiceKey()


def _create_driver(resource: pb.LoadBalancer, context: DriverContext, factory: DriverFactory) -> Driver:
    create_check = functools.partial(factory.services[CREATE_SERVER_CHECK], resource)
    return LoadBalancerDriver(
        context, resource.spec, factory.services[IPVS], create_check, factory.records, resource.status.servers
    )


LOAD_BALANCER = Implementation(
    kind=load_balancer.KIND,
    create_driver=_create_driver,
    preflight=lambda resource, context: KernelIpvs().preflight_error(),
)
