"""Convert IP addresses to their canonical form."""

import ipaddress
from functools import lru_cache


@lru_cache(maxsize=4096)  # The agent calls this repeatedly for each of hundreds of addresses.
def strip_prefix_length(address: str) -> str:
    """Return a value such as ``10.0.0.1/24`` in canonical form, without its prefix length.

    Raise ``ValueError`` if it is not an address.
    """
    return str(ipaddress.ip_interface(address).ip)
