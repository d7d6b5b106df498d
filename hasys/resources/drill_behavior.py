"""Look up what a resource does in a drill."""

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import DrillSandbox
from hasys.resources.registry import implementation_of
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.v1 import objects_pb2 as pb


def create_drill_driver(
    resource: Resource, context: DriverContext, paths: ServicePaths, systemctl: Systemctl
) -> Driver | None:
    """Return the driver for ``resource`` inside the drill sandbox, or None if the resource is skipped.

    ``systemctl`` talks to the systemd of the sandbox.
    """
    create = implementation_of(resource).create_drill_driver
    return create(resource, context, DrillSandbox(paths, systemctl)) if create else None


def drill_obstacle(resource: Resource) -> str:
    """Return why a group with this resource cannot be drilled, or "" if it can."""
    return implementation_of(resource).drill_obstacle(resource)


def drill_settings(resource: Resource) -> pb.ApplicationDrill:
    """Return the resource's own settings for drills, which are empty for most."""
    return resource_kind(resource).drill(resource) or pb.ApplicationDrill()
