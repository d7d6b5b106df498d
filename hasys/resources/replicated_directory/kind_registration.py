"""The driver, preflight check and drill behavior of ReplicatedDirectory resources."""

import os
from collections.abc import Callable

from anyio import to_thread

from hasys.api.schema.kinds import replicated_directory
from hasys.directories.fuse import mount
from hasys.directories.kernel_support import check_kernel
from hasys.model.errors import Refused
from hasys.resources.kind_registration import (
    Implementation,
    PreflightContext,
    PreprovisionedDriver,
    ServiceKey,
)
from hasys.resources.replicated_directory.driver import ReplicatedDirectoryDriver, RestoreGate, WorkerHandle
from hasys.v1 import objects_pb2 as pb

GET_WORKER: ServiceKey[Callable[[pb.ReplicatedDirectory], WorkerHandle]] = ServiceKey()
"""Returns the worker that serves the replicated directories of the resource's group."""
GET_RESTORE_GATE: ServiceKey[Callable[[str], RestoreGate]] = ServiceKey()


async def _check_kernel(resource: pb.ReplicatedDirectory, context: PreflightContext) -> str:
    try:
        os.close(mount.open_device())
        await to_thread.run_sync(check_kernel)
    except OSError as e:
        return str(e.strerror)
    except Refused as e:
        return str(e)
    return ""


REPLICATED_DIRECTORY = Implementation(
    kind=replicated_directory.KIND,
    create_driver=lambda resource, context, factory: ReplicatedDirectoryDriver(
        context,
        resource.spec,
        factory.build_service_paths(context),
        factory.services[GET_WORKER](resource),
        factory.services[GET_RESTORE_GATE](resource.metadata.group),
    ),
    preflight=_check_kernel,
    create_drill_driver=lambda resource, context, sandbox: PreprovisionedDriver(context),
)
