"""The driver, preflight check and drill behavior of PostgreSQL resources."""

from __future__ import annotations

from hasys.api.schema.kinds import postgresql
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.kind_registration import (
    Implementation,
)
from hasys.resources.postgresql.drill_clone import DrillClone
from hasys.resources.postgresql.driver import PostgreSQLDriver

POSTGRESQL = Implementation(
    kind=postgresql.KIND,
    create_driver=lambda resource, context, factory: PostgreSQLDriver(
        context, resource.spec, factory.build_service_paths(context), factory.get_replica(resource)
    ),
    create_drill_driver=lambda resource, context, sandbox: SupervisedDriver(
        context, DrillClone(sandbox.paths, resource.spec.cluster), resource.spec.restart
    ),
)
