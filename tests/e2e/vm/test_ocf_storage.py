"""Debian's agents for LVM, a file system and the kernel's iSCSI target, and the fence that has to undo their work.

Run with ``make vm-test``. The drivers run in one guest without a cluster (tests/e2e/vm/ocf_storage.py), and the iSCSI
client is ``qemu-io`` on the host.
"""

import ctypes
import os
import shutil
import signal
import sys
from collections.abc import Iterator
from compileall import compile_dir
from pathlib import Path

import pytest

from hasys.lab.shell import LabError, run, until
from tests import ROOT
from tests.e2e.vm.guests import BOOT_TIMEOUT, IMAGE_DIR, MEMORY_MIB, missing_prerequisite
from tests.e2e.vm.ocf_storage import IQN, TIMEOUT_SECONDS
from tests.e2e.vm.vmlab import image, qemu
from tests.support.ports import free_port

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

DIRECTORY = Path(f"{IMAGE_DIR}-ocf")
RECIPE = image.Recipe(
    packages=(*image.PACKAGES, "resource-agents", "targetcli-fb"),
    modules=(*image.MODULES, "drivers/target", "drivers/scsi", "drivers/uio", "fs/configfs", "block"),
)
PREPARE_VOLUMES = """set -e
modprobe dm_mod
echo 'global { system_id_source = "uname" } activation { udev_sync = 0 udev_rules = 0 monitoring = 0 }' \
    >/etc/lvm/lvmlocal.conf
vgcreate -q data /dev/vdb; lvcreate -qy -n files -L 32M data
mkfs.ext4 -q /dev/data/files; vgchange -q -an data
"""
PREPARE_TARGET = """set -e
ip link set eth0 up; ip addr add 10.0.2.15/24 dev eth0
modprobe -a iscsi_target_mod target_core_iblock
mountpoint -q /sys/kernel/config || mount -t configfs configfs /sys/kernel/config
mkdir -p /run/dbus; setsid dbus-daemon --system --fork >/dev/null 2>&1
"""
"""targetcli needs the system bus."""
LIST_LEFTOVERS = """lio=/sys/kernel/config/target
(ls -d /sys/block/dm-* $lio/iscsi/iqn* $lio/core/iblock*/*/udev_path; grep /srv/files /proc/mounts) 2>/dev/null; true
"""
_PR_SET_PDEATHSIG = 1


def _prepare_process() -> None:
    os.setsid()
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


@pytest.fixture
def port() -> int:
    """Return the port on the host's loopback address that leads to the guest's iSCSI port."""
    return free_port()


@pytest.fixture
def guest(tmp_path: Path, port: int) -> Iterator[qemu.Guest]:
    if unmet := missing_prerequisite() or ("" if shutil.which("qemu-io") else "needs qemu-utils and qemu-block-extra"):
        pytest.skip(unmet)
    image.ensure(DIRECTORY, RECIPE)
    compile_dir(ROOT / "hasys", quiet=2)
    disks = [tmp_path / "state.img", tmp_path / "shared.img"]
    for disk in disks:
        with disk.open("wb") as file:
            file.truncate(96 << 20)
    run("mkfs.ext4", "-q", str(disks[0]))
    base = str(Path(sys.base_prefix).resolve())
    machine = qemu.Guest(
        DIRECTORY, "n1", tmp_path / "run", accelerator=qemu.probe(DIRECTORY), disks=list(map(str, disks)),
        shares=[(str(ROOT), str(ROOT)), *([] if base.startswith("/usr") else [(base, base)])], memory=MEMORY_MIB,
        preexec=_prepare_process,
    )  # fmt: skip
    network = f"user,id=n0,restrict=on,hostfwd=tcp:127.0.0.1:{port}-:3260"
    machine.command += ["-netdev", network, "-device", "virtio-net-pci,netdev=n0,romfile="]
    machine.start()
    try:
        machine.wait_boot(1, BOOT_TIMEOUT)
        yield machine
    finally:
        machine.stop()


def wait_for_step(guest: qemu.Guest, name: str) -> None:
    command = f"timeout 30 sh -c 'until [ -e /run/{name} -o -e /run/exited ]; do sleep 1; done'"
    until(lambda: guest.sh(command, timeout=120, check=False)[0] == 0, 4 * TIMEOUT_SECONDS, f"the step {name}")
    assert guest.sh(f"test -e /run/{name}", check=False)[0] == 0, guest.sh("cat /state/log")


def start_resources(guest: qemu.Guest, preparation: str, *names: str) -> None:
    guest.sh(preparation, timeout=TIMEOUT_SECONDS)
    program = f"{sys.executable} -m tests.e2e.vm.ocf_storage {' '.join(names)}; touch /run/exited"
    guest.sh(f"cd {ROOT}; setsid sh -c '{program}' >/state/log 2>&1 </dev/null &")
    wait_for_step(guest, "started")
    assert guest.sh(LIST_LEFTOVERS)


def fence(guest: qemu.Guest) -> None:
    guest.sh("touch /run/fence")
    wait_for_step(guest, "fenced")
    print(guest.sh("cat /state/log"))
    assert guest.sh(LIST_LEFTOVERS) == ""


def test_fence_unmounts_the_file_system_and_deactivates_its_volume(guest: qemu.Guest, tmp_path: Path) -> None:
    start_resources(guest, PREPARE_VOLUMES, "volumes", "files")
    guest.sh("echo written before the fence >/srv/files/file")
    fence(guest)
    assert (tmp_path / "shared.img").read_bytes().count(b"written before the fence")


def test_fence_removes_the_iscsi_target_from_the_kernel(guest: qemu.Guest, port: int, tmp_path: Path) -> None:
    def access_unit(command: str) -> str:
        return run("qemu-io", "-f", "raw", "-c", command, f"iscsi://127.0.0.1:{port}/{IQN}/0", timeout=60)

    start_resources(guest, PREPARE_TARGET, "target", "lun")
    assert "wrote 65536/65536" in access_unit("write -P 0xa7 0 64k")
    fence(guest)
    with pytest.raises(LabError):
        access_unit("read 0 64k")
    assert (tmp_path / "shared.img").read_bytes().count(b"\xa7" * 65536) == 1
