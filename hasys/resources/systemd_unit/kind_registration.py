"""The driver, preflight check and drill behavior of SystemdUnit resources."""

from hasys.api.schema.kinds import systemd_unit
from hasys.comparison.requirements import Requirements
from hasys.resources.application.cgroup import find_mount
from hasys.resources.application.kind_registration import explain_not_drillable
from hasys.resources.driver import TemporaryError
from hasys.resources.kind_registration import (
    DATA_RISKS,
    START_GATE,
    Implementation,
    PreflightContext,
)
from hasys.resources.systemd_unit.driver import create_systemd_unit_driver, preflight_error
from hasys.v1 import objects_pb2 as pb


async def _preflight_unit(resource: pb.SystemdUnit, context: PreflightContext) -> str:
    try:
        return await preflight_error(resource.spec.unit, context.host.systemctl)
    except TemporaryError:
        return ""


SYSTEMD_UNIT = Implementation(
    kind=systemd_unit.KIND,
    create_driver=lambda resource, context, factory: create_systemd_unit_driver(
        context,
        resource.spec,
        factory.build_service_paths(context),
        factory.base.path.parent,
        factory.systemctl,
        resource.status.node,
        factory.services.get(START_GATE),
        factory.services.get(DATA_RISKS),
    ),
    preflight=_preflight_unit,
    requirements=lambda resource: Requirements(units=(resource.spec.unit,), cgroups=tuple(resource.spec.runs_in)),
    may_provide=True,
    drill_obstacle=explain_not_drillable,
    create_drill_driver=lambda resource, context, sandbox: create_systemd_unit_driver(
        context, resource.spec, sandbox.paths, find_mount(), sandbox.systemctl
    ),
)
