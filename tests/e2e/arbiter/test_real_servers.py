"""Follow docs/advanced/arbiter.md with a real NFS, SMB and S3 server, and inject faults while a client writes.

Run with ``make arbiter``. The nodes are guests, because the kernel of a test machine may lack the clients.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab.shell import LabError, until
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS
from hasys.model.timing import PROFILES
from tests.e2e.arbiter.guest_pair import TIMEOUT, GuestPair
from tests.e2e.arbiter.storage_servers import NfsServer, SambaServer, SeaweedServer, StorageServer
from tests.e2e.vm.guests import NODES, missing_prerequisite
from tests.e2e.vm.servers import GuestLab, install_packages
from tests.support.arbiter.bucket_mock import SECRET_KEY
from tests.support.lab.environment import pause
from tests.support.lab.replicated_directory import VIP
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

LOCK_LIFETIME = LOCK_LIFETIME_TTLS * PROFILES["wan"].ttl
GUARD = "hasys-shop-n1-guard"


@contextmanager
def guest_pair(server_class: type[StorageServer]) -> Iterator[GuestPair]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    if server_class.PROGRAM and not shutil.which(server_class.PROGRAM):
        pytest.skip(f"needs {server_class.PROGRAM}")
    install_packages(["cifs-utils"])
    with GuestLab() as lab:
        pair = GuestPair(lab, server_class)
        try:
            yield pair
        except AssertionError, LabError:
            print(pair.diagnostics())
            raise


@pytest.mark.page("advanced/arbiter.md", "Use an NFS share", "Check the arbiter")
def test_nfs() -> None:
    with guest_pair(NfsServer) as pair:
        follow_share_guide(pair, "Use an NFS share", "hard", "soft")
        survive_faults(pair)
        reboot_without_share(pair)


@pytest.mark.page("advanced/arbiter.md", "Use an SMB share", "Check the arbiter")
def test_smb() -> None:
    with guest_pair(SambaServer) as pair:
        follow_share_guide(pair, "Use an SMB share", "cache=none", "cache=strict")
        survive_faults(pair)
        reboot_without_share(pair)


@pytest.mark.page("advanced/arbiter.md", "Use an S3 bucket", "Check the arbiter")
def test_s3() -> None:
    with guest_pair(SeaweedServer) as pair:
        pair.follow("Use an S3 bucket")
        survive_faults(pair)
        script = "hasys doctor support /tmp/s.tgz; tar -xOf /tmp/s.tgz; journalctl -q; ps -eww -o args e"
        assert SECRET_KEY not in pair.sh("n2", script)


def follow_share_guide(pair: GuestPair, heading: str, right_option: str, wrong_option: str) -> None:
    """Follow the guide, but first let n2 try to join with a wrong mount option."""

    def remount(old: str, new: str) -> None:
        pair.sh("n2", f"sed -i s/{old}/{new}/ /etc/fstab; systemctl daemon-reload; systemctl stop mnt-arbiter.mount")

    def join_with_wrong_option(_node: str, command: str) -> None:
        if command.startswith("hasys join"):
            remount(right_option, wrong_option)
            assert has_message(pair.sh("n2", f"! {command}"), "arbiter_share.option_missing", names=right_option)
            remount(wrong_option, right_option)

    pair.follow(heading, join_with_wrong_option)


def survive_faults(pair: GuestPair) -> None:
    pair.follow("Check the arbiter")
    assert english("doctor_arbiter.shared") in pair.sh("n2", "hasys doctor || true")
    pair.start_workload()
    watch = pair.lab.watch([VIP], NODES)
    reboot_storage(pair)
    cut_link(pair)
    reboot_storage_of_lone_active(pair)
    lose_active(pair)
    replace_guard_while_storage_hangs(pair)
    assert watch.asked(VIP)
    watch.assert_never_two()
    print(f"{len(pair.acknowledged())} writes were acknowledged, and none was lost")


def reboot_storage(pair: GuestPair) -> None:
    pids = pair.server_pids()
    pair.server.power_off()
    pair.wait_arbiter_error(*NODES)
    pair.wait_for_writes()
    pair.server.power_on()
    pair.wait_sharing()
    assert pair.server_pids() == pids


def cut_link(pair: GuestPair) -> None:
    pids = pair.server_pids()
    pair.lab.partition(["n1"], ["n2"])
    pause(3 * LOCK_LIFETIME)
    pair.wait_for_writes()
    pair.lab.heal()
    assert pair.wait_redundant() == "n1"
    assert pair.server_pids() == pids


def reboot_storage_of_lone_active(pair: GuestPair) -> None:
    """The Active survives the loss of the Standby, stops without the storage, and starts again when that is back."""
    pids = pair.server_pids()
    pair.lab.machines["n2"].power_off()
    pause(2 * LOCK_LIFETIME)
    pair.wait_for_writes()
    assert pair.server_pids() == pids
    pair.server.power_off()
    until(lambda: not pair.server_pids(), TIMEOUT, "the lone node to stop", every=2.0)
    pair.server.power_on()
    print(f"the lone node served again {pair.wait_for_writes():.0f} s after the storage was back")
    assert not pair.lost_writes("n1")
    pair.lab.power_on("n2")
    assert pair.wait_redundant() == "n1"


def lose_active(pair: GuestPair) -> None:
    pair.wait_sharing()
    pair.lab.machines["n1"].power_off()
    print(f"the takeover took {pair.wait_for_writes():.0f} s")
    assert not pair.lost_writes("n2")
    pair.lab.power_on("n1")
    assert pair.wait_redundant() == "n2"


def replace_guard_while_storage_hangs(pair: GuestPair) -> None:
    """The group may restart, because a guard in a guest needs most of a lease to start."""
    pair.server.power_off()
    pair.wait_arbiter_error(*NODES)
    guard = pair.sh("n1", f"systemctl show -P MainPID {GUARD}").strip()
    pair.sh("n1", f"kill -9 {guard}")
    is_replaced = f"systemctl is-active -q {GUARD} && systemctl show -P MainPID {GUARD} || echo {guard}"
    until(lambda: pair.sh("n1", is_replaced).strip() != guard, TIMEOUT, "another guard", every=0.5)
    pair.server.power_on()
    pair.wait_sharing()
    assert not pair.lost_writes(pair.wait_redundant())


def reboot_without_share(pair: GuestPair) -> None:
    """A shutdown unmounts the share. After the reboot, the empty mount point is refused and stays empty."""
    pair.sh("n1", "sed -i /arbiter/d /etc/fstab; sync")
    log = pair.shut_down("n1")
    assert "Unmounted" in log.partition("mnt-arbiter.mount")[2], log
    assert "Failed unmounting" not in "".join(line for line in log.splitlines() if "arbiter" in line), log
    pair.lab.power_on("n1")
    pair.sh("n1", "mkdir -p /mnt/arbiter")
    assert has_message(pair.wait_arbiter_error("n1"), "arbiter_share.not_mounted")
    assert not pair.sh("n1", "ls -A /mnt/arbiter").strip()
