"""Create the driver of an OcfResource that is not promotable."""

from __future__ import annotations

from dataclasses import replace

from hasys.api.schema.kinds.ocf_resource import instance_name
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.application.service_restart_supervisor import SupervisedDriver, command_fingerprint
from hasys.resources.driver import DriverContext
from hasys.resources.ocf.service import OcfService
from hasys.v1 import objects_pb2 as pb


def create_ocf_driver(context: DriverContext, resource: pb.OcfResource, paths: ServicePaths) -> SupervisedDriver:
    """Return a driver that keeps the service running through its agent, and restarts it after a soft error."""
    spec = resource.spec
    identity = pb.OcfResourceSpec(agent=spec.agent, instance=instance_name(resource), secret_file=spec.secret_file)
    restart = pb.Restart()
    restart.CopyFrom(spec.restart)
    restart.start_time.FromSeconds(0)  # The start action returns only when the service is up.
    service = OcfService(context, resource, replace(paths, fingerprint=command_fingerprint(identity)))
    return SupervisedDriver(context, service, restart)
