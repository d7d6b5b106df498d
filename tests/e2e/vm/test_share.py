"""D9: an export of the kernel's NFS server moves to the other node while a client has files open.

Run with ``make vm-test``. The servers are guests that share a disk. The driver runs in them without a cluster, so the
test moves the disk and the address itself. The client is a separate guest, because a kernel that mounts its own export
can deadlock.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.shell import run, until
from hasys.modules.builtin import LIBRARY_DIR
from tests.e2e.vm.guests import (
    BOOT_TIMEOUT,
    IMAGE_DIR,
    NET,
    NODES,
    SLOW_TIMEOUT,
    VIP,
    VmEnv,
    accelerator,
    missing_prerequisite,
    prepare_guest_process,
)
from tests.e2e.vm.vmlab import qemu
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D9"),
]

EXPORT_DIR = "/srv/data"
CLIENT = "c3"
START_SERVER = (LIBRARY_DIR / "nfs/scripts/start.sh").read_text()
"""The script with which the ``nfs`` module starts its server."""
STOP_SERVER = "rpc.nfsd 0; kill $(pidof nfsdcld rpc.mountd); while pidof nfsdcld; do sleep 0.5; done"
SETUP_SCRIPT = """mount --make-rshared /; mkdir -p /state/srv/data; mount --bind /state/srv /srv
mkdir -p /etc/nfs.conf.d; printf '[exports]\\nrootdir=/state\\n' >/etc/nfs.conf.d/guest.conf
"""
"""NFS cannot export the overlay root of a guest, so the servers use the state disk as their root directory."""
WRITER_SCRIPT = """
import fcntl, os, sys
journal = os.open("/mnt/" + sys.argv[1], os.O_CREAT | os.O_WRONLY)
if sys.argv[1] == "locked":
    fcntl.lockf(journal, fcntl.LOCK_EX)
number = 0
while True:
    os.write(journal, b"%d\\n" % number)
    os.fsync(journal)
    print(number, flush=True)
    number += 1
"""
"""A client that opens one file once, and prints each number that the server has acknowledged."""


class NfsEnv(VmEnv):
    """Two server guests that have the shared disk as /dev/vdb, and a third guest as the client."""

    PRELOADED_MODULES = ("tests.e2e.vm.share",)

    def _configure_members(self, directory: Path) -> None:
        directory.mkdir()

    def _create_network(self) -> None:
        super()._create_network()
        run("ip", "tuntap", "add", f"tap-{CLIENT}", "mode", "tap")
        run("ip", "link", "set", f"tap-{CLIENT}", "master", "br0", "up")

    def _create_guest(self, name: str, number: int) -> Any:
        guest, disk = super()._create_guest(name, number), self.directory / "shared.img"
        if not disk.exists():
            with disk.open("wb") as file:
                file.truncate(64 << 20)
            run("mkfs.ext4", "-q", "-F", str(disk))
        drive = f"file={disk},format=raw,if=none,id=shared,file.locking=off"
        guest.command += ["-drive", drive, "-device", "virtio-blk-pci,drive=shared"]
        return guest

    def boot_all(self) -> None:
        self.guests[CLIENT] = qemu.Guest(
            IMAGE_DIR, CLIENT, self.directory / "run", accelerator=accelerator(), taps={f"tap-{CLIENT}": f"{NET}.3/24"},
            preexec=prepare_guest_process,
        )  # fmt: skip
        for guest in self.guests.values():
            guest.start()
        for guest in self.guests.values():
            guest.wait_boot(1, BOOT_TIMEOUT)
        for name in NODES:
            self.start_step_server(name)
            self.sh(name, SETUP_SCRIPT)
        self.sh(CLIENT, "cat >/run/writer", stdin=WRITER_SCRIPT)

    def run_driver(self, name: str, verb: str) -> None:
        assert self.run_step(name, "share", verb, EXPORT_DIR, f"{NET}.0/24") == ("", 0)

    def start_group(self, name: str, *, module_server: bool) -> None:
        """Start the group in a guest.

        With ``module_server``, the NFS server of the module starts with it. Otherwise a server already runs on each
        node.
        """
        self.sh(name, f"mount /dev/vdb {EXPORT_DIR}")
        if module_server:
            self.sh(name, f"sh -s files {EXPORT_DIR}", stdin=START_SERVER)
        self.run_driver(name, "start")
        self.sh(name, f"ip address add {VIP}/24 dev eth0; arping -q -U -c 2 -I eth0 {VIP}")

    def stop_group(self, name: str, *, module_server: bool) -> None:
        """Stop the group in a guest, in reverse order."""
        self.sh(name, f"ip address del {VIP}/24 dev eth0")
        self.run_driver(name, "stop")
        if module_server:
            self.sh(name, STOP_SERVER)
        self.sh(name, f"umount {EXPORT_DIR}")

    def start_writer(self, file: str) -> None:
        self.sh(CLIENT, f"setsid python3 /run/writer {file} >/run/{file} 2>&1 </dev/null & echo $! >/run/pid")
        self.wait_for_progress(file)

    def wait_for_progress(self, file: str) -> None:
        """Wait until the client has made further writes without an error."""
        before = self.last_acknowledged(file)
        until(
            lambda: self.last_acknowledged(file) > before + 5, SLOW_TIMEOUT, f"writes to {file} to continue", every=2.0
        )

    def last_acknowledged(self, file: str) -> int:
        """Return the last number that the server has acknowledged, or -1. All earlier numbers were acknowledged too."""
        output = self.sh(CLIENT, f"tail -n 3 /run/{file}")
        assert "Error" not in output, output
        return int(output.split()[-1]) if output else -1

    def count_locks(self, name: str) -> int:
        """Return the number of locks that clients hold on the server in a guest."""
        return self.sh(name, "cat /proc/fs/nfsd/clients/*/states").count("type: lock")

    def assert_file_complete(self, name: str, file: str) -> None:
        """Assert that every acknowledged number is on the disk exactly once and in order."""
        before = self.last_acknowledged(file)
        lines = self.sh(name, f"cat {EXPORT_DIR}/{file}").split()
        assert lines == [str(number) for number in range(len(lines))]
        assert len(lines) > before


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NfsEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = NfsEnv(tmp_path_factory.mktemp("share"))
    try:
        env.boot_all()
        yield env
    finally:
        env.close()


def test_d9_share_stops_despite_open_files_and_clients_continue_on_other_node(env: NfsEnv) -> None:
    """Each node runs a permanent NFS server, which does not know the locks of the other one."""
    for name in NODES:
        env.sh(name, "modprobe nfsd; mount -t nfsd nfsd /proc/fs/nfsd; mkdir -p /run/rpc_pipefs")
        env.sh(name, "mount -t rpc_pipefs sunrpc /run/rpc_pipefs; nfsdcld; rpc.mountd -N 3; rpc.nfsd -N 3 8")
    env.start_group("n1", module_server=False)
    env.sh(CLIENT, f"mount -t nfs4 {VIP}:{EXPORT_DIR} /mnt")
    env.start_writer("open")
    env.stop_group("n1", module_server=False)
    assert env.sh("n1", "cat /proc/fs/nfsd/threads") == "8"
    env.start_group("n2", module_server=False)
    env.wait_for_progress("open")
    env.assert_file_complete("n2", "open")
    env.sh(CLIENT, "pid=$(cat /run/pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.5; done; umount /mnt")
    env.stop_group("n2", module_server=False)
    for name in NODES:
        env.sh(name, STOP_SERVER)


def test_d9_open_files_and_locks_survive_move_and_power_loss_with_module_server(
    env: NfsEnv,
) -> None:
    env.start_group("n1", module_server=True)
    env.sh(CLIENT, f"mount -t nfs4 {VIP}:{EXPORT_DIR} /mnt")
    env.start_writer("plain")
    env.start_writer("locked")

    env.stop_group("n1", module_server=True)
    env.start_group("n2", module_server=True)
    env.wait_for_progress("locked")
    assert env.count_locks("n2") == 1, "no other client gets the lock"

    env.guests["n2"].power_cut()
    env.start_group("n1", module_server=True)
    for file in ("locked", "plain"):
        env.wait_for_progress(file)
        env.assert_file_complete("n1", file)
    assert env.count_locks("n1") == 1
