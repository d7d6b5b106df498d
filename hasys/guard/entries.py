"""Entries of a plan: what the agent may leave on the machine, and the guard must be able to undo."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from hasys.guard import fields
from hasys.guard.fields import BadMessage

_DEVICE = re.compile(r"\d{1,10}:\d{1,10}")
_INTERFACE = re.compile(r"^[^\s/\"\\{};,*$@:]{1,15}$")


@dataclass(frozen=True, slots=True, order=True)
class Address:
    """One virtual address on one interface. ``address`` has no prefix length and is in canonical spelling."""

    interface: str
    address: str


@dataclass(frozen=True, slots=True, order=True)
class AddressEntry:
    """Plan entry: this resource may put the address on the interface; undone by deleting it there."""

    interface: str
    address: str
    resource: str

    @property
    def key(self) -> Address:
        return Address(self.interface, self.address)

    def to_json(self) -> dict[str, Any]:
        return {"kind": "address", "interface": self.interface, "address": self.address, "resource": self.resource}


@dataclass(frozen=True, slots=True, order=True)
class CgroupEntry:
    """Plan entry: this resource may run processes in the cgroup; undone by killing the cgroup. ``path`` is absolute."""

    path: str
    resource: str

    def to_json(self) -> dict[str, Any]:
        return {"kind": "cgroup", "path": self.path, "resource": self.resource}


@dataclass(frozen=True, slots=True, order=True)
class MountEntry:
    """Plan entry: this resource may mount the device at ``path``; undone when the kernel has let go of the disk."""

    device: str
    path: str
    resource: str
    number: str = ""
    """``major:minor`` that the device had before it was mounted. Empty: an older agent, or there was none."""
    seq: int = 0
    """The kernel's serial number of the disk, as :class:`hasys.disks.device.Disk` has it."""
    permitted: bool = field(default=True, compare=False)
    """Not of the message: the guard marks what it never permitted. There only a mount that can be seen counts."""

    def covers(self, other: PlanEntry) -> bool:
        """The same mount, and nothing that the other one knows of the device is missing here."""
        return (
            isinstance(other, MountEntry)
            and (self.device, self.path) == (other.device, other.path)
            and (other.number, other.seq) in (("", 0), (self.number, self.seq))
        )

    def to_json(self) -> dict[str, Any]:
        identity = {"number": self.number, "seq": self.seq} if self.number else {}
        return {"kind": "mount", "device": self.device, "path": self.path, "resource": self.resource, **identity}


@dataclass(frozen=True, slots=True, order=True)
class FuseEntry:
    """Plan entry: this resource may serve a file system at ``path`` by a process of its own; undone by aborting it."""

    path: str
    resource: str

    def to_json(self) -> dict[str, Any]:
        return {"kind": "fuse", "path": self.path, "resource": self.resource}


@dataclass(frozen=True, slots=True, order=True)
class SharedEntry:
    """Plan entry: this resource may serve its part of the clients of an address that a farm's other nodes serve too.
    The address is on ``lo``, clients come by the interface; undone by deleting it on ``lo``."""

    interface: str
    address: str
    resource: str
    seed: int
    """Of the hash that gives each client a bucket: the same on all nodes."""
    sticky: bool = False
    """The hash knows the client's address alone, not its port."""
    balanced: bool = False
    """A load balancer in front shares the clients: this node serves all that come."""

    @property
    def key(self) -> Address:
        return Address(self.interface, self.address)

    def to_json(self) -> dict[str, Any]:
        location = {"interface": self.interface, "address": self.address, "resource": self.resource}
        hashing = {"seed": self.seed, "sticky": self.sticky, "balanced": self.balanced}
        return {"kind": "shared", **location, **hashing}


@dataclass(frozen=True, slots=True, order=True)
class RelayEntry:
    """Plan entry: this resource may answer for a farm's address on the interface, and pass its frames on to the other
    nodes; undone by deleting the address there."""

    interface: str
    address: str
    resource: str
    multicast: bool = False
    """Its answers name the farm's multicast address, so that the network passes the frames on, and not this node."""

    def to_json(self) -> dict[str, Any]:
        location = {"interface": self.interface, "address": self.address, "resource": self.resource}
        return {"kind": "relay", **location, "multicast": self.multicast}

    @property
    def key(self) -> Address:
        return Address(self.interface, self.address)


FarmEntry: TypeAlias = SharedEntry | RelayEntry
AnyAddress: TypeAlias = AddressEntry | SharedEntry | RelayEntry
"""What puts a virtual address on this machine."""
PlanEntry: TypeAlias = AddressEntry | CgroupEntry | MountEntry | FuseEntry | SharedEntry | RelayEntry


def parse_address(interface: object, text: object, where: str = "address") -> Address:
    """A checked address; a prefix length is accepted and dropped. Raises :class:`BadMessage`."""
    if not isinstance(interface, str) or not _INTERFACE.match(interface) or not interface.isprintable():
        raise BadMessage(f"{where}.interface: {fields.safe_repr(interface)} is no interface name")
    if not isinstance(text, str) or "%" in text:
        raise BadMessage(f"{where}.address: {fields.safe_repr(text)} is no IP address")
    try:
        return Address(interface, str(ipaddress.ip_interface(text).ip))
    except ValueError:
        raise BadMessage(f"{where}.address: {fields.safe_repr(text)} is no IP address") from None


def entry_from_json(raw: Mapping[str, Any], where: str) -> PlanEntry:
    """Raises :class:`BadMessage` naming the field."""
    resource = fields.get_name(raw, "resource", where + ".")
    match raw.get("kind"):
        case "address":
            parsed = parse_address(raw.get("interface"), raw.get("address"), where)
            return AddressEntry(parsed.interface, parsed.address, resource)
        case "cgroup":
            return CgroupEntry(fields.get_path(raw, "path", f"{where}.path"), resource)
        case "mount":
            device = fields.get_path(raw, "device", f"{where}.device")
            number, seq = raw.get("number", ""), fields.get_number(raw, "seq") if "seq" in raw else 0
            if not isinstance(number, str) or (number and not _DEVICE.fullmatch(number)):
                raise BadMessage(f"{where}.number: {fields.safe_repr(number)} is no device number")
            return MountEntry(device, fields.get_path(raw, "path", f"{where}.path"), resource, number, seq)
        case "fuse":
            return FuseEntry(fields.get_path(raw, "path", f"{where}.path"), resource)
        case "shared":
            parsed, seed = (
                parse_address(raw.get("interface"), raw.get("address"), where),
                fields.get_number(raw, "seed"),
            )
            sticky, balanced = raw.get("sticky") is True, raw.get("balanced") is True
            return SharedEntry(parsed.interface, parsed.address, resource, seed, sticky, balanced)
        case "relay":
            parsed = parse_address(raw.get("interface"), raw.get("address"), where)
            return RelayEntry(parsed.interface, parsed.address, resource, raw.get("multicast") is True)
        case other:
            raise BadMessage(
                f"{where}.kind: {fields.safe_repr(other)} is unknown: use address, cgroup, mount, fuse, shared or relay"
            )
