"""A guest step (tests/e2e/vm/steps.py) that runs the ReplicatedVolume driver: ``volume start | stop``.

It prints one line of JSON. The volume stays mounted after ``start``, as when an agent is killed. ``stop`` acts as a
later agent.
"""

import json
from pathlib import Path

import anyio
from anyio.lowlevel import checkpoint

from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.mounts import MountManager
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb

RESOURCE, DEVICE, MOUNT_POINT = "r0", "/dev/drbd0", "/srv/data"
START_TIMEOUT_SECONDS = 240.0
"""The timeout of a start, which allows for a guest without KVM."""


def create_driver() -> SharedDiskDriver:
    spec = pb.ReplicatedVolumeSpec(drbd_resource=RESOURCE, device=DEVICE, mount_point=MOUNT_POINT)
    spec.promote_timeout.FromSeconds(10)
    instance, base, run_dir = (
        ResourceInstance("guest", "store", "data", 1),
        Cgroup(node_cgroup_path("vm-volume")),
        Path("/run/vm-volume"),
    )
    base.create()
    paths = ServicePaths(
        instance, Cgroup(base.path / "groups/store/data"), Cgroup(base.path / "agent/store.data"),
        RuntimeRecords(run_dir / "records"), OutputFiles(run_dir / "output"),
    )  # fmt: skip
    context = DriverContext(instance, checkpoint, lambda: None, lambda reason, cause: None)
    return SharedDiskDriver(context, spec, paths, MountManager(), DrbdReplica(context, spec, DrbdAdmin()))


async def start(volume: SharedDiskDriver) -> None:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(volume.run)
        with anyio.fail_after(START_TIMEOUT_SECONDS):
            # There is no event to wait for.
            while volume.condition.state not in (State.RUNNING, State.FAILED):  # noqa: ASYNC110
                await anyio.sleep(0.1)
        tasks.cancel_scope.cancel()


async def main(verb: str) -> None:
    volume = create_driver()
    match verb:
        case "start":
            await start(volume)
        case "stop":
            assert await volume.adopt()
            await volume.stop(force=False)
    condition = volume.condition
    print(json.dumps({"state": condition.state.value, "message": condition.message}))


def step(verb: str) -> None:
    """Run the step. tests/e2e/vm/steps.py calls this function by name."""
    anyio.run(main, verb)
