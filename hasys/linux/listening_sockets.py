"""Read the listening sockets of this machine from ``/proc``."""

import sys
from collections.abc import Iterator
from ipaddress import IPv6Address, ip_address
from pathlib import Path

from hasys.linux import procfs

_TCP_LISTEN, _UDP_UNCONNECTED = "0A", "07"


def read_listening_sockets() -> Iterator[tuple[str, str, int, int]]:
    """Yield the protocol, address, port and inode of every listening socket of this machine."""
    for protocol, state in (("tcp", _TCP_LISTEN), ("udp", _UDP_UNCONNECTED)):
        for table in (protocol, f"{protocol}6"):
            for line in procfs.read_value(Path(f"/proc/net/{table}")).splitlines()[1:]:
                fields = line.split()
                if fields[3] == state:
                    host, _, port = fields[1].partition(":")
                    yield protocol, decode_address(host), int(port, 16), int(fields[9])


def decode_address(text: str) -> str:
    """Decode an address that the kernel prints as 32-bit words in the machine's byte order."""
    words = (int(text[start : start + 8], 16).to_bytes(4, sys.byteorder) for start in range(0, len(text), 8))
    address = ip_address(b"".join(words))
    return str(address.ipv4_mapped or address if isinstance(address, IPv6Address) else address)
