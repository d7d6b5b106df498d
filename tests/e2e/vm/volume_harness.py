"""A harness for ``hasys data volume`` on DRBD in a real kernel.

The commands run on the host, and their steps run in two guests as agents would run them. The ReplicatedVolume driver
(tests/e2e/vm/volume.py) substitutes for a group.
"""

import asyncio
import itertools
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hasys.api.schema.kinds import wrap
from hasys.cli import cluster_connection
from hasys.cli.main import app
from hasys.config import Member
from hasys.model.drbd_volume_config import (
    ReplicaPlan,
    VolumePlan,
    from_resource_file,
    render_resource_file,
    render_unit,
)
from hasys.v1 import objects_pb2 as pb
from tests.e2e.vm.drbd_guests import PORT, DrbdEnv
from tests.e2e.vm.guests import NET, NODES, missing_prerequisite
from tests.support.cli.simulated_cluster import Process, SimulatedCluster
from tests.support.messages import has_message


class GuestBackedClient(Process):
    """A client of an idle simulated cluster whose nodes are the guests.

    An operation is not stored, and has finished when the request for it returns, however slow the guest is.
    """

    def __init__(self, cluster: SimulatedCluster, env: DrbdEnv) -> None:
        super().__init__(cluster)
        self._env, self._numbers = env, itertools.count(1)

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        began = time.monotonic()
        output, status = await asyncio.to_thread(self._env.run_step, spec.node, *spec.command)
        elapsed = f"{time.monotonic() - began:5.1f} s"
        print(f"{elapsed}: {spec.node} {spec.command[3]}: {status} {output}"[:200], file=sys.__stderr__)
        operation = pb.Operation(spec=spec)
        operation.metadata.name = f"run-{next(self._numbers)}"
        operation.status.run.exited, operation.status.run.exit_code = True, status
        operation.status.run.output = output
        operation.status.state = "Failed" if status else "Succeeded"
        return operation


async def connect_to_guests(env: DrbdEnv) -> GuestBackedClient:
    servers = (Member(name, "Voter", (f"{NET}.{number}",)) for number, name in enumerate(NODES, 1))
    return GuestBackedClient(SimulatedCluster((*servers, Member("w", "Witness", ("192.0.2.4",))), is_idle=True), env)


@contextmanager
def two_guests(directory: Path, env_class: type[DrbdEnv] = DrbdEnv) -> Iterator[DrbdEnv]:
    """Yield two guests that each have an empty disk. Every hasys command in the block operates on them."""
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = env_class(directory)
    client = asyncio.run(connect_to_guests(env))
    try:
        for name in NODES:
            env.guests[name].start()
        for name in NODES:
            env.wait_boot(name)
            env.start_step_server(name)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("hasys.cli.cluster_connection.connect", lambda: client)
            yield env
    finally:
        env.close()


def run_data_command(*argv: str) -> Result:
    return CliRunner().invoke(app, ["data", *argv], prog_name="hasys")


def run_volume_command(*argv: str) -> Result:
    return run_data_command("volume", *argv)


def create_volume(env: DrbdEnv, *backing_options: str) -> None:
    """Create the volume r0 of the group db with ``hasys data volume create``, await the resync, and start it on n1."""
    result = run_volume_command(
        "create", "r0", "-g", "db", "--mount", "/srv/data", *(backing_options or ("--disk", "/dev/vdb"))
    )
    assert result.exit_code == 0, result.output
    assert has_message(result.output, "volume_workflow.created", volume="r0", group="db", path="/srv/data")
    for name in NODES:
        env.speed_up_resync(name)
    env.wait_disks("n1", "UpToDate/UpToDate")
    assert env.run_driver("n1", "start")["state"] == "Running"


def set_up_volume(env: DrbdEnv) -> None:
    """Set up the same volume as :func:`create_volume`, from the files that the command would write.

    The initial resync is skipped by declaring both disks identical.
    """
    replicas = tuple(ReplicaPlan(name, name, f"{NET}.{number}", "/dev/vdb") for number, name in enumerate(NODES, 1))
    for name in NODES:
        plan = VolumePlan("r0", 0, PORT, "ext4", 2, env.drbd_version(name), 0, replicas)
        env.sh(name, "cat >/etc/drbd.d/r0.res", stdin=render_resource_file(plan))
        env.sh(name, "drbdadm create-md r0 2>&1 && drbdadm up r0 2>&1")
        env.speed_up_resync(name)
    env.wait_disks("n1", "Inconsistent/Inconsistent")
    env.sh("n1", "drbdadm new-current-uuid --clear-bitmap r0/0 2>&1")
    env.wait_disks("n1", "UpToDate/UpToDate")
    env.sh("n1", "drbdadm primary r0 && mkfs.ext4 -q /dev/drbd0 && drbdadm secondary r0")
    group = pb.Group(metadata=pb.Metadata(name="db"))
    for number, name in enumerate(NODES):
        group.spec.nodes.add(name=name, priority=100 - number)
    volume = pb.ReplicatedVolume(metadata=pb.Metadata(name="r0", group="db"))
    volume.spec.drbd_resource, volume.spec.device, volume.spec.mount_point = "r0", "/dev/drbd0", "/srv/data"
    asyncio.run(cluster_connection.connect().apply([wrap(group), wrap(volume)]))
    assert env.run_driver("n1", "start")["state"] == "Running"


def boot_with_volume(env: DrbdEnv, name: str) -> None:
    """Start a guest, restore the resource file that its disk would have kept, and bring the volume up."""
    resource_file = env.sh(env.other(name), "cat /etc/drbd.d/r0.res")
    env.guests[name].start()
    env.boot_counts[name] = 0
    env.wait_boot(name)
    env.start_step_server(name)
    env.sh(name, "cat >/etc/drbd.d/r0.res", stdin=resource_file)
    bring_up_volume(env, name, "r0")
    env.speed_up_resync(name)


def bring_up_volume(env: DrbdEnv, name: str, volume: str) -> None:
    """Run the commands that the service of the volume runs at boot."""
    plan = from_resource_file(env.sh(name, f"cat /etc/drbd.d/{volume}.res"))
    assert plan is not None
    for line in render_unit(plan, plan.replica_on(name)).splitlines():
        if line.startswith("ExecStart="):
            env.sh(name, line.removeprefix("ExecStart=").removeprefix("-"))


def append_line(env: DrbdEnv, name: str, line: str) -> None:
    env.sh(name, f"echo {line} >>/srv/data/said && sync /srv/data/said")
