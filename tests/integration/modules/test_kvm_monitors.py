"""Test when the kvm module takes a guest for hung, and which changes of its definition it keeps."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from hasys.modules.builtin import builtin_modules

VIRSH = """#!/bin/sh
cd "${0%/*}"
case $1 in
  qemu-agent-command) cat agent >&2 ;;
  shutdown) echo "$*" >>requests; ! grep . "refusal$3" >&2 2>/dev/null ;;
  resume) echo "$*" >>requests; [ ! -e resumed ] || mv resumed domstate ;;
  list|version) [ ! -e away ] && cat "$1" ;;
  dumpxml) if [ "$2" = --inactive ]; then cat inactive; else cat running; fi ;;
  *) cat "$1" ;;
esac
"""
SILENT = "error: Guest agent is not responding: QEMU guest agent is not connected"
DISK = "<disk type='file' device='{}'>\n<source file='{}'/>\n</disk>\n"


class Guest:
    def __init__(self, base: Path) -> None:
        self.base, self.folder = base, base / "erp"
        self.folder.mkdir()
        self.definition = DISK.format("disk", self.folder / "erp.img")
        (self.folder / "erp.xml").write_text(self.definition)
        self.set(virsh=VIRSH, agent="", domstate="running (booted)", domid="1", domstats="block.0.wr.reqs=1")
        self.set(inactive=self.definition, running=self.definition, version="")
        (base / "virsh").chmod(0o755)
        self.run("common", "edits", then="mark_defined")

    def set(self, **files: str) -> None:
        for name, text in files.items():
            (self.base / name).write_text(text)

    def check_agent(self) -> str:
        return self.run("agent", "alive")

    def check_settings(self) -> str:
        return self.run("common", "edits", "host-state", "settings")

    def check_disks(self) -> str:
        return self.run("disks", first="sleep() { :; }\nHASYS_GROUP=office\n")

    def stop(self, each_second: str = "") -> int:
        """Return the seconds for which the stop waits."""
        self.set(list="erp\n", destroy="")
        sleep = f'sleep() {{ cd "$HASYS_KVM_STATE_DIR"; echo >>slept; {each_second}\n}}\n'
        problem = self.run("agent", "active", "stop", first=sleep)
        assert ("power was cut" in problem) == bool((self.base / "list").read_text().strip())
        return len((self.base / "slept").read_text())

    def run(self, *scripts: str, first: str = "", then: str = "") -> str:
        """Return why the check fails, or ""."""
        text = first + "".join(builtin_modules()["kvm"].files[f"scripts/{name}.sh"] for name in scripts) + then
        environment = {"PATH": f"{self.base}:/usr/bin:/bin", "HASYS_KVM_STATE_DIR": str(self.base)}
        command = ["sh", "-c", text, "check", "erp", str(self.folder)]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
        assert (bool(result.returncode), result.stderr) == (bool(result.stdout), "")
        return result.stdout


@pytest.fixture
def guest(tmp_path: Path) -> Guest:
    return Guest(tmp_path)


def test_silent_guest_fails_unless_it_uses_its_disks(guest: Guest) -> None:
    guest.set(agent=SILENT)
    assert guest.check_agent() == ""
    assert "does not use its disks" in guest.check_agent()
    guest.set(domstats="block.0.wr.reqs=2")
    assert guest.check_agent() == ""
    record = guest.base / "hasys-kvm-erp.silent"
    record.write_text("1 -1800 earlier\n")
    assert "30 minutes" in guest.check_agent()
    guest.set(domid="2")
    assert guest.check_agent() == "", "the silence of an earlier run counted"


@pytest.mark.parametrize("error", ["failed to connect to the hypervisor", "domain is not running"])
def test_absent_libvirt_and_a_paused_guest_cause_no_restart(guest: Guest, error: str) -> None:
    guest.set(agent=f"error: {error}")
    assert (guest.check_agent(), guest.check_agent()) == ("", "")


@pytest.mark.parametrize(
    ("state", "cause"), [("paused (I/O error)", "disk is full"), ("crashed (panicked)", "crashed")]
)
def test_halted_guest_fails(guest: Guest, state: str, cause: str) -> None:
    guest.set(domstate=f"{state}\n", agent="error: domain is not running")
    assert cause in guest.check_agent()


def test_guest_with_a_full_disk_is_reported_until_it_can_be_resumed(guest: Guest) -> None:
    guest.set(domstate="paused (I/O error)\n", domblkerror="vda: no space\n")
    assert re.search("is full; .* 'hasys restart office'", guest.check_disks())
    guest.set(resumed="running (unpaused)\n")
    assert (guest.check_disks(), (guest.base / "domstate").read_text()) == ("", "running (unpaused)\n")


@pytest.mark.parametrize(("state", "is_reported"), [("paused (user)", False), ("paused (I/O error)", True)])
def test_guest_that_is_paused_for_another_reason_is_not_resumed(guest: Guest, state: str, is_reported: bool) -> None:
    guest.set(domstate=f"{state}\n", domblkerror="vda: no space\nvdb: unspecified error\n")
    assert (bool(guest.check_disks()), (guest.base / "requests").exists()) == (is_reported, False)


def test_attempt_to_resume_does_not_count_as_an_answer_of_the_guest(guest: Guest) -> None:
    pauses_again = VIRSH.replace("cat agent >&2", "echo 'paused (I/O error)' >domstate")
    guest.set(virsh=pauses_again, domstate="running (unpaused)\n")
    assert "disk is full" in guest.check_agent()


@pytest.mark.parametrize(("was_silent", "seconds"), [(False, 240), (True, 60)])
def test_stop_cuts_the_power_early_only_if_the_guest_hung_before(guest: Guest, was_silent: bool, seconds: int) -> None:
    guest.set(agent=SILENT)
    if was_silent:
        guest.check_agent()
    assert guest.stop() == seconds


@pytest.mark.parametrize(
    ("error", "seconds"),
    [("child process has failed to shutdown", 45), ("Command guest-shutdown has been disabled", 240), (SILENT, 240)],
)
def test_stop_cuts_the_power_early_if_the_guest_cannot_run_its_shutdown(guest: Guest, error: str, seconds: int) -> None:
    guest.set(refusalagent=error)
    assert guest.stop() == seconds
    assert "--mode acpi" in (guest.base / "requests").read_text()


def test_stop_asks_again_when_libvirt_is_back(guest: Guest) -> None:
    guest.set(away="", refusal="failed to connect to the hypervisor", **{"erp.pid": str(os.getpid())})
    assert guest.stop("[ $n != 10 ] || rm away; [ ! -e requests ] || : >list") == 16


def test_hung_libvirt_is_no_failure_of_the_guest(guest: Guest) -> None:
    guest.set(agent=SILENT, virsh='#!/bin/sh\necho "this call never returns" >>"${0%/*}/hung"\n')
    guest.set(**{"erp.pid": str(os.getpid())})
    expired = "timeout() { return 124; }\n"
    assert guest.run("active", "status", first=expired) == guest.run("agent", "alive", first=expired) == ""
    assert not (guest.base / "hung").exists()


def test_deleted_definition_is_not_replaced_by_a_rejected_edit(guest: Guest) -> None:
    guest.set(inactive=f"{guest.definition}<hostdev type='usb'/>\n")
    (file := guest.folder / "erp.xml").unlink()
    assert ("is missing" in guest.check_settings(), file.exists()) == (True, False)


def test_deleted_definition_is_saved_again(guest: Guest) -> None:
    (file := guest.folder / "erp.xml").unlink()
    assert (guest.check_settings(), file.read_text()) == ("", guest.definition)
    guest.set(inactive=f"{guest.definition}<memory/>\n")
    assert (guest.check_settings(), "<memory/>" in file.read_text()) == ("", True)


@pytest.mark.parametrize(
    ("device", "problem"),
    [
        ("<tpm><backend type='emulator'/></tpm>", "TPM is not replicated"),
        ("<nvram>/var/lib/vars.fd</nvram>", "UEFI variables"),
        ("<hostdev type='usb'/>", "device or a directory of this host"),
        ("<interface type='direct'>\n<source dev='eno2'/></interface>", ""),
    ],
)
def test_edit_with_which_another_node_could_not_boot_is_rejected(guest: Guest, device: str, problem: str) -> None:
    guest.set(inactive=f"{guest.definition}{device}\n")
    output = guest.check_settings()
    assert (problem in output, bool(output)) == (True, bool(problem))
    assert (device in (guest.folder / "erp.xml").read_text()) == (not problem)


def test_edit_in_libvirt_is_saved_and_an_edit_of_the_file_is_kept(guest: Guest) -> None:
    file = guest.folder / "erp.xml"
    guest.set(inactive=f"{guest.definition}<memory/>\n")
    assert (guest.check_settings(), "<memory/>" in file.read_text()) == ("", True)
    file.write_text("by hand")
    assert (guest.check_settings(), file.read_text()) == ("", "by hand")
    guest.set(inactive=f"{guest.definition}<vcpu/>\n")
    assert "has changed too" in guest.check_settings()
    assert (file.read_text(), "<vcpu/>" in (guest.folder / "erp.xml.rejected").read_text()) == ("by hand", True)


def test_file_that_other_nodes_lack_is_reported_and_not_saved(guest: Guest) -> None:
    with_medium = guest.definition + DISK.format("cdrom", "/root/drivers.iso")
    guest.set(running=with_medium)
    assert guest.check_settings() == ""
    guest.set(inactive=with_medium)
    assert "/root/drivers.iso is not in" in guest.check_settings()
    guest.set(inactive=guest.definition, running=guest.definition + DISK.format("disk", "/srv/new.img"))
    assert "would lose the guest's disk /srv/new.img" in guest.check_settings()
    assert (guest.folder / "erp.xml").read_text() == guest.definition


def test_stop_waits_for_a_guest_that_uses_its_disks_although_its_agent_cannot_shut_it_down(guest: Guest) -> None:
    guest.set(refusalagent="child process has failed to shutdown")
    assert guest.stop("echo block.0.wr.reqs=$n >domstats") == 240
