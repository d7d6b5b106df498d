"""D1: replicated volumes that are backed by files or logical volumes, which ``hasys data volume grow`` enlarges itself.

Run with ``make vm-test``. tests/e2e/vm/volume_harness.py describes the setup.
"""

from collections.abc import Iterator

import pytest

from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES
from tests.e2e.vm.volume_harness import create_volume, run_volume_command, two_guests
from tests.proofs import proves
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


NO_UDEV = """
activation { udev_sync = 0 udev_rules = 0 }
devices { obtain_device_list_from_udev = 0 }
"""


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdEnv]:
    with two_guests(tmp_path_factory.mktemp("places")) as env:
        yield env


def size_mib(env: DrbdEnv) -> int:
    return int(env.sh("n1", "df --output=size -m /srv/data | tail -1"))


@proves("D1")
def test_d1_file_backed_volume_grows_with_one_command_and_erase_leaves_nothing(env: DrbdEnv) -> None:
    for name in NODES:
        env.sh(name, "modprobe loop")  # On a real system, udev does this.
    create_volume(env, "--size", "20M")
    before = size_mib(env)
    grown = run_volume_command("grow", "r0", "--size", "32M")
    assert grown.exit_code == 0, grown.output
    assert size_mib(env) > before + 8
    env.run_driver("n1", "stop")
    removed = run_volume_command("remove", "r0", "--erase", "r0")
    assert removed.stdout.splitlines() == [
        english("volume_workflow.erased", node="n1"),
        english("volume_workflow.erased", node="n2"),
        english("volume_workflow.removed", volume="r0"),
    ], removed.output
    for name in NODES:
        assert env.sh(name, "ls /var/lib/hasys/volumes; losetup -a") == ""


@proves("D1")
def test_d1_lvm_backed_volume_grows_with_one_command(env: DrbdEnv) -> None:
    for name in NODES:
        env.sh(name, "cat >>/etc/lvm/lvmlocal.conf", stdin=NO_UDEV)
        env.sh(name, "vgcreate -q vg0 /dev/vdb && lvcreate -q -n data -L 20M vg0 2>&1")
    create_volume(env, "--disk", "/dev/vg0/data")
    before = size_mib(env)
    too_large = run_volume_command("grow", "r0", "--size", "1G")
    assert has_message(too_large.stderr, "volume_step.volume_group_full", disk="/dev/vg0/data"), too_large.output
    grown = run_volume_command("grow", "r0", "--size", "32M")
    assert grown.exit_code == 0, grown.output
    assert size_mib(env) > before + 8
