"""Configure the interfaces that carry farms: their kernel settings and their multicast memberships.

The original settings are saved in a file in the run directory and restored when the last farm leaves the interface.
"""

import fcntl
import json
import socket
import struct
from collections.abc import Collection, Mapping
from contextlib import nullcontext, suppress
from pathlib import Path

from hasys.linux.netlink import (
    IFINFO,
    IFLA_AF_SPEC,
    IFLA_IFNAME,
    IFLA_INET_CONF,
    RTM_GETLINK,
    RTM_SETLINK,
    Request,
    RouteNetlink,
    attribute,
    attributes,
)
from hasys.model.coded_messages import msg
from hasys.model.farm_names import multicast_mac
from hasys.model.value_class import value_class
from hasys.util.files import replace_file

REQUIRED_SETTINGS = {18: 2, 19: 1, 30: 1}
"""The IPv4 settings that a farm needs, by their numbers in linux/ip.h.

``arp_announce`` and ``arp_ignore`` keep an address on ``lo`` out of ARP. ``drop_unicast_in_l2_multicast`` makes the
node ignore the farm's traffic when the hasys rules are missing, so that it does not answer alongside other nodes.
"""
IPV6_SETTING_PATH = "/proc/sys/net/ipv6/conf/{}/drop_unicast_in_l2_multicast"
_SIOCADDMULTI, _SIOCDELMULTI = 0x8931, 0x8932


@value_class
class _FarmInterface:
    """The original kernel settings and the farm addresses of one network interface that carries a farm."""

    original_settings: Mapping[int, int]
    """The settings from before the first farm was added. The IPv6 setting has the number 0."""
    addresses: frozenset[str]
    """The farm addresses whose multicast MAC address the interface may be subscribed to."""


class FarmInterfaces:
    """Manages the farm interfaces of the network namespace in which it was created. Methods raise ``OSError``."""

    def __init__(self, route: RouteNetlink, state_path: Path) -> None:
        self._route = route
        self._state_path = state_path
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
        self._interfaces = _load_saved_settings(state_path)

    @property
    def has_changes(self) -> bool:
        """Whether any interface differs from its original configuration."""
        return bool(self._interfaces)

    def apply_farm_kernel_settings(self, farms: Mapping[str, Collection[str]]) -> None:
        """Apply the kernel settings that a farm's interfaces need, before the first filter rule is installed.

        ``farms`` maps each interface to the addresses that it will carry.
        """
        current, records = self._read_settings(), dict(self._interfaces)
        for interface in farms.keys() & current.keys():
            old = records.get(interface) or _FarmInterface(
                _with_ipv6_setting(interface, current[interface][1]), frozenset()
            )
            records[interface] = _FarmInterface(old.original_settings, old.addresses.union(farms[interface]))
        self._save_interface_state(records)
        for interface in farms.keys() & current.keys():
            index, settings = current[interface]
            if settings != REQUIRED_SETTINGS:
                self._apply_settings(index, REQUIRED_SETTINGS)
            if any(":" in address for address in farms[interface]):
                Path(IPV6_SETTING_PATH.format(interface)).write_text("1")

    def update_multicast_and_restore_unused(self, farms: Mapping[str, Collection[str]]) -> None:
        """Update the multicast memberships after the last rule is installed, and restore interfaces without a farm."""
        current, records = self._read_settings(), dict[str, _FarmInterface]()
        for interface in self._interfaces.keys() & current.keys():
            record, desired = self._interfaces[interface], frozenset(farms.get(interface, ()))
            for address in record.addresses:
                with suppress(OSError) if address not in desired else nullcontext():  # it may have been recreated
                    self._set_multicast_membership(
                        _SIOCADDMULTI if address in desired else _SIOCDELMULTI, interface, address
                    )
            if desired:
                records[interface] = _FarmInterface(record.original_settings, desired)
            else:
                self._restore_original_settings(interface, current[interface][0], dict(record.original_settings))
        self._save_interface_state(records)

    def _restore_original_settings(self, interface: str, index: int, original: dict[int, int]) -> None:
        if (value := original.pop(0, None)) is not None:
            with suppress(OSError):
                Path(IPV6_SETTING_PATH.format(interface)).write_text(str(value))
        self._apply_settings(index, original)

    def _read_settings(self) -> dict[str, tuple[int, dict[int, int]]]:
        """Return the index and the IPv4 settings, keyed by number, of each interface."""
        result = {}
        for body in self._route.dump(RTM_GETLINK, IFINFO.pack(socket.AF_UNSPEC, 0, 0, 0, 0)):
            attrs = dict(attributes(body[IFINFO.size :]))
            families = dict(attributes(attrs.get(IFLA_AF_SPEC, b"")))
            values = dict(attributes(families.get(socket.AF_INET, b""))).get(IFLA_INET_CONF, b"")
            settings = {
                number: struct.unpack_from("=I", values, 4 * (number - 1))[0] for number in REQUIRED_SETTINGS if values
            }
            if settings:
                result[attrs[IFLA_IFNAME].rstrip(b"\0").decode(errors="replace")] = (
                    IFINFO.unpack_from(body)[2],
                    settings,
                )
        return result

    def _apply_settings(self, index: int, settings: Mapping[int, int]) -> None:
        """Change the settings through netlink, because /proc/sys may be read-only."""
        values = b"".join(attribute(number, struct.pack("=I", value)) for number, value in settings.items())
        spec = attribute(IFLA_AF_SPEC, attribute(socket.AF_INET, attribute(IFLA_INET_CONF, values)))
        (code,) = self._route.change([Request(RTM_SETLINK, 0, IFINFO.pack(socket.AF_UNSPEC, 0, index, 0, 0) + spec)])
        if code:
            raise OSError(code, msg("farm_filter.interface_settings", "cannot configure the interface of a farm"))

    def _set_multicast_membership(self, command: int, interface: str, address: str) -> None:
        """Add or remove a multicast membership.

        The kernel counts a membership that is added this way only once, and keeps it after the process exits.
        """
        request = struct.pack("16sH14s", interface.encode(), socket.AF_UNSPEC, multicast_mac(address))
        fcntl.ioctl(self._socket, command, request)

    def _save_interface_state(self, interfaces: dict[str, _FarmInterface]) -> None:
        if interfaces != self._interfaces:
            content: dict[str, dict[str, object]] = {
                i: {"before": dict(c.original_settings), "heard": sorted(c.addresses)} for i, c in interfaces.items()
            }
            replace_file(self._state_path, json.dumps(content).encode())
            self._interfaces = interfaces

    def close(self) -> None:
        self._socket.close()


def _with_ipv6_setting(interface: str, settings: Mapping[int, int]) -> Mapping[int, int]:
    try:
        return {**settings, 0: int(Path(IPV6_SETTING_PATH.format(interface)).read_text())}
    except OSError, ValueError:  # the kernel has no IPv6
        return settings


def _load_saved_settings(path: Path) -> dict[str, _FarmInterface]:
    """Load the saved state. If the file is missing or unreadable, return nothing, so the current settings stay."""
    try:
        return {
            str(interface): _FarmInterface(
                {int(n): int(v) for n, v in c["before"].items()}, frozenset(map(str, c["heard"]))
            )
            for interface, c in json.loads(path.read_bytes()).items()
        }
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return {}
