"""The driver and preflight check of Pooler resources."""

from collections.abc import Callable

from anyio import to_thread

from hasys.api.schema.kinds import pooler
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.comparison.requirements import Requirements
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.driver import PermanentError
from hasys.resources.kind_registration import Implementation, PreflightContext, ServiceKey
from hasys.resources.pooler.config_files import find_program
from hasys.resources.pooler.interfaces import PoolerEnvironment
from hasys.resources.pooler.service import PoolerService
from hasys.v1 import objects_pb2 as pb

GET_ENVIRONMENT: ServiceKey[Callable[[pb.Pooler], PoolerEnvironment]] = ServiceKey()
"""Returns this node's view of a pooler's database and addresses."""

_RESTART = pb.Restart(start_time=duration(0))
"""The service itself waits until PgBouncer answers, so it needs no start time."""


async def _check_program(resource: pb.Pooler, context: PreflightContext) -> str:
    try:
        await to_thread.run_sync(find_program)
    except PermanentError as e:
        return str(e)
    return ""


def _requirements(resource: pb.Pooler) -> Requirements:
    files = (value for name, value in sorted(resource.spec.settings.items()) if name.endswith("_file"))
    return Requirements(configuration=tuple(files), packages=("pgbouncer",))


POOLER = Implementation(
    kind=pooler.KIND,
    create_driver=lambda resource, context, factory: SupervisedDriver(
        context,
        PoolerService(
            context, resource.spec, factory.build_service_paths(context), factory.services[GET_ENVIRONMENT](resource)
        ),
        _RESTART,
    ),
    preflight=_check_program,
    requirements=_requirements,
)
