"""The driver of an OcfResource that is not promotable."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace

from hasys.api.schema.kinds.ocf_resource import find_mount, instance_name
from hasys.linux.disks.device import disk_at
from hasys.model.errors import HasysError
from hasys.ocf.parameters import can_reload
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.application.service_restart_supervisor import SupervisedDriver, command_fingerprint
from hasys.resources.driver import Driver, DriverContext, FenceTarget, MountTarget, State, StopTarget
from hasys.resources.ocf.service import OcfService
from hasys.v1 import objects_pb2 as pb


class OcfDriver(SupervisedDriver):
    """Keeps a service running through its OCF resource agent, and restarts it in place after a soft error."""

    def __init__(self, context: DriverContext, resource: pb.OcfResource, paths: ServicePaths) -> None:
        spec = resource.spec
        identity = pb.OcfResourceSpec(agent=spec.agent, instance=instance_name(resource), secret_file=spec.secret_file)
        self._ocf = OcfService(context, resource, replace(paths, fingerprint=command_fingerprint(identity)))
        super().__init__(context, self._ocf, spec.restart)
        self._policy.start_time = 0.0  # The start action returns only when the service is up.
        self._spec = spec

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        targets = (*super().fence_targets(), StopTarget(str(self._ocf.marker.path)))
        if (mount := find_mount(self._spec)) is None:
            return targets
        disk, root = disk_at(mount.device), os.stat("/").st_dev
        if disk.number == f"{os.major(root)}:{os.minor(root)}":  # A fence unmounts every mount of the device.
            return targets
        return (*targets, MountTarget(mount.device, mount.point, disk.number, disk.seq))

    def set_state(self, state: State, message: str = "", **changes: object) -> None:
        if isinstance(output := changes.get("output"), str):
            changes["output"] = self._ocf.runner.redact(output)
        super().set_state(state, message, **changes)

    async def adopt(self) -> bool:
        if await super().adopt():
            return True
        if self.context.is_adopting():
            with suppress(HasysError):
                return (await self._ocf.runner.probe()).is_active
        return False

    async def run(self) -> None:
        if self.context.is_adopting() and not await super().adopt():
            await self._ocf.take_in_place()
        await super().run()

    def can_take_over(self, previous: Driver) -> bool:
        if not isinstance(previous, OcfDriver) or not super().can_take_over(previous):
            return False
        if previous.context.instance.name != self.context.instance.name:  # The cgroup and the marker have its name.
            return False
        old, new, metadata = previous._spec.parameters, self._spec.parameters, previous._ocf.runner.metadata
        return old == new or (metadata is not None and can_reload(metadata, old, new))

    async def detach(self) -> None:
        self._ocf.marker.remove()
