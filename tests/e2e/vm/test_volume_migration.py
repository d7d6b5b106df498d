"""D1: a module that creates a volume on an empty disk copies the existing data of its server onto the volume.

Run with ``make vm-test``. tests/e2e/vm/volume_harness.py describes the setup.
"""

import asyncio
import json
from collections.abc import Iterator

import pytest

from hasys.api.client import Client
from hasys.api.schema.node_steps import volume_steps
from hasys.cli import cluster_connection
from hasys.lab.shell import until
from hasys.model.errors import Refused
from hasys.workflows.node_calls import call_step
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.volumes import module_volume_setup
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT
from tests.e2e.vm.short_copy import CHUNK_BYTES
from tests.e2e.vm.volume_harness import two_guests
from tests.proofs import proves
from tests.support.messages import has_message, pattern

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

DATA_DIR = "/srv/data"
ANSWERS = {"data": "volume", "device": "/dev/vdb", "resource": "r0", "folder": DATA_DIR, "volume-network": "shared"}
CREATE_DATA = (
    f"mkdir -p {DATA_DIR}/db; chown 105:109 {DATA_DIR}; chmod 700 {DATA_DIR};"
    f" cd {DATA_DIR}; echo old >db/rows; ln -s db link; head -c{4 * CHUNK_BYTES} /dev/urandom >big"
)
DESCRIBE_DATA = f"cat {DATA_DIR}/link/rows; stat -c '%u:%g %a' {DATA_DIR}; ls -A {DATA_DIR}; cksum {DATA_DIR}/big"


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdEnv]:
    with two_guests(tmp_path_factory.mktemp("moving")) as env:
        yield env


async def copy_data(
    cluster: Client, volume: module_volume_setup.PendingVolume, on_progress: ProgressCallback = ignore_progress
) -> None:
    is_staged = await module_volume_setup.stage_data(cluster, volume, on_progress)
    await module_volume_setup.commit_data(cluster, volume, on_progress, is_staged=is_staged)


def copy_with_interruption(env: DrbdEnv, volume: module_volume_setup.PendingVolume) -> None:
    """Copy the data in short parts. The third is killed, and the user then repeats the command."""
    cluster, run_step = cluster_connection.connect(), env.run_step
    endings, parts, lines = iter(("finish", "finish", "die", "finish")), [], list[str]()

    def run_short_step(name: str, *command: str) -> tuple[str, int]:
        if not volume_steps.stage_part.parse(command) or not (ending := next(endings, "")):
            return run_step(name, *command)
        output, status = run_step(name, "short_copy", ending, *command)
        if not status:
            parts.append(json.loads(output))
        return output, status

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(env, "run_step", run_short_step)
        with pytest.raises(Refused):
            asyncio.run(copy_data(cluster, volume))
        assert "/dev/drbd0 " in env.sh("n1", "cat /proc/mounts")
        volume = asyncio.run(module_volume_setup.plan_volume(cluster, "db", ANSWERS, NODES))
        asyncio.run(module_volume_setup.create_volume(cluster, volume))
        asyncio.run(copy_data(cluster, volume, lines.append))
    assert [part["resumed"] for part in parts] == [0, CHUNK_BYTES, 2 * CHUNK_BYTES]
    assert has_message(lines[-1], "progress.time_left")


@proves("D1")
def test_d1_service_files_are_copied_to_new_volume_and_survive_power_loss(env: DrbdEnv) -> None:
    cluster = cluster_connection.connect()
    env.sh("n1", CREATE_DATA)
    before = env.sh("n1", DESCRIBE_DATA)
    new_volume = asyncio.run(module_volume_setup.plan_volume(cluster, "db", ANSWERS, NODES))
    assert env.sh("n1", "ls /etc/drbd.d/r0.res 2>/dev/null || true") == ""
    asyncio.run(module_volume_setup.create_volume(cluster, new_volume))
    for name in NODES:
        env.speed_up_resync(name)
    copy_with_interruption(env, new_volume)
    env.wait_disks("n1", "UpToDate/UpToDate")
    assert env.run_driver("n1", "start")["state"] == "Running"
    assert env.sh("n1", DESCRIBE_DATA) == before
    with pytest.raises(Refused, match=pattern("volume_step.device_mounted", path="/srv/data")):
        asyncio.run(copy_data(cluster, new_volume))
    env.sh("n1", f"echo new >>{DATA_DIR}/db/rows && sync {DATA_DIR}/db/rows")
    env.guests["n1"].power_cut()
    until(
        lambda: env.run_driver("n2", "start")["state"] == "Running", SLOW_TIMEOUT, "the power cut to be seen", every=1.0
    )
    assert env.sh("n2", f"cksum {DATA_DIR}/big") == before.splitlines()[-1]
    assert env.sh("n2", f"cat {DATA_DIR}/db/rows").split() == ["old", "new"]


@proves("D1")
def test_d1_files_on_volume_are_never_replaced_by_older_ones(env: DrbdEnv) -> None:
    """This happens when a user removes a group and installs its module again."""
    env.run_driver("n2", "stop")
    env.sh("n2", f"mkdir -p {DATA_DIR}; echo older >{DATA_DIR}/rows")
    plan = env.sh("n2", "sed -n 's/^# plan: //p' /etc/drbd.d/r0.res")
    progress = asyncio.run(call_step(cluster_connection.connect(), "n2", volume_steps.stage_part(plan, DATA_DIR)))
    assert not progress["is_unused"]
    assert env.run_driver("n2", "start")["state"] == "Running"
    assert env.sh("n2", f"cat {DATA_DIR}/db/rows").split() == ["old", "new"]
