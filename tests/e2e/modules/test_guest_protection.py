"""Test ``hasys protect GUEST`` as a new user would, with a database in the guest and a client that keeps a ledger."""

import json
import shlex
from collections.abc import Iterator

import pytest

from hasys.lab.played import PROGRESS, missing_packages
from hasys.lab.shell import LabError, until
from tests.e2e.modules.database_guest import DEFINITION, IMAGES, NAME, PACKAGES, TPM, UUID, DatabaseGuest
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Lab, RootDiskLab

pytestmark = pytest.mark.timeout(1800)

FOLDER = f"{IMAGES}/{NAME}"
VARIABLE = "/sys/firmware/efi/efivars/Ledger-12345678-1234-1234-1234-123456789abc"
SET_VARIABLE = f"printf '\\007\\0\\0\\0kept' >/run/value; cp /run/value {VARIABLE}"
CONSOLE = "<graphics type='vnc' listen='127.0.0.1' passwd='secret1'/><video><model type='none'/></video>"
TPM_IDENTITY = (
    f"state = open('/var/lib/libvirt/swtpm/{UUID}/tpm2/tpm2-00.permall', 'rb').read();"
    "print(state[state.index(b'swtpm-localca'):][:400].hex())"
)
"""Prints a part of the endorsement key's certificate, which differs for every TPM that swtpm creates."""


@pytest.fixture
def lab() -> Iterator[Lab]:
    if missing := missing_packages(PACKAGES):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip() as lab, skip_without_systemd():
        yield lab


def protect(guest: DatabaseGuest, *options: str) -> str:
    output = guest.hasys(guest.first, "protect", NAME, "--yes", *options)
    print(output, flush=True)
    guest.wait_served()
    guest.wait_redundant()
    return output


def switch_over(guest: DatabaseGuest) -> None:
    """Move the guest, and check that it has neither rebooted nor dropped the client's connection."""
    before = guest.boot_id(), guest.connection()
    guest.cluster.hasys("switchover", NAME, "--timeout", "10m", timeout=600)
    guest.wait_served()
    assert (guest.boot_id(), guest.connection()) == before
    assert guest.events("MigrationFailed") == []


def test_guest_survives_a_switchover_and_a_power_loss_and_is_given_back(lab: Lab) -> None:
    definition = DEFINITION.replace("<os>", "<os firmware='efi'>").replace("</devices>", f"{CONSOLE}</devices>")
    guest = DatabaseGuest(lab, definition.replace("type='qcow2'", "type='qcow2' cache='unsafe'"))
    first, second = guest.first, guest.second
    guest.shell(SET_VARIABLE)
    assert json.loads(guest.hasys(first, "protect", "--list", "-o", "json"))["guests"] == [{"name": NAME}]
    assert "becomes 'writeback'" in protect(guest, "--proof", "none")
    assert first.run("ls", IMAGES).split() == [NAME, "initrd", "vmlinuz"]
    assert json.loads(guest.hasys(first, "protect", "--list", "-o", "json"))["guests"] == []

    first.run("virsh", "desc", NAME, "--config", "--title", "edited in libvirt")
    until(lambda: "edited in libvirt" in second.run("cat", f"{FOLDER}/{NAME}.xml"), PROGRESS, "the edit to be saved")
    switch_over(guest)
    assert "migrated live" in guest.events("MigrationSent")[0]

    assert guest.wait_redundant() is second
    lab.power_off(second.name)
    guest.wait_served()
    assert (guest.lost(), guest.shell(f"tail -c 4 {VARIABLE}")) == (set(), "kept")

    guest.cluster.restore()
    guest.wait_redundant()
    switch_over(guest)
    print(guest.hasys(second, "unprotect", NAME, "--yes"), flush=True)
    guest.wait_served()
    assert (guest.lost(), guest.shell(f"tail -c 4 {VARIABLE}")) == (set(), "kept")
    assert [node.run("virsh", "list", "--all", "--autostart", "--name").split() for node in (first, second)] == [
        [],
        [NAME],
    ]
    returned = second.run("virsh", "dumpxml", "--inactive", "--security-info", NAME)
    assert [text for text in ("passwd='secret1'", "edited in libvirt") if text not in returned] == []


def test_one_confirmation_protects_and_proves_a_guest() -> None:
    if missing := missing_packages(PACKAGES):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip(RootDiskLab) as lab, skip_without_systemd():
        guest = DatabaseGuest(lab)
        terminal = ("script", "-qec", shlex.join(guest.cluster.command("protect", NAME)), "/dev/null")
        output = guest.first.run(*terminal, feed="y\nn\n", timeout=1200)
        print(output, flush=True)
        assert "The proof passed on n2" in output
        guest.wait_served()
        assert guest.lost() == set()


def test_guest_keeps_its_tpm_and_is_restarted_after_a_crash(lab: Lab) -> None:
    guest = DatabaseGuest(lab, DEFINITION.replace("</devices>", f"{TPM}</devices>"))
    identity = guest.first.run("python3", "-c", TPM_IDENTITY)
    assert "cannot migrate live" in protect(guest, "--proof", "none")
    switch_over(guest)
    assert guest.second.run("python3", "-c", TPM_IDENTITY) == identity

    boot = guest.boot_id()
    guest.shell("(sleep 1; echo c >/proc/sysrq-trigger) >/dev/null 2>&1 </dev/null &")
    connection = guest.connection()
    until(lambda: guest.connection() != connection, 900, "the guest to be restarted", every=1)
    assert guest.boot_id() != boot
    assert guest.lost() == set()
    assert "does not answer" in guest.cluster.hasys("events", NAME, "--limit", "100")


def test_obstacles_are_reported_before_anything_changes_and_a_failure_is_undone(lab: Lab) -> None:
    guest = DatabaseGuest(lab, DEFINITION.replace("<features>", "<cpu mode='host-model'/><features>"))
    first, second, boot = guest.first, guest.second, guest.boot_id()

    def state() -> tuple[str, str]:
        return first.run("virsh", "dumpxml", "--inactive", NAME), first.run("find", IMAGES, "-type", "f")

    device = "<hostdev type='pci' mode='subsystem'><source><address bus='6' slot='2' function='0'/></source></hostdev>"
    first.run("virsh", "attach-device", NAME, "/dev/stdin", "--config", feed=device)
    card = "<interface type='bridge'><mac address='52:54:00:00:00:97'/><source bridge='plant'/></interface>"
    first.run("virsh", "attach-device", NAME, "/dev/stdin", "--config", feed=card)
    before = state()
    with pytest.raises(LabError) as refusal:
        guest.hasys(first, "protect", NAME, "--yes")
    print(refusal.value, flush=True)
    for expected in ("nothing was changed", "hostdev pci", "n2: the bridge or interface plant is missing"):
        assert expected in str(refusal.value)
    assert (state(), guest.boot_id()) == (before, boot)
    for part in (device, card):
        first.run("virsh", "detach-device", NAME, "/dev/stdin", "--config", feed=part)

    # The lab has one processor, so QEMU's answer on the second server loses a feature.
    shim = "#!/bin/bash\nset -o pipefail\n/usr/bin/virsh \"$@\" | sed \"/policy='require' name='erms'/d\"\n"
    second.run("sh", "-c", "cat >/usr/local/bin/virsh; chmod +x /usr/local/bin/virsh", feed=shim)
    assert "The processor of n2 differs" in guest.hasys(first, "protect", NAME, "--dry-run")
    assert "processor" not in guest.hasys(first, "protect", NAME, "--dry-run", "--set", "move=restart")

    # A hook lets the guest start only with its original disk, so that its start in the group fails.
    hook = f'#!/bin/sh\n[ "$2" != prepare ] || ! grep -q {FOLDER}/\n'
    install = "mkdir -p /etc/libvirt/hooks; cat >$0; chmod +x $0; systemctl restart libvirtd"
    for machine in (first, second):
        machine.run("sh", "-ec", install, "/etc/libvirt/hooks/qemu", feed=hook, timeout=PROGRESS)
    before = state()
    with pytest.raises(LabError) as failure:
        guest.hasys(first, "protect", NAME, "--yes")
    print(failure.value, flush=True)
    assert "was undone" in str(failure.value)
    guest.wait_served()
    assert guest.lost() == set()
    assert state()[0] == before[0]
    assert sorted(state()[1].split()) == sorted(before[1].split())

    for machine in (first, second):
        machine.run("sh", "-c", "echo '#!/bin/sh' >/etc/libvirt/hooks/qemu")
    protect(guest, "--proof", "none")
    assert "'erms'" not in first.run("virsh", "dumpxml", "--inactive", NAME)
    switch_over(guest)
