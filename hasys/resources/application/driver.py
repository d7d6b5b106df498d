"""Create the drivers for Application and Database resources.

An Application is a program that runs while this node holds the group. It is restarted in place before a failover is
attempted. A Database works the same way, but is always started, stopped and checked by commands, and has the settings
that a database needs.
"""

import logging
import os
from collections.abc import Callable, Sequence
from dataclasses import replace

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.resources.application import stale_postmaster_pid_removal
from hasys.resources.application.foreground import ForegroundService
from hasys.resources.application.migration import MigrationTunnels, Migrator
from hasys.resources.application.quiescer import Quiescer, Quiescing
from hasys.resources.application.script_controlled_service import ScriptConfig, ScriptedService
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.application.service_restart_supervisor import SupervisedDriver, command_fingerprint
from hasys.resources.driver import DriverContext
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)


def create_application_driver(
    context: DriverContext,
    spec: pb.ApplicationSpec,
    paths: ServicePaths,
    tunnels: MigrationTunnels | None = None,
    quiescing: Quiescing | None = None,
) -> SupervisedDriver:
    """Return the driver for an Application, which is either a foreground process or a set of scripts.

    Without ``tunnels``, as in a drill, the application never migrates. Without ``quiescing``, it is never frozen.
    """
    if spec.HasField("run"):
        fingerprint = command_fingerprint(pb.ApplicationSpec(run=spec.run))
        return SupervisedDriver(
            context, ForegroundService(replace(paths, fingerprint=fingerprint), spec.run), spec.restart
        )
    service = _create_scripted_service(spec, paths, (spec.start, spec.stop, spec.status))
    migrator = Migrator(context, service, spec.migration, tunnels) if tunnels and spec.HasField("migration") else None
    quiescer = Quiescer(context, service, spec.quiesce, quiescing) if quiescing else None
    return SupervisedDriver(context, service, spec.restart, migrator, quiescer=quiescer)


def create_database_driver(context: DriverContext, spec: pb.DatabaseSpec, paths: ServicePaths) -> SupervisedDriver:
    """Return the driver for a Database."""
    start, stop, status = (_database_script(spec, action) for action in ("start", "stop", "status"))
    service = _create_scripted_service(spec, paths, (start, stop, status), cleanup=lambda: _remove_stale_pid_file(spec))
    return SupervisedDriver(context, service, spec.restart)


def _create_scripted_service(
    spec: pb.ApplicationSpec | pb.DatabaseSpec,
    paths: ServicePaths,
    scripts: tuple[pb.Script, pb.Script, pb.Script],
    cleanup: Callable[[], None] = lambda: None,
) -> ScriptedService:
    start, stop, status = scripts
    config = ScriptConfig(
        start,
        stop if stop.command else None,
        status if status.command else None,
        duration_field_seconds(spec, "check_interval"),
        duration_field_seconds(spec.restart, "start_time"),
        cleanup,
        is_database=isinstance(spec, pb.DatabaseSpec),
    )
    fingerprint = command_fingerprint(pb.ApplicationSpec(start=start, stop=stop, status=status))
    return ScriptedService(replace(paths, fingerprint=fingerprint), config)


def _database_script(spec: pb.DatabaseSpec, action: str) -> pb.Script:
    """Return the start, stop or status script of a Database, with the settings that all three share."""
    command: Sequence[str] = getattr(spec, action)
    script = pb.Script(command=command, user=spec.user, working_directory=spec.working_directory, env=dict(spec.env))
    script.timeout.FromNanoseconds(int(duration_field_seconds(spec, f"{action}_timeout") * 1e9))
    return script


def _remove_stale_pid_file(spec: pb.DatabaseSpec) -> None:
    directory = stale_postmaster_pid_removal.data_directory(spec.start, spec.env)
    if directory and stale_postmaster_pid_removal.remove_if_stale(
        os.path.join(spec.working_directory or "/", directory)
    ):
        log.info("removed stale %s/postmaster.pid, which named a process of another machine", directory)
