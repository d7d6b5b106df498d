"""D1: a replicated volume after a power loss and after a split brain, and its removal.

Run with ``make vm-test``. tests/e2e/vm/volume_harness.py describes the setup.
"""

from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT
from tests.e2e.vm.volume_harness import append_line, boot_with_volume, run_volume_command, set_up_volume, two_guests
from tests.proofs import proves
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdEnv]:
    with two_guests(tmp_path_factory.mktemp("volume")) as env:
        set_up_volume(env)
        append_line(env, "n1", "first")
        yield env


def is_standalone(env: DrbdEnv, name: str) -> bool:
    return "connection:StandAlone" in env.drbd_states(name)


@proves("D1", "B2")
def test_d1_other_replica_has_all_writes_after_power_loss(env: DrbdEnv) -> None:
    append_line(env, "n1", "last")
    env.guests["n1"].power_cut()
    until(
        lambda: env.run_driver("n2", "start")["state"] == "Running", SLOW_TIMEOUT, "the power cut to be seen", every=1.0
    )
    assert env.sh("n2", "cat /srv/data/said").split() == ["first", "last"]
    boot_with_volume(env, "n1")
    env.wait_disks("n1", "UpToDate/UpToDate")


@proves("D1")
def test_d1_split_brain_resolution_saves_changes_of_victim_in_image(env: DrbdEnv) -> None:
    victim = next(name for name in NODES if "mounted" not in env.role(name))
    active, before = env.other(victim), env.sh(env.other(victim), "cat /srv/data/said").split()
    env.cut_replication(victim)
    until(lambda: "connection:Connecting" in env.drbd_states(victim), SLOW_TIMEOUT, "the cut to be seen", every=1.0)
    assert env.run_driver(victim, "start")["state"] == "Running"
    append_line(env, victim, "lost")
    env.run_driver(victim, "stop")
    append_line(env, active, "kept")
    env.restore_replication(victim)
    until(lambda: any(is_standalone(env, name) for name in NODES), SLOW_TIMEOUT, "the split brain", every=1.0)

    split = run_volume_command("connect", "r0", "--tries", "1", "--every", "5s")
    assert has_message(split.stderr, "volume_workflow.split_brain", volume="r0", names="n1|n2"), split.output
    refused = run_volume_command("resolve", "r0", "--victim", active)
    assert has_message(refused.stderr, "volume_workflow.victim_is_active", group="db", victim=active), refused.output
    resolved = run_volume_command("resolve", "r0", "--victim", victim, "--save-to", "/run/aside")
    assert resolved.exit_code == 0, resolved.output
    env.sh(victim, "modprobe loop; mkdir -p /mnt/aside; mount -o loop /run/aside/r0-*.img /mnt/aside")
    assert env.sh(victim, "cat /mnt/aside/said").split() == [*before, "lost"]
    env.wait_disks(victim, "UpToDate/UpToDate")
    env.run_driver(active, "stop")
    env.run_driver(victim, "start")
    assert env.sh(victim, "cat /srv/data/said").split() == [*before, "kept"]


@proves("D1")
def test_d1_removal_without_erase_keeps_data_and_blocks_reuse_of_disk(env: DrbdEnv) -> None:
    active = next(name for name in NODES if "mounted" in env.role(name))
    last = env.sh(active, "tail -1 /srv/data/said")
    env.run_driver(active, "stop")
    removed = run_volume_command("remove", "r0")
    assert removed.stdout.splitlines()[0] == english("volume_workflow.data_kept", node="n1", path="/dev/vdb"), (
        removed.output
    )
    env.sh("n1", "mkdir -p /mnt/left; mount -o ro /dev/vdb /mnt/left")
    assert env.sh("n1", "tail -1 /mnt/left/said; umount /mnt/left") == last
    recreated = run_volume_command("create", "r0", "-g", "db", "--mount", "/srv/data", "--disk", "/dev/vdb")
    assert "n1: " + english("volume_step.disk_not_empty", path="/dev/vdb", contents="ext4") in recreated.stderr, (
        recreated.output
    )
