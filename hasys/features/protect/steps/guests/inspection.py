"""Find what a running guest needs, what would keep it from moving, and where its files go."""

import copy
import os
import re
import shutil
import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from xml.etree.ElementTree import Element

from hasys.directories.paths import METADATA_DIR
from hasys.features.protect.steps.guests import libvirt
from hasys.features.protect.steps.guests.libvirt import attribute
from hasys.features.protect.steps.guests.obstacles import GuestFile, find_obstacles, list_files
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.model.guests import Edit, FileMove, GuestNeeds
from hasys.model.protected_paths import is_within
from hasys.model.service_protection import Findings
from hasys.util.files import nearest_existing

TPM_STATE_DIR = "/var/lib/libvirt/swtpm"
HOST_CPU_MODES = ("host-passthrough", "host-model", "maximum")
_PORTS = (5432, 1433, 1521, 443, 80, 3389, 22)
"""The ports to watch, the best first. MySQL is missing, because it blocks a host that connects without a login."""
_AGENT_TIMEOUT_SECONDS = 20.0
_CONNECT_TIMEOUT_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class Guest:
    """A guest as it runs now, and the changes that it needs on any pair of hosts."""

    definition: Element
    needs: GuestNeeds
    tpm_directory: str
    files: Sequence[FileMove]
    edits: Sequence[Edit]
    has_unsafe_cache: bool
    has_agent: bool
    address: str
    port: int
    """A port that accepts connections at ``address``, or 0."""
    findings: Findings


def inspect_guest(name: str, folder: str = "") -> Guest:
    """Inspect a guest of this machine. ``folder`` replaces the proposed directory. Raises :class:`Refused`."""
    if libvirt.virsh("domstate", "--domain", name) != "running":
        raise Refused(
            msg(
                "guest.not_running",
                "guest {guest} is not running; start or resume it, so that its agent and its ports can be found",
                guest=name,
            )
        )
    original, running = libvirt.read_definition(name), libvirt.parse(libvirt.virsh("dumpxml", "--domain", name))
    definition = _with_firmware_of(running, original)
    files = [file for file in list_files(definition) if os.path.isfile(file.location)]
    disks = [file.location for file in files if file.is_disk]
    folder = os.path.realpath(folder) if folder else _propose_directory(name, files)
    moves = _plan_moves(((file.location, file.is_read_only) for file in files), folder)
    targets = {move.source: move.target for move in moves}
    moved = copy.deepcopy(definition)
    for file in files:
        _redirect(moved.findall(file.path)[0], targets.get(file.location, file.location))
    parts = ("os", "features", *(file.path for file in files if file.path.startswith("devices/")))
    edits = [
        Edit(path, libvirt.render(before), libvirt.render(after))
        for path in parts
        for before, after in zip(original.findall(path), moved.findall(path), strict=True)
        if libvirt.render(before) != libvirt.render(after)
    ]
    has_tpm = attribute(definition, "devices/tpm/backend", "type") == "emulator"
    ping = ("qemu-agent-command", "--timeout", "10", "--domain", name, '{"execute": "guest-ping"}')
    has_agent = libvirt.ask(*ping, timeout=_AGENT_TIMEOUT_SECONDS) is not None
    address, port = _find_port(_list_addresses(name, definition, has_agent=has_agent))
    needs = _derive_needs(definition, folder, sum(map(_allocated, {file.location for file in files})), has_tpm=has_tpm)
    findings = find_obstacles(definition, running, folder) + Findings(tuple(_check_directory(folder, disks, moves)))
    is_unsafe = any(attribute(definition, f"{file.path}/driver", "cache") == "unsafe" for file in files)
    tpm_directory = f"{TPM_STATE_DIR}/{needs.uuid}" if has_tpm else ""
    return Guest(original, needs, tpm_directory, moves, edits, is_unsafe, has_agent, address, port, findings)


def _with_firmware_of(running: Element, original: Element) -> Element:
    """Return a definition that names its firmware. Before 9.2, libvirt chooses it and its variables at each boot."""
    definition = copy.deepcopy(original)
    (system,) = definition.findall("os")
    if running.find("os/nvram") is not None and all(file.path != "os/nvram" for file in list_files(definition)):
        system.attrib.pop("firmware", None)
        kept = (part for part in system if part.tag not in ("firmware", "loader", "nvram"))
        system[:] = [*kept, *running.findall("os/loader"), *running.findall("os/nvram")]
        for features in definition.findall("features") if definition.find("features/smm") is None else ():
            features.extend(running.findall("features/smm"))  # Secure Boot needs it.
    return definition


def _propose_directory(name: str, files: Sequence[GuestFile]) -> str:
    """Return a directory beside the largest disk, so that this disk is renamed and not copied."""
    disks, own = [file.location for file in files if file.is_disk], {file.location for file in files}
    parent = Path(max(disks, key=_allocated)).parent if disks else Path("/var/lib/libvirt/images")
    leftovers = (METADATA_DIR, f".{name}.", f"{name}.xml")
    is_own = parent.name == name and all(str(f) in own or f.name.startswith(leftovers) for f in parent.iterdir())
    return str(parent if is_own else parent / name)


def _allocated(path: str) -> int:
    return os.stat(path).st_blocks * 512


def count_bytes_to_transfer(move: FileMove) -> int:
    """Return the size of a file that goes to another file system, or else 0."""
    is_near = os.stat(move.source).st_dev == nearest_existing(Path(move.target)).stat().st_dev
    return 0 if is_near else _allocated(move.source)


def _plan_moves(files: Iterable[tuple[str, bool]], folder: str) -> list[FileMove]:
    moves: dict[str, FileMove] = {}
    for location, is_read_only in files:
        if not is_within(location, folder) and location not in moves:
            target = f"{folder}/{Path(location).name}"
            if any(move.target == target for move in moves.values()):
                target = f"{folder}/{len(moves)}-{Path(location).name}"
            moves[location] = FileMove(location, target, is_read_only)
    return list(moves.values())


def _redirect(element: Element, target: str) -> None:
    """Make an element refer to ``target``, and make a disk honor the guest's flushes."""
    if (source := element.find("source")) is None:
        element.text = target
    else:  # A volume of a storage pool becomes a file, because the other nodes do not have the pool.
        element.set("type", "file")
        kept = {key: value for key, value in source.items() if key not in ("pool", "volume", "mode")}
        source.attrib = {**kept, "file": target}
    for driver in element.findall("driver[@cache='unsafe']"):
        driver.set("cache", "writeback")


def _check_directory(folder: str, disks: Sequence[str], moves: Sequence[FileMove]) -> Iterator[str]:
    is_own = any(is_within(disk, folder) for disk in disks)
    is_taken = os.path.lexists(folder) and not is_own and (not os.path.isdir(folder) or os.listdir(folder))
    if is_taken or any(os.path.lexists(move.target) for move in moves):
        yield msg(
            "guest.folder_in_use",
            "{path} already has other files; move them away, or choose a directory with --set folder=PATH",
            path=folder,
        )
    size = sum(_allocated(move.source) if move.is_copy else count_bytes_to_transfer(move) for move in moves)
    if size > shutil.disk_usage(nearest_existing(Path(folder))).free:
        yield msg(
            "guest.no_space",
            "{path} needs {size} of free space for the guest's files; free it, or use --set folder=PATH",
            path=folder,
            size=format_bytes(size),
        )


def _derive_needs(definition: Element, folder: str, disk_bytes: int, *, has_tpm: bool) -> GuestNeeds:
    def values(path: str, name: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys(filter(None, (element.get(name) for element in definition.findall(path)))))

    cpu, pinned = definition.find("cpu"), re.findall(r"\d+", " ".join(values(".//*[@cpuset]", "cpuset")))
    is_named = cpu is not None and cpu.get("mode") not in HOST_CPU_MODES and bool(cpu.findtext("model"))
    return GuestNeeds(
        name=definition.findtext("name", ""),
        uuid=definition.findtext("uuid", ""),
        virtualization=definition.get("type", ""),
        emulator=definition.findtext("devices/emulator", ""),
        architecture=attribute(definition, "os/type", "arch"),
        cpu=libvirt.render(cpu) if cpu is not None and is_named else "",
        memory_bytes=int(definition.findtext("memory", "0")) * 1024,  # libvirt always prints KiB.
        folder=folder,
        disk_bytes=disk_bytes,
        bridges=(
            *values("devices/interface[@type='bridge']/source", "bridge"),
            *values("devices/interface[@type='direct']/source", "dev"),
        ),
        networks=values("devices/interface[@type='network']/source", "network"),
        firmware=tuple(filter(None, (definition.findtext("os/loader"), *values("devices//rom", "file")))),
        secrets=(*values("devices//secret", "uuid"), *values("devices/tpm/backend/encryption", "secret")),
        filters=values("devices/interface/filterref", "filter"),
        has_tpm=has_tpm,
        uses_huge_pages=definition.find("memoryBacking/hugepages") is not None,
        highest_cpu=max(map(int, pinned), default=0),
    )


def _list_addresses(name: str, definition: Element, *, has_agent: bool) -> list[str]:
    """Return the IPv4 addresses of the guest's virtual network cards, without those of its own containers."""
    cards = {element.get("address") for element in definition.findall("devices/interface/mac")}
    query = ("domifaddr", "--full", "--source", "agent" if has_agent else "arp", "--domain", name)
    rows = re.findall(
        r"([0-9a-f:]{17}) {1,20}ipv4 {1,20}([\d.]{7,15})", libvirt.ask(*query, timeout=_AGENT_TIMEOUT_SECONDS) or ""
    )
    return [address for mac, address in rows if mac in cards and not ip_address(address).is_link_local]


def _find_port(addresses: Sequence[str]) -> tuple[str, int]:
    for address in addresses[:4]:
        for port in _PORTS:
            with suppress(OSError), socket.create_connection((address, port), _CONNECT_TIMEOUT_SECONDS):
                return address, port
    return next(iter(addresses), ""), 0
