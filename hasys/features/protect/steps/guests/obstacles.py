"""List the files of a guest, and find the parts of it that exist only on its host."""

import os
import shlex
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from xml.etree.ElementTree import Element

from hasys.features.protect.steps.guests import libvirt
from hasys.features.protect.steps.guests.libvirt import attribute
from hasys.model.coded_messages import msg
from hasys.model.protected_paths import is_within
from hasys.model.service_protection import Findings

_HOST_DEVICES = (
    "hostdev", "interface[@type='hostdev']", "interface[@type='vdpa']", "input[@type='passthrough']",
    "input[@type='evdev']", "serial[@type='dev']", "parallel[@type='dev']", "smartcard[@mode='host']", "shmem",
    "memory[@model='nvdimm']", "disk[@type='nvme']", "disk[@type='vhostuser']", "disk[@type='dir']", "filesystem",
)  # fmt: skip
_BRIDGED_MODES = ("bridge", "private", "vepa", "passthrough")
"""The forward modes of a libvirt network that put a guest on the host's own network."""
_QEMU_ARGUMENTS = "{http://libvirt.org/schemas/domain/qemu/1.0}commandline"


@dataclass(frozen=True, slots=True)
class GuestFile:
    """A file or a block device to which a definition refers."""

    path: str
    """The path of the element in the definition."""
    location: str
    is_read_only: bool
    is_disk: bool


def list_files(definition: Element) -> list[GuestFile]:
    """Return the disks, the media, the UEFI variables, and the files of a direct boot."""
    files = []
    for number, disk in enumerate(definition.findall("devices/disk"), 1):
        if location := _locate(disk):
            is_read_only = disk.find("readonly") is not None
            files.append(GuestFile(f"devices/disk[{number}]", location, is_read_only, not is_read_only))
    return files + [
        GuestFile(f"os/{element.tag}", location, element.tag != "nvram", is_disk=False)
        for element in definition.findall("os/*")
        if element.tag in ("nvram", "kernel", "initrd", "dtb") and (location := _locate(element))
    ]


def _locate(element: Element) -> str:
    """Return the real path to which an element refers, or "" if it is empty or on the network."""
    location = attribute(element, "source", "file") or attribute(element, "source", "dev") or element.text or ""
    if volume := attribute(element, "source", "volume"):
        location = libvirt.ask("vol-path", "--pool", attribute(element, "source", "pool"), "--vol", volume) or ""
    return os.path.realpath(location.strip()) if location.strip().startswith("/") else ""


def find_obstacles(definition: Element, running: Element, folder: str) -> Findings:
    """Return why the guest would not work on another host, or would lose data there."""
    name = definition.findtext("name", "")
    obstacles = list(_check_devices(name, definition)) or list(_check_devices(name, running))
    obstacles += _check_disks(name, definition, running)
    obstacles += check_other_guests(name, folder, {f.location for f in list_files(definition) if not f.is_read_only})
    if name not in libvirt.list_guests("--persistent"):
        obstacles.append(
            msg(
                "guest.transient",
                "libvirt forgets {guest} when it stops; run: virsh dumpxml --security-info {word} | virsh define "
                "/dev/stdin",
                guest=name, word=shlex.quote(name),
            )
        )  # fmt: skip
    elif libvirt.ask("snapshot-list", "--name", "--domain", name):
        obstacles.append(
            msg(
                "guest.snapshots",
                "{guest} has snapshots, which only this host could revert, and only before its disks move; delete "
                "them with 'virsh snapshot-delete', or merge external ones with 'virsh blockcommit' and add --metadata",
                guest=name,
            )
        )
    findings = Findings(tuple(obstacles)) + _check_networks(definition)
    if definition.find(_QEMU_ARGUMENTS) is not None:
        note = msg("guest.qemu_arguments", "the files and devices that qemu:commandline names are not checked or moved")
        findings += Findings(warnings=(note,))
    if running.find("seclabel[@model='selinux'][@type='dynamic']") is not None:
        note = msg(
            "guest.selinux",
            "SELinux lets the guest write to {path} only if that directory has the type svirt_image_t on every node; "
            "see 'hasys help selinux'",
            path=folder,
        )
        findings += Findings(warnings=(note,))
    return findings


def _check_devices(name: str, definition: Element) -> Iterator[str]:
    for device in (found for path in _HOST_DEVICES for found in definition.findall(f"devices/{path}")):
        details = (value for part in device.findall("source") for item in part.iter() for value in item.attrib.values())
        yield msg(
            "guest.host_device",
            "{guest} uses a device or a directory of this host ({device}), which cannot move with it; remove that "
            "with 'virsh edit', and connect a dongle or an instrument through a device server on the network",
            guest=name,
            device=" ".join(filter(None, (device.tag, device.get("type"), *details))),
        )
    for backend in definition.findall("devices/tpm/backend"):
        if backend.get("type") != "emulator" or backend.find("source") is not None:
            yield msg(
                "guest.host_tpm",
                "the TPM of {guest} cannot move; suspend BitLocker, and use an emulated TPM with its state in "
                "libvirt's default location",
                guest=name,
            )


def _check_disks(name: str, definition: Element, running: Element) -> Iterator[str]:
    files = list_files(definition)
    if {file.location for file in files if file.is_disk} != {f.location for f in list_files(running) if f.is_disk}:
        yield msg(
            "guest.disks_differ",
            "{guest} would have other disks after a restart; compare 'virsh domblklist' with and without --inactive",
            guest=name,
        )
    for file in files:
        if not os.path.isfile(file.location):
            yield _describe_not_a_file(name, attribute(definition, f"{file.path}/target", "dev"), file)
    for disk in running.findall("devices/disk"):
        target = attribute(disk, "target", "dev")
        if disk.find("backingStore/source") is not None or disk.find("source/dataStore") is not None:
            yield msg(
                "guest.backing_file",
                "disk {disk} of {guest} depends on another image; merge them while the guest runs: {command}",
                disk=target,
                guest=name,
                command=shlex.join(["virsh", "blockpull", name, target, "--wait", "--verbose"]),
            )


def _describe_not_a_file(name: str, target: str, file: GuestFile) -> str:
    if file.is_disk and os.path.exists(file.location):
        image = f"/var/lib/libvirt/images/{name}-{target}.qcow2"
        options = ("--format", "qcow2", "--transient-job", "--wait", "--pivot", "--verbose")
        return msg(
            "guest.block_device",
            "disk {disk} of {guest} is the device {path}, and only files are replicated; copy it to a file while the "
            "guest runs: {command}",
            disk=target, guest=name, path=file.location,
            command=shlex.join(["virsh", "blockcopy", name, target, image, *options]),
        )  # fmt: skip
    return msg(
        "guest.not_a_file",
        "{guest} refers to {path}, which is not a file; eject or remove it with 'virsh edit'",
        guest=name,
        path=file.location,
    )


def check_other_guests(name: str, folder: str, written: Collection[str] = ()) -> Iterator[str]:
    """The files of another guest must neither be taken away, nor become read-only when this guest moves."""
    for other in libvirt.list_guests("--all"):
        text = libvirt.ask("dumpxml", "--domain", other) if other != name else None
        theirs = libvirt.parse(text or "<domain/>")
        used = [file.location for file in list_files(theirs)]
        used += (os.path.realpath(item.get("file", "/")) for item in theirs.findall(".//backingStore/source"))
        if path := next((path for path in used if path in written or is_within(path, folder)), ""):
            yield msg(
                "guest.shared_file",
                t"guest {other} uses {path}; give each guest its own files, in a directory of its own",
            )


def _check_networks(definition: Element) -> Findings:
    """Clients find the guest on another host only if it has an address on the hosts' own network."""
    cards = definition.findall("devices/interface")
    if not cards or any(map(_is_bridged, cards)):
        return Findings()
    problem = msg(
        "guest.private_network",
        "{guest} is only on a private network of this host, so clients would not find it on another one; connect it "
        "to a bridge, see 'hasys help vms-and-containers'",
        guest=definition.findtext("name", ""),
    )
    return Findings((problem,))


def _is_bridged(card: Element) -> bool:
    if network := attribute(card, "source", "network"):
        text = libvirt.ask("net-dumpxml", "--network", network)
        return attribute(libvirt.parse(text or "<network/>"), "forward", "mode") in _BRIDGED_MODES
    return card.get("type") != "user" and not attribute(card, "source", "bridge").startswith("virbr")
