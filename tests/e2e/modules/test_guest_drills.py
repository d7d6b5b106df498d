"""Test drills of a libvirt guest, whose clone boots in the Standby's sandbox until its agent answers."""

import base64
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict

from hasys.config import CONFIG_VARIABLE
from hasys.features.protect.steps.guests.proof import build_monitor
from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS, missing_packages
from hasys.lab.shell import until
from hasys.linux import procfs
from tests.e2e.modules.database_guest import DEFINITION, IMAGES, NAME, PACKAGES, TPM, UEFI, UUID, DatabaseGuest
from tests.e2e.modules.linux_guest import ADDRESS
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import RootDiskLab
from tests.support.messages import has_message

pytestmark = pytest.mark.timeout(1500)

SAVED_DEFINITION = f"{IMAGES}/{NAME}.xml"
TPM_STATE = f"/var/lib/libvirt/swtpm/{UUID}"
VARIABLE = "/sys/firmware/efi/efivars/Note-6f1b7a52-0c0e-4c55-9d3c-2f4a8e1d7b90"
CERTIFICATE = (
    f"state = open('{TPM_STATE}/tpm2/tpm2-00.permall', 'rb').read();"
    "print(state[state.index(b'swtpm-localca'):][:400].hex())"
)
"""Prints a part of the endorsement key's certificate, which differs for every TPM that swtpm creates."""
SNIFFER = """
import socket, sys
with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)) as tap:
    tap.bind(("eth0", 0))
    open(sys.argv[1], "w").close()
    while True:
        frame, (_, _, direction, *_) = tap.recvfrom(64)
        if direction == socket.PACKET_OUTGOING and frame[6:12].hex() == "525400000096":
            open(sys.argv[1], "w").write("sent")
            break
"""
"""Writes to a file once a frame with the guest's MAC address leaves the server."""
CD_ROM = "<disk type='file' device='cdrom'><source file='/var/lib/tools.iso'/><target dev='hdc' bus='ide'/></disk>"
NETWORK_DISK = (
    "<disk type='network' device='disk'><driver name='qemu' type='raw'/><target dev='vdb' bus='virtio'/>"
    "<source protocol='nbd' name='logs'><host name='127.0.0.1'/></source></disk>"
)
HOST_SETTINGS = (
    "<seclabel type='dynamic' model='apparmor' relabel='yes'/><cputune><shares>2048</shares></cputune>"
    "<memoryBacking><hugepages/><locked/></memoryBacking><resource><partition>/machine/erp</partition></resource>"
)
OTHER_GUEST = "<domain type='qemu'><name>other</name><memory>16384</memory><os><type>hvm</type></os></domain>"


@contextmanager
def running_guest(definition: str = DEFINITION) -> Iterator[DatabaseGuest]:
    if missing := missing_packages(PACKAGES):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip(RootDiskLab) as lab, skip_without_systemd():
        yield DatabaseGuest(lab, definition)


def protect(guest: DatabaseGuest, *settings: str) -> None:
    options = [f"--set={item}" for item in (f"domain={NAME}", f"folder={IMAGES}", "agent=yes", *settings)]
    guest.hasys(guest.first, "protect", "--module", "kvm", "--group", NAME, *options, "--yes")
    guest.wait_served()
    assert guest.wait_redundant() is guest.first


def add_monitor(guest: DatabaseGuest, name: str, spec: dict[str, Any]) -> None:
    metadata = {"name": name, "group": NAME}
    guest.cluster.apply(json.dumps({"apiVersion": "hasys/v1", "kind": "Monitor", "metadata": metadata, "spec": spec}))


def drill(guest: DatabaseGuest, *options: str) -> str:
    return guest.cluster.hasys("doctor", "drill", NAME, *options, timeout=900)


def in_sandbox(guest: DatabaseGuest, *command: str) -> str:
    config = f"{CONFIG_VARIABLE}={guest.cluster.folder}/n2/node.yaml"  # The lab keeps it outside /etc.
    words = guest.cluster.command("doctor", "drill", NAME, "--exec", "--", *command)
    return guest.second.run("env", config, *words, timeout=PROGRESS)


def ask_clone(guest: DatabaseGuest, request: str, **arguments: object) -> Any:
    text = json.dumps({"execute": request, "arguments": arguments})
    return json.loads(in_sandbox(guest, "virsh", "qemu-agent-command", NAME, text))["return"]


def clone_pids(machine: Machine) -> list[str]:
    files = (path for path in machine.cgroup.rglob("cgroup.procs") if "drill" in path.parts)
    pids = (pid for path in files for pid in procfs.read_value(str(path)).split())
    return [pid for pid in pids if procfs.read_value(f"/proc/{pid}/comm").startswith("qemu-system")]


@contextmanager
def edited_definition(guest: DatabaseGuest, *replacements: tuple[str, str]) -> Iterator[None]:
    """Change the definition that the next start would use."""

    def write(text: str) -> None:
        guest.first.run("sh", "-c", 'cat >"$0" && sync "$0"', SAVED_DEFINITION, feed=text)
        until(lambda: guest.second.run("cat", SAVED_DEFINITION) == text, PROGRESS, "the definition to be replicated")

    edited = original = guest.first.run("cat", SAVED_DEFINITION)
    for old, new in replacements:
        assert old in edited
        edited = edited.replace(old, new)
    write(edited)
    try:
        yield
    finally:
        write(original)


def with_device(device: str) -> tuple[str, str]:
    return "</devices>", f"{device}</devices>"


class TestPlainGuest:
    """The tests share one guest. The last one ends with a failover."""

    @pytest.fixture(scope="class")
    @classmethod
    def guest(cls) -> Iterator[DatabaseGuest]:
        with running_guest() as guest:
            protect(guest, "port=5432", f"guest-address={ADDRESS}")
            guest.second.spawn("python3", "-c", SNIFFER, str(frames := cls.frames(guest)))
            until(frames.exists, PROGRESS, "the sniffer")
            yield guest

    @staticmethod
    def frames(guest: DatabaseGuest) -> Path:
        return guest.lab.record.data / "frames"

    def test_drill_passes_and_disturbs_nothing(self, guest: DatabaseGuest) -> None:
        connection, boot = guest.connection(), guest.boot_id()
        report = json.loads(drill(guest, "-o", "json"))
        print(report)
        outcomes = {step["name"]: step["outcome"] for step in report["steps"]}
        assert (outcomes["erp-machine"], outcomes["erp-agent"], outcomes["erp-port"]) == ("Ok", "Ok", "LeftOut")
        guest.wait_served()
        assert (guest.connection(), guest.boot_id(), guest.lost()) == (connection, boot, set())
        assert self.frames(guest).read_text() == ""
        assert clone_pids(guest.second) == []
        assert guest.second.run("virsh", "list", "--all", "--name").split() == []
        assert "type='bridge'" in guest.second.run("cat", SAVED_DEFINITION)

    def test_protect_repeats_the_proof(self, guest: DatabaseGuest) -> None:
        monitor = build_monitor(NAME, NAME, automatic=False)
        add_monitor(guest, monitor.metadata.name, MessageToDict(monitor.spec))
        output = guest.hasys(guest.first, "protect", "--group", NAME, "--proof", "drill", "--yes")
        print(output)
        assert has_message(output, "proof.passed")
        proofs = group_of(guest.cluster.status(), NAME)["proofs"]
        assert [(item["node"], item["proven"]) for item in proofs] == [(guest.second.name, True)]
        guest.cluster.hasys("config", "delete", "monitor", monitor.metadata.name, "-g", NAME)

    def test_clone_needs_nothing_of_the_server_and_starts_nothing_else(self, guest: DatabaseGuest) -> None:
        guest.second.run("virsh", "define", "/dev/stdin", feed=OTHER_GUEST)
        guest.second.run("sh", "-ec", "virsh autostart other; truncate -s 1M /var/lib/tools.iso")
        guest.second.run("sh", "-c", """echo 'security_driver = "selinux"' >>/etc/libvirt/qemu.conf""")
        screen = f"<graphics type='vnc' autoport='yes' listen='{guest.first.address()}'/>"
        with edited_definition(guest, ("<devices>", f"{HOST_SETTINGS}<devices>"), with_device(CD_ROM + screen)):
            drill(guest, "--for", "5m")
            try:
                assert in_sandbox(guest, "virsh", "list", "--name").split() == [NAME]
                assert "down" in in_sandbox(guest, "virsh", "domif-getlink", NAME, "52:54:00:00:00:96")
                assert in_sandbox(guest, "stat", "-c", "%U", "/var/lib/tools.iso").strip() == "root", "it was copied"
                assert procfs.read_value(f"/proc/{clone_pids(guest.second)[0]}/oom_score_adj") == "1000"
                assert in_sandbox(guest, "ps", "-o", "uid=", "-C", "qemu-system-x86_64").strip() != "0"
            finally:
                drill(guest, "--cancel")
                guest.second.run("sh", "-ec", "virsh undefine other; sed -i '$d' /etc/libvirt/qemu.conf")

    @pytest.mark.parametrize(
        ("replacement", "cause"),
        [
            (with_device(CD_ROM.replace("tools", "missing")), "/var/lib/missing.iso"),
            (("machine='pc-", "machine='future-"), "does not support machine type"),
            (("<cmdline>", "<cmdline>rdinit=/bin/busybox panic=-1 "), "agent has not answered, and the guest is shut"),
        ],
        ids=["missing file", "machine type", "no boot"],
    )
    def test_drill_fails_with_the_cause(self, guest: DatabaseGuest, replacement: tuple[str, str], cause: str) -> None:
        with edited_definition(guest, replacement, ("<on_reboot>restart", "<on_reboot>destroy")):
            with pytest.raises(CommandFailed, match=cause) as failure:
                drill(guest)
            print(failure.value.said)
        assert cause in group_of(guest.cluster.status(), NAME)["drill"]["trouble"]

    @pytest.mark.parametrize(
        ("replacement", "cause"),
        [
            (("<memory unit='KiB'>", "<memory unit='GiB'>"), "MiB of memory, and n2 can spare only"),
            (with_device(NETWORK_DISK), "has a network disk"),
            (("org.qemu.guest_agent.0", "org.example.0"), "no channel for its agent"),
        ],
        ids=["memory", "network disk", "no agent"],
    )
    def test_drill_is_inconclusive(self, guest: DatabaseGuest, replacement: tuple[str, str], cause: str) -> None:
        before = group_of(guest.cluster.status(), NAME).get("drill")
        with edited_definition(guest, replacement), pytest.raises(CommandFailed, match=cause) as failure:
            drill(guest)
        print(failure.value.said)
        assert group_of(guest.cluster.status(), NAME).get("drill") == before

    def test_failover_ends_the_drill_and_starts_the_real_guest(self, guest: DatabaseGuest) -> None:
        hold = ["sh", "-c", 'test -z "$HASYS_DRILL" || { sleep 280; true; }']
        add_monitor(guest, "slow", {"script": {"command": hold}, "timeout": "5m"})
        with ThreadPoolExecutor() as pool:
            result = pool.submit(drill, guest)
            until(lambda: "sleep 280" in guest.second.run("ps", "-eo", "args").split("\n"), 300, "the clone to boot")
            assert clone_pids(guest.second)
            assert self.frames(guest).read_text() == ""
            guest.lab.power_off(guest.first.name)
            until(lambda: guest.second.run("virsh", "list", "--name").split() == [NAME], PROGRESS, "the failover")
            assert clone_pids(guest.second) == []
            with pytest.raises(CommandFailed, match="lost its majority"):
                result.result(PROGRESS)
        guest.wait_served()
        assert guest.lost() == set()
        assert self.frames(guest).read_text() == "sent"


def test_clone_has_the_uefi_variables_and_the_tpm() -> None:
    firmware = UEFI.replace("/>", f">{IMAGES}/{NAME}_VARS.fd</nvram>")
    with running_guest(DEFINITION.replace("</os>", f"{firmware}</os>").replace(*with_device(TPM))) as guest:
        guest.second.run("install", "-d", "-m", "711", TPM_STATE)
        protect(guest, f"tpm-folder={TPM_STATE}")
        guest.shell(f"printf '\\007\\000\\000\\000kept' >{VARIABLE}")
        guest.first.run("sync", f"{IMAGES}/{NAME}_VARS.fd")
        connection = guest.connection()
        print(drill(guest, "--for", "5m"))
        handle = ask_clone(guest, "guest-file-open", path=VARIABLE)
        assert base64.b64decode(ask_clone(guest, "guest-file-read", handle=handle)["buf-b64"]).endswith(b"kept")
        assert in_sandbox(guest, "python3", "-c", CERTIFICATE) == guest.first.run("python3", "-c", CERTIFICATE)
        drill(guest, "--cancel")
        guest.wait_served()
        assert guest.connection() == connection
