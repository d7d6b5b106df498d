"""Back up and restore a real guest with PostgreSQL, whose file systems its agent freezes."""

import json
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest

from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS, missing_packages
from hasys.lab.shell import run, until
from tests.e2e.modules.database_guest import IMAGES, NAME, PACKAGES, DatabaseGuest
from tests.support.backups.repositories import PASSPHRASE, create_repository, plain_restic
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import has_message

pytestmark = pytest.mark.timeout(1200)

_HOOK = """
printf '#!/bin/sh\\necho $1 $(cut -d " " -f 1 /proc/uptime) >>/run/freezes\\n' >/sbin/hook
echo '[ $1 = thaw ] || sleep $(cat /run/delay)' >>/sbin/hook
chmod +x /sbin/hook; echo 0 >/run/delay; touch /run/freezes
kill $(cat /run/qemu-ga.pid); while pidof qemu-ga >/dev/null; do sleep 0.1; done
qemu-ga -d -p /dev/vport?p1 -t /run -f /run/qemu-ga.pid -l /run/qemu-ga.log -F/sbin/hook
"""
"""Makes the guest's agent record each freeze and thaw, and delay a freeze by the seconds in ``/run/delay``."""


class BackedUpGuest(DatabaseGuest):
    def protect(self) -> None:
        options = [
            f"--set={item}" for item in (f"domain={NAME}", f"folder={IMAGES}", "agent=yes", "write-mode=WriteBack")
        ]
        self.hasys(self.first, "protect", "--module", "kvm", "--group", NAME, *options, "--yes")
        self.wait_redundant()
        self.wait_served()
        self.shell(_HOOK)
        self.repository = create_repository(self.lab.record.data / "repository")
        (passphrase := self.lab.record.data / "passphrase").write_text(PASSPHRASE)
        options = [f"--repository={self.repository}", f"--passphrase-file={passphrase}", "--every=0s", "--yes"]
        self.hasys(self.first, "data", "backup", NAME, *options)

    def back_up(self, machine: Machine) -> str:
        print(output := self.hasys(machine, "data", "backup", NAME))
        return output

    def begin_backup(self, machine: Machine) -> subprocess.Popen[bytes]:
        """Return when the guest's agent has begun a freeze that takes a few seconds."""
        self.shell("echo 4 >/run/delay; : >/run/freezes")
        backup = machine.spawn(*self.cluster.command("data", "backup", NAME))
        until(lambda: "freeze" in self.shell("cat /run/freezes"), PROGRESS, "the freeze", every=0.2)
        return backup

    def wait_thawed(self) -> None:
        until(lambda: "thaw" in self.shell("cat /run/freezes"), PROGRESS, "the thaw", every=0.2)
        self.shell("echo 0 >/run/delay")
        self.wait_served()

    def pause(self) -> float:
        """Return the seconds from the start of the last freeze to its thaw."""
        *_, began, ended = (float(line.split()[1]) for line in self.shell("cat /run/freezes").splitlines())
        return ended - began

    def backups(self, machine: Machine) -> list[dict[str, Any]]:
        return list(json.loads(self.hasys(machine, "data", "backups", NAME, "-o", "json"))["backups"])

    def is_latest_clean(self) -> bool:
        """Return whether the file system in the latest backup needs no recovery. If it needs none, check it too."""
        directory = self.lab.record.data / "restored"
        image, raw = f"{IMAGES}/{NAME}.qcow2", str(directory / "raw")
        plain_restic(self.repository, "restore", "latest", "--target", str(directory), "--include", image)
        run("qemu-img", "convert", "-O", "raw", f"{directory}{image}", raw)
        if "needs_recovery" in run("dumpe2fs", "-h", raw):
            return False
        run("e2fsck", "-fn", raw)
        return True


@pytest.fixture
def guest() -> Iterator[BackedUpGuest]:
    if missing := missing_packages((*PACKAGES, "restic")):
        pytest.skip(f"needs: apt install {' '.join(missing)}")
    with lab_or_skip() as lab, skip_without_systemd():
        yield BackedUpGuest(lab)


def test_backup_is_clean_with_the_agent_and_restores_an_overwritten_disk(guest: BackedUpGuest) -> None:
    first = guest.first
    guest.protect()
    guest.shell("echo unsynced >/note")
    connection, committed = guest.connection(), set(guest.acknowledged())
    guest.back_up(first)
    print(f"the guest was frozen for {guest.pause():.2f} s")
    backup = guest.backups(first)[-1]
    assert (backup["node"], backup["quiesced"]) == ("n2", True)
    assert guest.is_latest_clean()
    guest.wait_served()
    assert guest.connection() == connection

    guest.shell("kill -STOP $(cat /run/qemu-ga.pid)")
    assert has_message(guest.back_up(first), "group_backup.not_quiesced")
    guest.shell("kill -CONT $(cat /run/qemu-ga.pid)")
    assert not guest.is_latest_clean()
    assert not guest.events("MassChangeDetected")

    assert "32+0 records out" in guest.shell("dd if=/dev/zero of=/dev/vda bs=1M count=32 oflag=direct 2>&1")
    began = time.monotonic()
    print(guest.hasys(first, "data", "restore", NAME, "--backup", backup["id"], "--yes"))
    print(f"the restore took {time.monotonic() - began:.0f} s")
    guest.wait_served()
    assert committed <= guest.stored()
    assert guest.shell("cat /note") == "unsynced"


def test_guest_is_never_left_frozen(guest: BackedUpGuest) -> None:
    first, second = guest.first, guest.second
    guest.protect()
    boot_id = guest.boot_id()

    backup = guest.begin_backup(first)
    stopped = second.freeze("hasys.directories.clone")
    guest.wait_thawed()
    second.thaw(stopped)
    assert backup.wait(PROGRESS) == 0
    listing = guest.hasys(first, "data", "backups", NAME)
    assert has_message(listing, "backup_lists.not_quiesced")
    assert has_message(listing, "quiesce.expired")

    backup = guest.begin_backup(first)
    first.kill("agent")
    guest.wait_thawed()
    backup.wait(PROGRESS)
    guest.wait_redundant()
    assert [item["quiesced"] for item in guest.backups(first)[-2:]] == [False, False]

    backup = guest.begin_backup(first)
    guest.hasys(first, "switchover", NAME)
    guest.wait_thawed()
    backup.wait(PROGRESS)
    assert guest.wait_redundant() is second

    second.run("virsh", "qemu-agent-command", NAME, '{"execute": "guest-fsfreeze-freeze"}')  # As if a thaw had failed.
    guest.hasys(first, "switchover", NAME)
    guest.wait_served()
    assert guest.wait_redundant() is first

    guest.begin_backup(first)
    guest.lab.power_off(second.name)
    guest.wait_thawed()
    assert guest.boot_id() == boot_id
    assert not guest.lost()
    guest.back_up(first)
    assert guest.backups(first)[-1]["quiesced"]
    assert guest.is_latest_clean()


def test_freeze_fits_its_limit_with_a_large_disk(guest: BackedUpGuest) -> None:
    guest.protect()
    guest.first.run("virsh", "blockresize", NAME, "vda", "5G")
    for gibibytes in (0, 3):
        for offset in range(256, 256 + 1024 * gibibytes, 128):  # The emulated guest would take much longer.
            write = f'qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend "write -q -P 7 {offset}M 128M"'
            guest.first.run("virsh", "qemu-monitor-command", NAME, "--hmp", write, timeout=PROGRESS)
        for _ in range(3):
            guest.back_up(guest.first)
            backup = guest.backups(guest.first)[-1]
            print(f"with {backup['sizeBytes'] >> 20} MiB, the guest was frozen for {guest.pause():.2f} s")
            assert backup["quiesced"]
            assert backup["sizeBytes"] > gibibytes << 30
    assert not guest.events("MassChangeDetected")
