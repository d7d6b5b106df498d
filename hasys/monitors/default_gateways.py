"""Read the default gateways of each interface from the main routing table.

The sources are /proc/net/route and /proc/net/ipv6_route; see proc(5).
"""

import ipaddress
import threading
from collections.abc import Iterator
from pathlib import Path

from hasys.util.files import read_or_empty

PROC_NET_DIR = Path("/proc/thread-self/net")
_ROUTE_FILES = ("route", "ipv6_route")
POLL_SECONDS = 1.0
"""The interval at which the routing tables are read."""
_RTF_UP, _RTF_GATEWAY = 0x1, 0x2


def read_gateways(directory: Path = PROC_NET_DIR) -> dict[str, tuple[str, ...]]:
    """Return the gateways of the default routes, by interface. A kernel without IPv6 has only the IPv4 file."""
    gateways: dict[str, list[str]] = {}
    for interface, address in (
        *_parse_ipv4_gateways(_read_rows(directory / _ROUTE_FILES[0])),
        *_parse_ipv6_gateways(_read_rows(directory / _ROUTE_FILES[1])),
    ):
        gateways.setdefault(interface, []).append(address)
    return {interface: tuple(sorted(set(addresses))) for interface, addresses in gateways.items()}


def wait_for_change(
    current: dict[str, tuple[str, ...]], stop: threading.Event, directory: Path = PROC_NET_DIR
) -> dict[str, tuple[str, ...]]:
    """Block until the gateways differ from ``current`` or ``stop`` is set, and return the gateways."""
    digest = 0
    while not stop.wait(POLL_SECONDS):
        previous_digest, digest = digest, hash(tuple(read_or_empty(directory / name) for name in _ROUTE_FILES))
        if digest != previous_digest and (gateways := read_gateways(directory)) != current:
            return gateways
    return current


def _read_rows(path: Path) -> list[list[str]]:
    return [line.split() for line in read_or_empty(path).decode("ascii").splitlines()]


def _parse_ipv4_gateways(rows: list[list[str]]) -> Iterator[tuple[str, str]]:
    for interface, destination, gateway, flags, _, _, _, mask, *_ in rows[1:]:
        if int(destination, 16) == int(mask, 16) == 0 and int(flags, 16) & _RTF_UP and int(flags, 16) & _RTF_GATEWAY:
            packed = int(gateway, 16).to_bytes(4, "little")  # host byte order on x86-64 and arm64
            yield interface, str(ipaddress.IPv4Address(packed))


def _parse_ipv6_gateways(rows: list[list[str]]) -> Iterator[tuple[str, str]]:
    for destination, length, _, _, gateway, _, _, _, flags, interface in rows:
        is_default = int(destination, 16) == int(length, 16) == 0
        if is_default and int(flags, 16) & _RTF_UP and int(flags, 16) & _RTF_GATEWAY:
            yield interface, str(ipaddress.IPv6Address(bytes.fromhex(gateway)))
