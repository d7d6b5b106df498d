"""The registration of the OcfResource kind."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hasys.api.schema.kinds.ocf_resource import KIND
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import Implementation
from hasys.resources.ocf.driver import OcfDriver
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.resources.registry import DriverFactory


def _create_driver(resource: pb.OcfResource, context: DriverContext, factory: DriverFactory) -> Driver:
    return OcfDriver(context, resource, factory.build_service_paths(context))


OCF_RESOURCE = Implementation(kind=KIND, create_driver=_create_driver)
