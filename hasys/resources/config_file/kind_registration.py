"""The driver, preflight check and drill behavior of ConfigFile resources."""

from hasys.api.schema.kinds import config_file
from hasys.resources.config_file.driver import ConfigFileDriver
from hasys.resources.kind_registration import (
    Implementation,
)
from hasys.v1 import api_pb2


async def _discard_edit(request: api_pb2.SaveFileRequest) -> None:
    """Discard an edit, like everything else that a drill writes."""


CONFIG_FILE = Implementation(
    kind=config_file.KIND,
    create_driver=lambda resource, context, factory: ConfigFileDriver(
        context,
        resource,
        factory.build_service_paths(context),
        factory.save_file,
        factory.quarantine,
        factory.get_cluster_generation(),
    ),
    create_drill_driver=lambda resource, context, sandbox: ConfigFileDriver(
        context, resource, sandbox.paths, _discard_edit
    ),
)
