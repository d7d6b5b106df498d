"""D9: files of the kernel's NFS server go to the other node, and a client has them open. ``make vm-test``.

The servers are guests that reach the same disk, in which the driver runs without a cluster: the test itself moves disk
and address. The client is a guest too: a kernel that mounts what it offers itself can wait for itself for ever.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.shell import run, until
from hasys.modules.shelf import LIBRARY
from tests.proofs import proves
from tests.vm.guests import BOOT, BUILT, NET, NODES, SLOW, VIP, Stage, accelerator, as_a_machine, missing
from tests.vm.vmlab import qemu

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D9"),
]

FOLDER = "/srv/data"
CLIENT = "c3"
START = (LIBRARY / "nfs/scripts/start.sh").read_text()
"""Of the module's server."""
END = "rpc.nfsd 0; kill $(pidof nfsdcld rpc.mountd); while pidof nfsdcld; do sleep 0.5; done"
PREPARED = """mount --make-rshared /; mkdir -p /state/srv/data; mount --bind /state/srv /srv
mkdir -p /etc/nfs.conf.d; printf '[exports]\\nrootdir=/state\\n' >/etc/nfs.conf.d/guest.conf
"""
"""NFS cannot offer the root of a guest, an overlay: the servers take the disk of its state for the root."""
WRITER = """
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
"""Opens one file, and never again; says what the server has confirmed."""


class Offering(Stage):
    """Each guest has the shared disk as /dev/vdb; a third one is the client."""

    STEPS = ("tests.vm.share",)

    def _members(self, folder: Path) -> None:
        folder.mkdir()

    def _network(self) -> None:
        super()._network()
        run("ip", "tuntap", "add", f"tap-{CLIENT}", "mode", "tap")
        run("ip", "link", "set", f"tap-{CLIENT}", "master", "br0", "up")

    def _guest(self, name: str, number: int) -> Any:
        made, disk = super()._guest(name, number), self.folder / "shared.img"
        if not disk.exists():
            with disk.open("wb") as file:
                file.truncate(64 << 20)
            run("mkfs.ext4", "-q", "-F", str(disk))
        drive = f"file={disk},format=raw,if=none,id=shared,file.locking=off"
        made.command += ["-drive", drive, "-device", "virtio-blk-pci,drive=shared"]
        return made

    def boot_all(self) -> None:
        self.guests[CLIENT] = qemu.Guest(
            BUILT, CLIENT, self.folder / "run", accelerator=accelerator(), taps={f"tap-{CLIENT}": f"{NET}.3/24"},
            preexec=as_a_machine,
        )  # fmt: skip
        for guest in self.guests.values():
            guest.start()
        for guest in self.guests.values():
            guest.wait_boot(1, BOOT)
        for name in NODES:
            self.serve(name)
            self.sh(name, PREPARED)
        self.sh(CLIENT, "cat >/run/writer", stdin=WRITER)

    def share(self, name: str, verb: str) -> None:
        assert self.step(name, "share", verb, FOLDER, f"{NET}.0/24") == ("", 0)

    def take(self, name: str, *, moves: bool) -> None:
        """The group starts there. ``moves``: with the server of the module, else with one that runs on each node."""
        self.sh(name, f"mount /dev/vdb {FOLDER}")
        if moves:
            self.sh(name, f"sh -s files {FOLDER}", stdin=START)
        self.share(name, "start")
        self.sh(name, f"ip address add {VIP}/24 dev eth0; arping -q -U -c 2 -I eth0 {VIP}")

    def give(self, name: str, *, moves: bool) -> None:
        """The group stops there, in the same order backwards."""
        self.sh(name, f"ip address del {VIP}/24 dev eth0")
        self.share(name, "stop")
        if moves:
            self.sh(name, END)
        self.sh(name, f"umount {FOLDER}")

    def write(self, file: str) -> None:
        self.sh(CLIENT, f"setsid python3 /run/writer {file} >/run/{file} 2>&1 </dev/null & echo $! >/run/pid")
        self.goes_on(file)

    def goes_on(self, file: str) -> None:
        """The client writes on without an error."""
        before = self.confirmed(file)
        until(lambda: self.confirmed(file) > before + 5, SLOW, f"{file} to go on", every=2.0)

    def confirmed(self, file: str) -> int:
        """How many numbers the server has; all before the last are there."""
        said = self.sh(CLIENT, f"tail -n 3 /run/{file}")
        assert "Error" not in said, said
        return int(said.split()[-1]) if said else -1

    def locks(self, name: str) -> int:
        """That clients have from the server there."""
        return self.sh(name, "cat /proc/fs/nfsd/clients/*/states").count("type: lock")

    def whole(self, name: str, file: str) -> None:
        """What was confirmed is on the disk, once and in order."""
        before = self.confirmed(file)
        lines = self.sh(name, f"cat {FOLDER}/{file}").split()
        assert lines == [str(number) for number in range(len(lines))]
        assert len(lines) > before


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Offering]:
    if lack := missing():
        pytest.skip(lack)
    stage = Offering(tmp_path_factory.mktemp("share"))
    try:
        stage.boot_all()
        yield stage
    finally:
        stage.close()


def test_d9_a_share_ends_though_clients_have_files_open_and_they_go_on_elsewhere(stage: Offering) -> None:
    """On a server that runs on every node and stays. (It does not know locks of the other one.)"""
    for name in NODES:
        stage.sh(name, "modprobe nfsd; mount -t nfsd nfsd /proc/fs/nfsd; mkdir -p /run/rpc_pipefs")
        stage.sh(name, "mount -t rpc_pipefs sunrpc /run/rpc_pipefs; nfsdcld; rpc.mountd -N 3; rpc.nfsd -N 3 8")
    stage.take("n1", moves=False)
    stage.sh(CLIENT, f"mount -t nfs4 {VIP}:{FOLDER} /mnt")
    stage.write("open")
    stage.give("n1", moves=False)
    assert stage.sh("n1", "cat /proc/fs/nfsd/threads") == "8"
    stage.take("n2", moves=False)
    stage.goes_on("open")
    stage.whole("n2", "open")
    stage.sh(CLIENT, "pid=$(cat /run/pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.5; done; umount /mnt")
    stage.give("n2", moves=False)
    for name in NODES:
        stage.sh(name, END)


def test_d9_with_the_modules_server_open_files_and_their_locks_go_on_after_a_move_and_a_power_loss(
    stage: Offering,
) -> None:
    stage.take("n1", moves=True)
    stage.sh(CLIENT, f"mount -t nfs4 {VIP}:{FOLDER} /mnt")
    stage.write("plain")
    stage.write("locked")

    stage.give("n1", moves=True)
    stage.take("n2", moves=True)
    stage.goes_on("locked")
    assert stage.locks("n2") == 1, "nobody else gets it"

    stage.guests["n2"].power_cut()
    stage.take("n1", moves=True)
    for file in ("locked", "plain"):
        stage.goes_on(file)
        stage.whole("n1", file)
    assert stage.locks("n1") == 1
