"""Test a guest through the ordinary work on its host: preparing its disks, trouble with libvirt, and a shutdown."""

import json
import re
from collections.abc import Iterator
from contextlib import closing

import pytest

from hasys.lab.disks import SharedDisk
from hasys.lab.played import PROGRESS, missing_packages
from hasys.lab.shell import LabError, until
from tests.e2e.modules.database_guest import IMAGES, NAME, PACKAGES, DatabaseGuest
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip, pause

pytestmark = pytest.mark.timeout(1200)

DEFINITION_FILE = f"{IMAGES}/{NAME}/{NAME}.xml"
HANG_SECONDS = 75.0
"""Longer than the timeout of the status script."""


def follow_advice(guest: DatabaseGuest) -> None:
    """Give the guest a backing file and a block device, and run the commands that the refusal prints."""
    first = guest.first
    with closing(SharedDisk(guest.lab.record.data / "disk.img")) as disk:
        first.run("dd", f"of={disk.device}", "conv=fsync", feed="on the device")
        first.run("virsh", "attach-disk", NAME, disk.device, "vdb", "--cache", "none", "--io", "native", "--persistent")
        only_first = ("--diskspec", "vdb,snapshot=no")
        first.run("virsh", "snapshot-create-as", NAME, "update", "--disk-only", "--no-metadata", *only_first)
        with pytest.raises(LabError) as refusal:
            guest.hasys(first, "protect", NAME, "--yes")
        print(refusal.value, flush=True)
        commands = re.findall(r"virsh block[^;]*", str(refusal.value))
        assert [command.split()[1] for command in commands] == ["blockcopy", "blockpull"]
        for command in commands:
            first.run("sh", "-c", command, timeout=PROGRESS)


class TestUpkeep:
    """The tests share one guest. The last one shuts its host down."""

    @pytest.fixture(scope="class")
    @classmethod
    def guest(cls) -> Iterator[DatabaseGuest]:
        if missing := missing_packages(PACKAGES):
            pytest.skip(f"needs {' '.join(missing)}: make modules")
        with lab_or_skip() as lab, skip_without_systemd():
            guest = DatabaseGuest(lab)
            follow_advice(guest)
            print(guest.hasys(guest.first, "protect", NAME, "--yes", "--proof", "none"), flush=True)
            guest.wait_served()
            assert guest.wait_redundant() is guest.first
            yield guest

    def test_advice_keeps_the_contents_of_the_disks(self, guest: DatabaseGuest) -> None:
        assert (guest.shell("head -c 13 /dev/vdb"), guest.lost()) == ("on the device", set())
        assert "backingStore type" not in guest.first.run("virsh", "dumpxml", NAME)

    def test_paused_guest_is_not_taken_for_hung(self, guest: DatabaseGuest) -> None:
        monitor = json.loads(guest.cluster.hasys("config", "get", "monitor", f"{NAME}-agent", "-g", NAME, "-o", "json"))
        guest.first.run("virsh", "suspend", NAME)
        try:
            outputs = [guest.first.run(*monitor["spec"]["script"]["command"]) for _ in range(2)]
        finally:
            guest.first.run("virsh", "resume", NAME)
        assert outputs == ["", ""]

    def test_guest_outlives_a_hung_libvirt(self, guest: DatabaseGuest) -> None:
        boot, stopped = guest.boot_id(), guest.first.freeze("libvirtd")
        try:
            pause(HANG_SECONDS)
        finally:
            guest.first.thaw(stopped)
        guest.wait_served()
        assert (guest.boot_id(), guest.events("ResourceRestarted")) == (boot, [])

    def test_guest_shuts_down_if_libvirt_returns_during_the_stop(self, guest: DatabaseGuest) -> None:
        first, count = guest.first, ("grep", "-c", "reason=shutdown", f"/var/log/libvirt/qemu/{NAME}.log")
        before = int(first.run(*count))
        first.run("sh", "-c", "systemctl stop 'libvirtd*.socket' && systemctl stop libvirtd", timeout=PROGRESS)
        stop = first.spawn(*guest.cluster.command("stop", NAME, "--yes"))
        try:
            until(lambda: first.processes("stop") and "sleep 1\n" in first.run("ps", "-eo", "args"), 60, "the stop")
        finally:
            first.run("systemctl", "start", "libvirtd", timeout=PROGRESS)
        assert stop.wait(PROGRESS) == 0
        guest.cluster.hasys("start", NAME, timeout=PROGRESS)
        guest.wait_served()
        assert int(first.run(*count)) == before + 1

    def test_deleted_definitions_are_replaced(self, guest: DatabaseGuest) -> None:
        boot, active = guest.boot_id(), guest.wait_redundant()
        saved = active.run("cat", DEFINITION_FILE)
        active.run("rm", DEFINITION_FILE)
        until(lambda: active.run("find", IMAGES, "-path", DEFINITION_FILE), PROGRESS, "the file to be saved again")
        assert active.run("cat", DEFINITION_FILE) == saved
        active.run("virsh", "undefine", NAME)
        guest.cluster.hasys("switchover", NAME, timeout=PROGRESS)
        guest.wait_served()
        assert (guest.boot_id(), guest.events("MigrationFailed")) == (boot, [])

    def test_shutdown_of_the_host_migrates_the_guest(self, guest: DatabaseGuest) -> None:
        active, before = guest.wait_redundant(), (guest.boot_id(), guest.connection())
        other = guest.second if active is guest.first else guest.first
        active.run("systemctl", "start", "libvirt-guests", timeout=PROGRESS)
        active.run("systemctl", "start", "--no-block", "shutdown.target")
        until(lambda: other.run("virsh", "list", "--name", "--state-running").strip(), 2 * PROGRESS, "the move", 1)
        guest.wait_served()
        assert ((guest.boot_id(), guest.connection()), guest.lost()) == (before, set())
