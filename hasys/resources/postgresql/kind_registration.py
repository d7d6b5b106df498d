"""The driver, preflight check and drill behavior of PostgreSQL resources."""

from collections.abc import Callable

from hasys.api.schema.kinds import postgresql
from hasys.comparison.requirements import Requirements
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.kind_registration import (
    Implementation,
    ServiceKey,
)
from hasys.resources.postgresql.drill_clone import DrillClone
from hasys.resources.postgresql.driver import PostgreSQLDriver, ReplicaHandle
from hasys.resources.postgresql.role_comment import RoleComment
from hasys.v1 import objects_pb2 as pb

GET_REPLICA: ServiceKey[Callable[[pb.PostgreSQL], ReplicaHandle]] = ServiceKey()

_SHARED_NAMES = ("postgresql.conf", "conf.d/*.conf", "pg_hba.conf", "pg_ident.conf")
_CONFIG_NAMES = (*_SHARED_NAMES, "environment")
"""The configuration that should be the same on all nodes. They are compared even if hasys shares them."""


def _has_current_shared_files(resource: pb.PostgreSQL) -> bool:
    """Return whether every standby has installed the version of the configuration that the primary shared last.

    The files on the primary can then differ only by an edit that is not in effect, such as one with an error.
    """
    reports = resource.status.copies.values()
    return (
        resource.spec.shared_config
        and len({report.postgresql.config.revision for report in reports}) == 1
        and all(report.postgresql.config.shared for report in reports)
        and not any(report.postgresql.config.error for report in reports if report.state != "Primary")
    )


def _requirements(resource: pb.PostgreSQL) -> Requirements:
    cluster = resource.spec.cluster
    is_debian_name = not cluster.startswith("/")
    directory = f"/etc/postgresql/{cluster}" if is_debian_name else cluster
    shared_names = _SHARED_NAMES if _has_current_shared_files(resource) else ()
    return Requirements(
        programs=(f"/usr/lib/postgresql/{cluster.partition('/')[0]}/bin/postgres",) if is_debian_name else (),
        configuration=tuple(f"{directory}/{name}" for name in _CONFIG_NAMES),
        shared_configuration=tuple(f"{directory}/{name}" for name in shared_names),
        # The C library and its locales define the order of text in indexes.
        packages=("libc6", "glibc", "locales-all", "glibc-all-langpacks"),
        users=("postgres",),
        replicating_users=("postgres",),
        uses_any_locale=True,
    )


POSTGRESQL = Implementation(
    kind=postgresql.KIND,
    create_driver=lambda resource, context, factory: PostgreSQLDriver(
        context, resource.spec, factory.build_service_paths(context), factory.services[GET_REPLICA](resource)
    ),
    requirements=_requirements,
    open_comment=lambda resource: RoleComment(resource.spec.cluster),
    create_drill_driver=lambda resource, context, sandbox: SupervisedDriver(
        context, DrillClone(sandbox.paths, resource.spec.cluster), resource.spec.restart
    ),
)
