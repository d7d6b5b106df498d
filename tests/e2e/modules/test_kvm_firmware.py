"""Test that the UEFI variables and the TPM state of a guest move with it, with real OVMF and swtpm."""

from dataclasses import replace

import pytest

from hasys.lab import booted
from hasys.lab.played import PROGRESS, missing_packages
from hasys.lab.shell import LabError
from tests.e2e.modules.linux_guest import PACKAGES, LinuxGuest
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = pytest.mark.timeout(1200)

UUID = "6f1b7a52-0c0e-4c55-9d3c-2f4a8e1d7b90"
LOCAL_NVRAM, MOVED_NVRAM = "/var/lib/libvirt/qemu/nvram/notes_VARS.fd", "/srv/machines/notes_VARS.fd"
FIRMWARE = (
    "<loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>"
    f"<nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'>{LOCAL_NVRAM}</nvram>"
)
TPM = "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>"
MOVE_NVRAM = f"""
[ ! -e {LOCAL_NVRAM} ] || cp -p {LOCAL_NVRAM} {MOVED_NVRAM}
virsh dumpxml --inactive notes | sed 's,{LOCAL_NVRAM},{MOVED_NVRAM},' >/root/notes.xml
virsh define /root/notes.xml
"""
CERTIFICATE = (
    f"state = open('/var/lib/libvirt/swtpm/{UUID}/tpm2/tpm2-00.permall', 'rb').read();"
    "print(state[state.index(b'swtpm-localca'):][:400].hex())"
)
"""Prints a part of the endorsement key's certificate, which differs for every TPM that swtpm creates."""


class UefiGuest(LinuxGuest):
    """A guest whose firmware state is where libvirt puts it by default."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        server = self._test.server.replace("</os>", f"{FIRMWARE}</os>").replace("</devices>", f"{TPM}</devices>")
        server = server.replace("</name>", f"</name><uuid>{UUID}</uuid>").replace(">160<", ">256<")
        self._test = replace(self._test, server=server)
        del self.answers["tpm-folder"]  # The module must detect it.


def test_firmware_state_survives_switchover_and_power_loss() -> None:
    if missing := missing_packages([*PACKAGES, "ovmf", "swtpm", "swtpm-tools"]):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip() as lab, skip_without_systemd():
        guest = UefiGuest(Cluster(lab))
        guest.prepare()
        first, _ = machines = [guest.cluster.machine(name) for name in guest.cluster.nodes]
        for machine in machines:
            booted.disk_at(machine, "/var/lib/libvirt/swtpm")
        first.run("sh", "-c", "virsh start notes && virsh destroy notes", timeout=PROGRESS)
        certificate = first.run("python3", "-c", CERTIFICATE)
        with pytest.raises(LabError, match="UEFI variables"):
            guest.install("--yes")
        for machine in machines:
            machine.run("sh", "-ec", MOVE_NVRAM, timeout=PROGRESS)
            machine.run("install", "-d", "-m", "711", f"/var/lib/libvirt/swtpm/{UUID}")
        guest.install("--yes")
        guest.begin()
        before = guest.identity()
        print(f"the guest paused for {guest.move('switchover', 'kvm'):.1f} s", flush=True)
        assert guest.identity() == before
        assert guest.events("MigrationFailed"), "a guest with a TPM must move by save and restore"

        def check_state_on_active() -> None:
            active = guest.cluster.machine(guest.active)
            active.run("grep", "-qaP", r"B\x00o\x00o\x00t\x00|M\x00T\x00C\x00", MOVED_NVRAM)
            assert active.run("python3", "-c", CERTIFICATE) == certificate

        check_state_on_active()
        guest.whole()
        lab.power_off(guest.active)  # It stays off, because its bridge does not survive a reboot.
        guest.cluster.wait_running("kvm", first.name, PROGRESS)
        guest.active = first.name
        guest.served()
        acknowledged = set(guest.acknowledged())
        assert acknowledged <= guest.there()
        check_state_on_active()
