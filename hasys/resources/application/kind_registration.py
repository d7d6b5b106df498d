"""The driver, preflight check and drill behavior of Application and Database resources."""

from hasys.api.schema.kinds import application, database
from hasys.comparison.requirements import Invocation, Requirements
from hasys.model.coded_messages import msg
from hasys.resources.application.driver import create_application_driver, create_database_driver
from hasys.resources.application.migration import MigrationTunnels
from hasys.resources.application.preflight import explain_cannot_start
from hasys.resources.application.quiescer import Quiescing
from hasys.resources.kind_registration import (
    Implementation,
    PreflightContext,
    ServiceKey,
    switchover_hint,
)
from hasys.v1 import objects_pb2 as pb

TUNNELS: ServiceKey[MigrationTunnels] = ServiceKey()
QUIESCING: ServiceKey[Quiescing] = ServiceKey()


async def _preflight_application(resource: pb.Application, context: PreflightContext) -> str:
    spec = resource.spec
    return await explain_cannot_start(spec.run if spec.HasField("run") else spec.start, context)


async def _preflight_database(resource: pb.Database, context: PreflightContext) -> str:
    spec = resource.spec
    script = pb.Script(command=spec.start, user=spec.user, working_directory=spec.working_directory, env=spec.env)
    return await explain_cannot_start(script, context)


def _application_requirements(resource: pb.Application) -> Requirements:
    spec = resource.spec
    commands = spec.migration.send, spec.migration.receive, spec.quiesce.freeze, spec.quiesce.thaw
    others = [pb.Script(command=command) for command in commands if command]
    return Requirements(
        services=(Invocation.of(spec.run if spec.HasField("run") else spec.start),),
        helpers=tuple(map(Invocation.of, (spec.stop, spec.status, *others))),
        cgroups=tuple(spec.runs_in),
    )


def _database_requirements(resource: pb.Database) -> Requirements:
    spec = resource.spec
    start, stop, status = (
        Invocation(tuple(command), spec.user, spec.working_directory, tuple(sorted(spec.env.items())))
        for command in (spec.start, spec.stop, spec.status)
    )
    return Requirements(services=(start,), helpers=(stop, status), cgroups=tuple(spec.runs_in))


def explain_not_drillable(resource: pb.Application | pb.Database | pb.SystemdUnit) -> str:
    if not resource.spec.runs_in or (isinstance(resource, pb.Application) and resource.spec.HasField("drill")):
        return ""
    cgroups = ", ".join(resource.spec.runs_in)
    return msg(
        "application.drill_external_service",
        "a system service runs it ({cgroups}), and drills have no access to that service; {advice}",
        cgroups=cgroups,
        advice=switchover_hint(resource.metadata.group),
    )


def _spec_for_drill(spec: pb.ApplicationSpec) -> pb.ApplicationSpec:
    """Substitute the drill's own start script. It is not repeated, because it may wait for a whole boot."""
    if not spec.HasField("drill"):
        return spec
    result = pb.ApplicationSpec()
    result.CopyFrom(spec)
    result.start.CopyFrom(spec.drill.start)
    result.restart.retries = 0
    return result


APPLICATION = Implementation(
    kind=application.KIND,
    create_driver=lambda resource, context, factory: create_application_driver(
        context,
        resource.spec,
        factory.build_service_paths(context, resource.spec.runs_in),
        factory.services[TUNNELS],
        factory.services[QUIESCING] if resource.spec.HasField("quiesce") else None,
    ),
    preflight=_preflight_application,
    requirements=_application_requirements,
    may_provide=True,
    create_drill_driver=lambda resource, context, sandbox: create_application_driver(
        context, _spec_for_drill(resource.spec), sandbox.paths
    ),
    drill_obstacle=explain_not_drillable,
)

DATABASE = Implementation(
    kind=database.KIND,
    create_driver=lambda resource, context, factory: create_database_driver(
        context, resource.spec, factory.build_service_paths(context, resource.spec.runs_in)
    ),
    preflight=_preflight_database,
    requirements=_database_requirements,
    may_provide=True,
    create_drill_driver=lambda resource, context, sandbox: create_database_driver(
        context, resource.spec, sandbox.paths
    ),
    drill_obstacle=explain_not_drillable,
)
