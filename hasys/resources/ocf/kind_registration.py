"""The driver, preflight check and drill behavior of OcfResource."""

from collections.abc import Callable
from dataclasses import replace

from hasys.api.schema.kinds.ocf_resource import KIND, STORAGE_AGENTS, instance_name, is_process_agent, is_standard_agent
from hasys.comparison.requirements import Invocation, Requirements
from hasys.model.coded_messages import msg
from hasys.ocf.agents import agent_path
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.application.service_restart_supervisor import SupervisedDriver, command_fingerprint
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import (
    DrillSandbox,
    Implementation,
    PreflightContext,
    ServiceKey,
    switchover_hint,
)
from hasys.resources.ocf.service import OcfService
from hasys.resources.ocf.standby_probe import StandbyProber
from hasys.resources.ocf_promotable.driver import PromotableDriver
from hasys.resources.ocf_promotable.instance import Instance
from hasys.v1 import objects_pb2 as pb
lazy from hasys.resources.registry import DriverFactory

GET_INSTANCE: ServiceKey[Callable[[pb.OcfResource], Instance]] = ServiceKey()
"""Returns this node's instance of a promotable resource."""
STANDBY_PROBER: ServiceKey[StandbyProber] = ServiceKey()

_DEFAULT_PROGRAMS = {
    "ocf:heartbeat:apache": ("/usr/sbin/apache2", "/usr/sbin/httpd"),
    "ocf:heartbeat:mariadb": ("/usr/sbin/mariadbd",),
    "ocf:heartbeat:mysql": ("/usr/sbin/mariadbd", "/usr/sbin/mysqld"),
    "ocf:heartbeat:nginx": ("/usr/sbin/nginx",),
    "ocf:heartbeat:redis": ("/usr/bin/redis-server",),
}
"""The programs that common agents start unless a parameter names another."""
_PROGRAM_PARAMETERS = ("bin", "binary", "binfile", "httpd", "pgctl")


def create_ocf_driver(context: DriverContext, resource: pb.OcfResource, paths: ServicePaths) -> SupervisedDriver:
    """Return a driver that keeps the service running through its agent, and restarts it after a soft error."""
    spec = resource.spec
    identity = pb.OcfResourceSpec(agent=spec.agent, instance=instance_name(resource), secret_file=spec.secret_file)
    restart = pb.Restart()
    restart.CopyFrom(spec.restart)
    restart.start_time.FromSeconds(0)  # The start action returns only when the service is up.
    service = OcfService(context, resource, replace(paths, fingerprint=command_fingerprint(identity)))
    return SupervisedDriver(context, service, restart)


def _create_driver(resource: pb.OcfResource, context: DriverContext, factory: DriverFactory) -> Driver:
    if resource.spec.promotable:
        paths = factory.build_service_paths(context)
        return PromotableDriver(context, resource.spec, paths, factory.services[GET_INSTANCE](resource))
    return create_ocf_driver(context, resource, factory.build_service_paths(context))


async def _preflight(resource: pb.OcfResource, context: PreflightContext) -> str:
    return await context.host.services[STANDBY_PROBER].check(resource, context)


def _requirements(resource: pb.OcfResource) -> Requirements:
    """Return the agent, and the programs, mount point and files below /etc that its parameters name."""
    spec = resource.spec
    programs = tuple(path for name in _PROGRAM_PARAMETERS if (path := spec.parameters.get(name, "")).startswith("/"))
    directory = spec.parameters.get("directory", "").rstrip("/") if spec.agent == "ocf:heartbeat:Filesystem" else ""
    link = spec.parameters.get("link", "").rstrip("/") if spec.agent == "ocf:heartbeat:symlink" else ""
    backup = link and link + spec.parameters.get("backup_suffix", "")
    return Requirements(
        managed_paths=tuple(sorted({directory, link, backup} - {""})),  # They exist only where the group runs.
        shares_files=bool(directory),
        helpers=(Invocation((str(agent_path(spec.agent)),)),),
        programs=programs or _DEFAULT_PROGRAMS.get(spec.agent, ()),
        configuration=tuple(sorted(value for value in spec.parameters.values() if value.startswith("/etc/"))),
    )


def _create_drill_driver(resource: pb.OcfResource, context: DriverContext, sandbox: DrillSandbox) -> Driver | None:
    """Return a driver only for an agent that starts processes. Any other acts on what the sandbox keeps out."""
    if not is_process_agent(resource.spec.agent):
        return None
    return create_ocf_driver(context, resource, replace(sandbox.paths, in_drill=True))


def _explain_not_drillable(resource: pb.OcfResource) -> str:
    if not resource.spec.promotable and not is_standard_agent(resource.spec.agent, STORAGE_AGENTS):
        return ""
    return msg(
        "ocf.drill_obstacle",
        "hasys cannot clone the data that its OCF agent manages; {advice}",
        advice=switchover_hint(resource.metadata.group),
    )


OCF_RESOURCE = Implementation(
    kind=KIND,
    create_driver=_create_driver,
    preflight=_preflight,
    requirements=_requirements,
    may_provide=True,
    create_drill_driver=_create_drill_driver,
    drill_obstacle=_explain_not_drillable,
)
