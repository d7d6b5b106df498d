"""Define what each kind of resource does in a drill. Other kinds are skipped, and the drill report says so."""

from __future__ import annotations

import anyio

from hasys.api.schema.kinds import Resource
from hasys.resources.application.cgroup import find_mount
from hasys.resources.application.driver import create_application_driver, create_database_driver
from hasys.resources.application.service import ServicePaths
from hasys.resources.application.supervision import SupervisedDriver
from hasys.resources.command import CommandDriver
from hasys.resources.config_file.driver import ConfigFileDriver
from hasys.resources.delay import DelayDriver
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State
from hasys.resources.postgresql.drill_clone import DrillClone
from hasys.resources.systemd_unit.driver import create_systemd_unit_driver
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

_SWITCHOVER_HINT = "at a quiet time 'hasys switchover' tries the same for real"


def create_drill_driver(
    resource: Resource, context: DriverContext, paths: ServicePaths, systemctl: Systemctl
) -> Driver | None:
    """Return the driver for ``resource`` inside the drill sandbox, or None if the resource is skipped.

    ``systemctl`` talks to the systemd of the sandbox.
    """
    match resource:
        case pb.Application():
            return create_application_driver(context, resource.spec, paths)
        case pb.Database():
            return create_database_driver(context, resource.spec, paths)
        case pb.CommandStep():
            return CommandDriver(context, resource.spec, paths)
        case pb.ConfigFile():
            return ConfigFileDriver(context, resource, paths, _discard_edit)
        case pb.SystemdUnit():
            return create_systemd_unit_driver(context, resource.spec, paths, find_mount(), systemctl)
        case pb.PostgreSQL():
            return SupervisedDriver(context, DrillClone(paths, resource.spec.cluster), resource.spec.restart)
        case pb.Delay():
            return DelayDriver(context, resource.spec, paths.records)
        case pb.VirtualIP() | pb.ReplicatedDirectory():
            return PreprovisionedDriver(context)
        case _:
            return None


def drill_obstacle(resource: Resource) -> str:
    """Return why a group with this resource cannot be drilled, or "" if it can."""
    match resource:
        case pb.SharedDisk() | pb.ReplicatedVolume():
            return f"its files can be seen on one node at a time; {_SWITCHOVER_HINT}"
        case pb.Application() | pb.Database() if resource.spec.runs_in:
            cgroups = ", ".join(resource.spec.runs_in)
            return f"a service of the machine runs it ({cgroups}), and no drill may reach that; {_SWITCHOVER_HINT}"
        case _:
            return ""


class PreprovisionedDriver(Driver):
    """The driver of a resource that already exists when the drill begins."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return True

    async def run(self) -> None:
        self.set_state(State.RUNNING)
        await anyio.sleep_forever()

    async def stop(self, *, force: bool) -> None:
        return


async def _discard_edit(request: api_pb2.SaveFileRequest) -> None:
    """Discard an edit, like everything else that a drill writes."""
