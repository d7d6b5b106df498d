"""D1: the systemd service that brings a volume up at boot, on one node whose peer is off.

Run with ``make vm-test``. tests/e2e/vm/systemd_guests.py describes the setup.
"""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from hasys.model.drbd_volume_config import ReplicaPlan, VolumePlan
from tests.e2e.vm.drbd_guests import PORT
from tests.e2e.vm.guests import NET, missing_prerequisite
from tests.e2e.vm.systemd_guests import SystemdEnv
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = SystemdEnv(tmp_path_factory.mktemp("boot"))
    try:
        power_on(env)
        yield env
    finally:
        env.close()


def power_on(env: SystemdEnv) -> None:
    env.guests["n1"].start()
    env.boot_counts["n1"] = 0
    env.wait_boot("n1")
    env.start_step_server("n1")


def run_volume_step(env: SystemdEnv, verb: str, /, **arguments: Any) -> Any:
    output, status = env.run_step("n1", "hasys", "node", "volume", verb, json.dumps(arguments))
    assert status == 0, output
    return json.loads(output)


@proves("D1")
@pytest.mark.parametrize("size", [0, 32 << 20], ids=["disk", "file"])
def test_d1_volume_is_secondary_after_boot_and_removal_keeps_data(env: SystemdEnv, size: int) -> None:
    checked = run_volume_step(env, "check", name="r0", disk="" if size else "/dev/vdb", size=size, fs="ext4")
    backing_device, image = ("/dev/loop1000", "/var/lib/hasys/volumes/r0.img") if size else (checked["disk"], "")
    replicas = (
        ReplicaPlan("n1", "n1", f"{NET}.1", backing_device, image),
        ReplicaPlan("n2", "n2", f"{NET}.2", backing_device, image),
    )
    run_volume_step(env, "make", text=VolumePlan("r0", 0, PORT, "ext4", 10, 8, size, replicas).to_json(), node="n1")
    env.sh("n1", "drbdadm primary --force r0 && mkfs.ext4 -q /dev/drbd0 && mount /dev/drbd0 /mnt")
    env.sh("n1", "echo said >/mnt/file && umount /mnt && drbdadm secondary r0 && sync")
    env.guests["n1"].power_cut()
    power_on(env)
    assert env.sh("n1", "systemctl is-active drbd-volume-r0") == "active"
    assert "cs:WFConnection ro:Secondary/Unknown ds:UpToDate/DUnknown" in env.sh("n1", "cat /proc/drbd")
    assert run_volume_step(env, "unmake", name="r0", node="n1", erase=False) == {"left": image or backing_device}
    assert env.sh("n1", "ls /etc/drbd.d/r0.res /etc/systemd/system/drbd-volume-r0.service 2>/dev/null || true") == ""
    assert env.sh("n1", f"mount {image or backing_device} /mnt && cat /mnt/file && umount /mnt") == "said"
