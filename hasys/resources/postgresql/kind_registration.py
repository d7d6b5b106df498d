"""The driver, preflight check and drill behavior of PostgreSQL resources."""

from __future__ import annotations

from hasys.api.schema.kinds import postgresql
from hasys.comparison.requirements import Requirements
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.kind_registration import (
    Implementation,
)
from hasys.resources.postgresql.drill_clone import DrillClone
from hasys.resources.postgresql.driver import PostgreSQLDriver
from hasys.v1 import objects_pb2 as pb

_CONFIG_NAMES = ("postgresql.conf", "conf.d/*.conf", "pg_hba.conf", "pg_ident.conf", "environment")
"""The configuration that should be the same on all nodes. They are compared even if hasys shares them."""


def _requirements(resource: pb.PostgreSQL) -> Requirements:
    cluster = resource.spec.cluster
    is_debian_name = not cluster.startswith("/")
    directory = f"/etc/postgresql/{cluster}" if is_debian_name else cluster
    return Requirements(
        programs=(f"/usr/lib/postgresql/{cluster.partition('/')[0]}/bin/postgres",) if is_debian_name else (),
        configuration=tuple(f"{directory}/{name}" for name in _CONFIG_NAMES),
        # The C library and its locales define the order of text in indexes.
        packages=("libc6", "glibc", "locales-all", "glibc-all-langpacks"),
        users=("postgres",),
        uses_any_locale=True,
    )


POSTGRESQL = Implementation(
    kind=postgresql.KIND,
    create_driver=lambda resource, context, factory: PostgreSQLDriver(
        context, resource.spec, factory.build_service_paths(context), factory.get_replica(resource)
    ),
    requirements=_requirements,
    create_drill_driver=lambda resource, context, sandbox: SupervisedDriver(
        context, DrillClone(sandbox.paths, resource.spec.cluster), resource.spec.restart
    ),
)
