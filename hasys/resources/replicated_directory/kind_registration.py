"""The driver, preflight check and drill behavior of ReplicatedDirectory resources."""

from __future__ import annotations

import os

from hasys.api.schema.kinds import replicated_directory
from hasys.directories.fuse import mount
from hasys.resources.kind_registration import (
    Implementation,
    PreflightContext,
    PreprovisionedDriver,
)
from hasys.resources.replicated_directory.driver import ReplicatedDirectoryDriver
from hasys.v1 import objects_pb2 as pb


async def _check_fuse(resource: pb.ReplicatedDirectory, context: PreflightContext) -> str:
    try:
        os.close(mount.open_device())
    except OSError as e:
        return str(e.strerror)
    return ""


REPLICATED_DIRECTORY = Implementation(
    kind=replicated_directory.KIND,
    create_driver=lambda resource, context, factory: ReplicatedDirectoryDriver(
        context, resource.spec, factory.build_service_paths(context), factory.get_worker(resource)
    ),
    preflight=_check_fuse,
    create_drill_driver=lambda resource, context, sandbox: PreprovisionedDriver(context),
)
