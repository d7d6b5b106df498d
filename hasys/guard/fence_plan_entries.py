"""The entries of a plan, each of which describes something that the agent may create and the guard must undo."""

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Any

from hasys.guard import json_fields
from hasys.guard.json_fields import BadMessage
from hasys.model.value_class import ordered_value_class
from hasys.model.virtual_mac import is_unicast_mac

_DEVICE = re.compile(r"\d{1,10}:\d{1,10}")
_INTERFACE = re.compile(r"^[^\s/\"\\{};,*$@:]{1,15}$")


@ordered_value_class
class Address:
    """A virtual address on an interface. ``address`` is in canonical form and has no prefix length."""

    interface: str
    address: str


@ordered_value_class
class AddressEntry:
    """A resource may add the address to the interface. The guard undoes this by deleting the address."""

    interface: str
    address: str
    resource: str
    mac: str = ""
    """The virtual MAC address, or "" if the address uses that of the interface."""

    @property
    def key(self) -> Address:
        return Address(self.interface, self.address)

    def to_json(self) -> dict[str, Any]:
        location = {"interface": self.interface, "address": self.address, "resource": self.resource}
        return {"kind": "address", **location, **({"mac": self.mac} if self.mac else {})}


@ordered_value_class
class CgroupEntry:
    """A resource may run processes in the cgroup at the absolute ``path``. The guard undoes this by killing them."""

    path: str
    resource: str

    def to_json(self) -> dict[str, Any]:
        return {"kind": "cgroup", "path": self.path, "resource": self.resource}


@ordered_value_class
class MountEntry:
    """A resource may mount the device at ``path``. This is undone once the kernel has released the disk."""

    device: str
    path: str
    resource: str
    number: str = ""
    """The ``major:minor`` number of the device before it was mounted.

    It is empty if the agent is of an older version or the device did not exist.
    """
    seq: int = 0
    """The kernel's sequence number of the disk, as in :class:`hasys.linux.disks.device.Disk`."""
    permitted: bool = field(default=True, compare=False)
    """False if the guard never permitted the mount, in which case only a visible mount counts.

    The guard sets this field itself. It is not part of the message.
    """

    def covers(self, other: PlanEntry) -> bool:
        """Return whether ``other`` is the same mount and has no device details that this entry lacks."""
        return (
            isinstance(other, MountEntry)
            and (self.device, self.path) == (other.device, other.path)
            and (other.number, other.seq) in (("", 0), (self.number, self.seq))
        )

    def to_json(self) -> dict[str, Any]:
        identity = {"number": self.number, "seq": self.seq} if self.number else {}
        return {"kind": "mount", "device": self.device, "path": self.path, "resource": self.resource, **identity}


@ordered_value_class
class FuseEntry:
    """A resource may serve a FUSE file system at ``path``. The guard undoes this by aborting the file system."""

    path: str
    resource: str

    def to_json(self) -> dict[str, Any]:
        return {"kind": "fuse", "path": self.path, "resource": self.resource}


@ordered_value_class
class StopEntry:
    """A resource may leave something that only its stop command undoes.

    ``path`` is its marker (:mod:`hasys.util.stop_markers`). The guard requests the stop from the agent, and waits.
    """

    path: str
    resource: str

    def to_json(self) -> dict[str, Any]:
        return {"kind": "stop", "path": self.path, "resource": self.resource}


@ordered_value_class
class SharedAddressEntry:
    """A resource may serve its share of the clients of an address that the other nodes of a farm also serve.

    The address is on ``lo``, and clients arrive through ``interface``. The guard undoes this by deleting the address
    from ``lo``.
    """

    interface: str
    address: str
    resource: str
    seed: int
    """The seed of the hash that maps each client to a bucket. It is the same on all nodes."""
    sticky: bool = False
    """Whether the hash uses only the client's address and ignores its port."""
    balanced: bool = False
    """Whether an external load balancer distributes the clients, so that this node serves every client that arrives."""
    sticky_ports: tuple[int, ...] = ()
    """The ports of the service, in ascending order, for which the hash is that of ``sticky``."""

    @property
    def key(self) -> Address:
        return Address(self.interface, self.address)

    def to_json(self) -> dict[str, Any]:
        location = {"interface": self.interface, "address": self.address, "resource": self.resource}
        hashing = {"seed": self.seed, "sticky": self.sticky, "balanced": self.balanced}
        if self.sticky_ports:  # An older guard refuses this kind. It would ignore a field, and hash unlike its peers.
            return {"kind": "shared-by-port", **location, **hashing, "ports": list(self.sticky_ports)}
        return {"kind": "shared", **location, **hashing}


@ordered_value_class
class RelayEntry:
    """A resource may answer for a farm's address on the interface and relay its frames to the other nodes.

    The guard undoes this by deleting the address from the interface.
    """

    interface: str
    address: str
    resource: str
    multicast: bool = False
    """Whether answers name the farm's multicast MAC address, so that the network distributes the frames instead."""

    def to_json(self) -> dict[str, Any]:
        location = {"interface": self.interface, "address": self.address, "resource": self.resource}
        return {"kind": "relay", **location, "multicast": self.multicast}

    @property
    def key(self) -> Address:
        return Address(self.interface, self.address)


FarmEntry = SharedAddressEntry | RelayEntry
AnyAddress = AddressEntry | SharedAddressEntry | RelayEntry
"""An entry that puts a virtual address on this machine."""
type PlanEntry = AddressEntry | CgroupEntry | MountEntry | FuseEntry | StopEntry | SharedAddressEntry | RelayEntry


def parse_address(interface: object, text: object, where: str = "address") -> Address:
    """Validate an interface and an address, dropping any prefix length. Raise :class:`BadMessage` if invalid."""
    if not isinstance(interface, str) or not _INTERFACE.match(interface) or not interface.isprintable():
        raise BadMessage(f"{where}.interface: {json_fields.safe_repr(interface)} is not a valid interface name")
    if not isinstance(text, str) or "%" in text:
        raise BadMessage(f"{where}.address: {json_fields.safe_repr(text)} is not a valid IP address")
    try:
        return Address(interface, str(ipaddress.ip_interface(text).ip))
    except ValueError:
        raise BadMessage(f"{where}.address: {json_fields.safe_repr(text)} is not a valid IP address") from None


def entry_from_json(raw: Mapping[str, Any], where: str) -> PlanEntry:
    """Parse a plan entry. Raise :class:`BadMessage`, naming the invalid field."""
    resource = json_fields.get_name(raw, "resource", where + ".")
    match raw.get("kind"):
        case "address":
            parsed = parse_address(raw.get("interface"), raw.get("address"), where)
            mac = raw.get("mac", "")
            if not isinstance(mac, str) or (mac and not is_unicast_mac(mac)):
                raise BadMessage(f"{where}.mac: {json_fields.safe_repr(mac)} is not a valid MAC address")
            return AddressEntry(parsed.interface, parsed.address, resource, mac)
        case "cgroup":
            return CgroupEntry(json_fields.get_path(raw, "path", f"{where}.path"), resource)
        case "mount":
            device = json_fields.get_path(raw, "device", f"{where}.device")
            number, seq = raw.get("number", ""), json_fields.get_number(raw, "seq") if "seq" in raw else 0
            if not isinstance(number, str) or (number and not _DEVICE.fullmatch(number)):
                raise BadMessage(f"{where}.number: {json_fields.safe_repr(number)} is not a valid device number")
            return MountEntry(device, json_fields.get_path(raw, "path", f"{where}.path"), resource, number, seq)
        case "fuse":
            return FuseEntry(json_fields.get_path(raw, "path", f"{where}.path"), resource)
        case "stop":
            return StopEntry(json_fields.get_path(raw, "path", f"{where}.path"), resource)
        case "shared" | "shared-by-port":
            parsed, seed = (
                parse_address(raw.get("interface"), raw.get("address"), where),
                json_fields.get_number(raw, "seed"),
            )
            sticky, balanced = raw.get("sticky") is True, raw.get("balanced") is True
            ports = raw.get("ports", [])
            if not isinstance(ports, list) or not all(json_fields.is_bounded_integer(p) and p < 2**16 for p in ports):
                raise BadMessage(f"{where}.ports: {json_fields.safe_repr(ports)} is not a list of ports")
            return SharedAddressEntry(parsed.interface, parsed.address, resource, seed, sticky, balanced, tuple(ports))
        case "relay":
            parsed = parse_address(raw.get("interface"), raw.get("address"), where)
            return RelayEntry(parsed.interface, parsed.address, resource, raw.get("multicast") is True)
        case other:
            raise BadMessage(
                f"{where}.kind: {json_fields.safe_repr(other)} is unknown: use address, cgroup, mount, fuse, "
                "stop, shared or relay"
            )


def rewrites_frames(entry: object) -> bool:
    """Return whether an entry needs the MAC address in outgoing frames to be replaced."""
    return (isinstance(entry, AddressEntry) and bool(entry.mac)) or (isinstance(entry, RelayEntry) and entry.multicast)
