"""Run OCF storage resources in a guest, without a cluster: ``python -m tests.e2e.vm.ocf_storage NAME...``.

The program starts the resources in order, and creates /run/started. When /run/fence appears, it abandons the drivers
as a killed agent would, runs the guard's fence to completion, and creates /run/fenced.
"""

import sys
import time
from collections.abc import Callable
from pathlib import Path

import anyio

from hasys.guard.fence import FenceJob, LinuxMachine
from hasys.guard.fence_plan_entries import CgroupEntry, MountEntry, PlanEntry, StopEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import StoredPlan
from hasys.linux.netlink import RouteNetlink
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.driver import CgroupTarget, DriverContext, MountTarget, ResourceInstance, State, StopTarget
from hasys.resources.ocf.kind_registration import create_ocf_driver
from hasys.resources.ocf.pending_stops import PendingStops
from hasys.v1 import objects_pb2 as pb

IQN = "iqn.2026-01.com.example:disk"
TIMEOUT_SECONDS = 600
RESOURCES = {
    "volumes": ("LVM-activate", {"vgname": "data", "vg_access_mode": "system_id"}),
    "files": ("Filesystem", {"device": "/dev/data/files", "directory": "/srv/files", "fstype": "ext4"}),
    "target": ("iSCSITarget", {"iqn": IQN, "implementation": "lio-t", "portals": "10.0.2.15:3260"}),
    "lun": ("iSCSILogicalUnit", {"target_iqn": IQN, "lun": "0", "path": "/dev/vdb", "implementation": "lio-t"}),
}


def log(*values: object) -> None:
    print(f"{time.monotonic():.0f}", *values, flush=True)


async def wait_until(condition: Callable[[], object]) -> None:
    with anyio.fail_after(TIMEOUT_SECONDS):
        while not condition():  # noqa: ASYNC110  # Other processes send no notification.
            await anyio.sleep(1)


def create_driver(name: str, base: Cgroup, records: RuntimeRecords, outputs: OutputFiles) -> SupervisedDriver:
    agent, parameters = RESOURCES[name]
    spec = pb.OcfResourceSpec(agent=f"ocf:heartbeat:{agent}", parameters=parameters, restart=pb.Restart(retries=0))
    for duration in (spec.timeouts.start, spec.timeouts.stop, spec.timeouts.monitor, spec.check_interval):
        duration.FromSeconds(TIMEOUT_SECONDS)
    instance = ResourceInstance("n1", "web", name, 1)
    cgroups = Cgroup(base.path / "groups/web" / name), Cgroup(base.path / "agent" / name)
    return create_ocf_driver(
        DriverContext(instance, anyio.lowlevel.checkpoint, lambda: None, log),
        pb.OcfResource(metadata=pb.Metadata(group="web", name=name), spec=spec),
        ServicePaths(instance, *cgroups, records, outputs),
    )


def plan_entries(driver: SupervisedDriver) -> list[PlanEntry]:
    name, entries = driver.context.instance.name, list[PlanEntry]()
    for target in driver.fence_targets():
        match target:
            case CgroupTarget(path):
                entries.append(CgroupEntry(path, name))
            case StopTarget(path):
                entries.append(StopEntry(path, name))
            case MountTarget(device, point, number, seq):
                entries.append(MountEntry(device, point, name, number, seq))
    return entries


async def main() -> None:
    base = Cgroup(node_cgroup_path("test"))
    records, outputs = RuntimeRecords(Path("/run/records")), OutputFiles(Path("/run/output"))
    drivers = [create_driver(name, base, records, outputs) for name in sys.argv[1:]]
    async with anyio.create_task_group() as tasks:
        for driver in drivers:
            tasks.start_soon(driver.run)
            await wait_until(lambda: driver.condition.state in (State.RUNNING, State.FAILED))  # noqa: B023
            log(driver.context.instance.name, driver.condition)
            assert driver.condition.state is State.RUNNING
        await anyio.Path("/run/started").touch()
        await wait_until(Path("/run/fence").exists)
        assert all(driver.condition.state is State.RUNNING for driver in drivers)
        tasks.cancel_scope.cancel()
    plan = Plan("web", 1, 1, tuple(entry for driver in drivers for entry in plan_entries(driver)))
    job = FenceJob(
        (StoredPlan(plan, permitted=True),), None, "test", time.monotonic(), lambda groups: None,
        LinuxMachine(RouteNetlink()),
    )  # fmt: skip
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(PendingStops("n1", base, records, outputs, log).run)
        await wait_until(lambda: job.step(time.monotonic))
        tasks.cancel_scope.cancel()
    log("fenced", job.steps)
    await anyio.Path("/run/fenced").touch()


if __name__ == "__main__":
    anyio.run(main)
