"""The driver of an OcfResource that is not promotable."""

from __future__ import annotations

from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, State
from hasys.v1 import objects_pb2 as pb


class OcfDriver(Driver):
    """The driver of an OcfResource."""

    def __init__(self, context: DriverContext, resource: pb.OcfResource, paths: ServicePaths) -> None:
        super().__init__(context)
        self._spec, self._paths = resource.spec, paths

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return (CgroupTarget(str(self._paths.cgroup.path)),)

    async def adopt(self) -> bool:
        return False

    async def run(self) -> None:
        self.set_state(State.FAILED)

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, OcfDriver) and all(
            getattr(previous._spec, name) == getattr(self._spec, name)
            for name in ("parameters", "secret_file", "instance")
        )

    async def stop(self, *, force: bool) -> None:
        return
