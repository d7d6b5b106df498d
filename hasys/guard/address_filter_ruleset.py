"""Generate the nftables table of the address filter, and parse listings of it. This module does no I/O.

The table is of the *netdev* family. Its ingress hook sees a frame before any other part of the host does (DNAT,
connection tracking, ARP), and its egress hook sees a frame last, including frames from packet sockets. Where the egress
hook is missing, :mod:`hasys.guard.output_filter` replaces it.

An address is *filtered* if it is in ``gated4`` or ``gated6``. It is *live* while it is an unexpired element of
``live4`` or ``live6``. An address that is filtered and not live is *blocked*. The address of a farm is never live, but
it may have one of the two permissions that being live implies. ``served4`` and ``served6`` allow IP traffic on every
node that serves some of the clients. ``announced4`` and ``announced6`` allow ARP and neighbor discovery on the one node
that answers for the address. These sets are consulted only for frames that ``live`` does not allow.

There are three kinds of interface:

- On an interface that *carries* an address, nothing for a blocked address comes in and nothing from it goes out, even
  if it is translated.
- On any *other* interface, the same applies because the kernel answers for its addresses on every interface, but only
  to the host's own traffic. Its containers may still reach the address on the node that serves it.
- ``lo`` covers the clients on this node.

A frame that has a blocked address only as its *peer* passes, so clients on a Standby can reach the Active.

The sets store IPv6 addresses as 128-bit numbers, because nftables 1.0.6 cannot match the target of a neighbor
solicitation against a set of addresses. Without the egress hook they store addresses, because nftables 0.9 lists a set
of numbers in a form that it cannot load. Solicitations then pass, and an advertisement is identified by its source,
which Linux sets to the target.
"""

import functools
import ipaddress
import re
import zlib
from collections.abc import Iterable
from enum import StrEnum

from hasys.guard import virtual_mac


class Permission(StrEnum):
    """The kind of traffic that the address filter permits for an address.

    The value is the prefix of the names of its nftables sets.
    """

    ALL = "live"
    SERVE = "served"
    ANNOUNCE = "announced"


BLOCKED4 = "{0} @gated4 {0} != @live4 {0} != @served4"
_BLOCKED6 = "{0} @gated6 {0} != @live6 {0} != @served6"
UNANNOUNCED4 = "{0} @gated4 {0} != @live4 {0} != @announced4"
_UNANNOUNCED6 = "{0} @gated6 {0} != @live6 {0} != @announced6"
_SADDR6, _DADDR6, _TARGET6 = "@nh,64,128", "@nh,192,128", "@th,64,128"
_NEIGHBOR_DISCOVERY = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }"
"""Neighbor discovery runs over IP, so a node that only announces an address must receive and send these messages."""


def ipv6_chains(has_egress_hook: bool) -> dict[str, tuple[str, ...]]:
    """Return the rules that look up IPv6 addresses, by the name of their chain.

    No protocol match may precede a lookup in the same rule: nft would then list a raw offset as ``ip6 daddr``, refuse
    that line when it loads a saved ruleset, and so refuse the whole firewall.
    """
    saddr, daddr, target = (_SADDR6, _DADDR6, _TARGET6) if has_egress_hook else ("ip6 saddr", "ip6 daddr", "ip6 saddr")
    return {
        "neighbours_in": (f"{daddr} @announced6 {_NEIGHBOR_DISCOVERY} return", "drop"),
        "neighbours_out": (f"{saddr} @announced6 {_NEIGHBOR_DISCOVERY} return", "drop"),
        "ipv6_named_in": (_BLOCKED6.format(daddr) + " jump neighbours_in",),
        "ipv6_named_out": (_BLOCKED6.format(saddr) + " jump neighbours_out",),
        "ipv6_other_in": (_BLOCKED6.format(daddr) + " fib daddr type local jump neighbours_in",),
        "ipv6_other_out": (_BLOCKED6.format(saddr) + " fib saddr type local jump neighbours_out",),
        "ipv6_loopback": (_BLOCKED6.format(daddr) + " drop", _BLOCKED6.format(saddr) + " drop"),
        "ipv6_target": (_UNANNOUNCED6.format(target) + " drop",),
    }


_SOLICITATION_IN = "icmpv6 type nd-neighbor-solicit jump ipv6_target"
_CARRIER_IN = (
    BLOCKED4.format("ip daddr") + " drop",
    UNANNOUNCED4.format("arp daddr ip") + " arp saddr ip != @gated4 drop",  # let the Active's gratuitous ARP through
    "meta protocol ip6 jump ipv6_named_in",
)
CARRIER_OUT = (
    BLOCKED4.format("ip saddr") + " drop",
    UNANNOUNCED4.format("arp saddr ip") + " drop",
    "meta protocol ip6 jump ipv6_named_out",
    "icmpv6 type nd-neighbor-advert jump ipv6_target",
)
_OTHER_IN = (
    BLOCKED4.format("ip daddr") + " fib daddr type local drop",
    UNANNOUNCED4.format("arp daddr ip") + " arp saddr ip != @gated4 drop",
    "meta protocol ip6 jump ipv6_other_in",
)
_OTHER_OUT = (
    BLOCKED4.format("ip saddr") + " fib saddr type local drop",
    UNANNOUNCED4.format("arp saddr ip") + " drop",
    "meta protocol ip6 jump ipv6_other_out",
    "icmpv6 type nd-neighbor-advert jump ipv6_target",
)
_LO_IN = (
    BLOCKED4.format("ip daddr") + " drop",
    BLOCKED4.format("ip saddr") + " drop",
    "meta protocol ip6 jump ipv6_loopback",
)

_ELEMENT = re.compile(
    r"(0x[0-9a-f]{32}|0x[0-9a-f]{8}|[0-9a-f]*:[0-9a-f:.]+|\d+\.\d+\.\d+\.\d+)(?: timeout \S+ expires ([0-9a-z]+))?"
)
_DURATION = re.compile(r"(\d+)(ms|d|h|m|s)")
_UNITS_MS = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}


def table_name(instance: str) -> str:
    """Return the table name for an instance, such as ``hasys_demo_n1`` for ``demo-n1``.

    Instance names contain no underscores, so the result is unique.
    """
    return "hasys_" + instance.replace("-", "_")


def format_element(address: str, has_egress_hook: bool = True) -> str:
    """Return the address as it is written in a set."""
    ip = ipaddress.ip_address(address)
    return str(ip) if ip.version == 4 or not has_egress_hook else f"0x{int(ip):032x}"


def permitted_set_name(permission: Permission, address: str) -> str:
    return f"{permission}6" if ":" in address else f"{permission}4"


def filtered_set_name(address: str) -> str:
    return "gated6" if ":" in address else "gated4"


def base_commands(table: str, has_egress_hook: bool = True) -> str:
    """Return the idempotent commands that create the table, its sets and the chain on ``lo``."""
    t = f"netdev {table}"
    return "\n".join((
        f"add table {t}",
        *(set_command(t, f"{name}{version}", has_egress_hook) for name in ("gated", *Permission) for version in (4, 6)),
        f"add set {t} held {{ type mark; flags timeout; }}",
        *(chain_commands(t, name, rules) for name, rules in ipv6_chains(has_egress_hook).items()),
        _base_chain_commands(table, "lo_in", "lo", "ingress", _LO_IN),
    ))  # fmt: skip


def interface_chain_commands(
    table: str,
    interface: str,
    *,
    carries_addresses: bool,
    macs: Iterable[virtual_mac.VirtualMac] = (),
    has_egress_hook: bool = True,
) -> str:
    """Return the commands that create the chains of an interface and replace their rules in one transaction."""
    name = chain_suffix(interface)
    ingress: tuple[str, ...]
    ingress, egress = (_CARRIER_IN, CARRIER_OUT) if carries_addresses else (_OTHER_IN, _OTHER_OUT)
    if not has_egress_hook:
        return _base_chain_commands(table, f"in_{name}", interface, "ingress", ingress)
    ingress = (*ingress, _SOLICITATION_IN) if carries_addresses else ingress
    mac_ingress, mac_egress = virtual_mac.interface_rules(interface, macs)
    return "\n".join((
        _base_chain_commands(table, f"in_{name}", interface, "ingress", (*ingress, *mac_ingress)),
        _base_chain_commands(table, f"out_{name}", interface, "egress", (*egress, *mac_egress)),
    ))  # fmt: skip


def remove_chain_commands(table: str, suffix: str) -> list[str]:
    """Return one command for each chain of an interface that deletes the chain.

    Run them separately, because the kernel may have removed some chains together with the interface.
    """
    return [f"delete chain netdev {table} {d}_{suffix}" for d in ("in", "out")]


def chain_suffix(interface: str) -> str:
    """Return a valid nftables identifier for any interface name."""
    return "i" + re.sub(r"[^A-Za-z0-9]", lambda m: f"_{ord(m[0]):x}_", interface)


def chain_suffixes(listing: str) -> set[str]:
    """Return the suffix of each interface that has an ingress chain in a listing of the table."""
    return set(re.findall(r"^\s*chain in_(\S+) \{", listing, re.MULTILINE))


def is_made_for_egress_hook(listing: str) -> bool:
    """Return whether a listing of the table shows the sets that are used together with the egress hook."""
    return "type ipv6_addr" not in listing


def filter_address_commands(table: str, addresses: Iterable[str], has_egress_hook: bool = True) -> list[str]:
    """Return the commands that add these addresses to the filtered sets."""
    return [
        f"add element netdev {table} {filtered_set_name(a)} {{ {format_element(a, has_egress_hook)} }}"
        for a in addresses
    ]


@functools.lru_cache(maxsize=4096)
def address_key(address: str) -> bytes:
    """Return the address in the binary form in which the kernel stores it in a set."""
    return ipaddress.ip_address(address).packed


def group_mark(group: str) -> int:
    """Return the group's element in the set ``held``, which exists while the kernel carries the group's lease."""
    return zlib.crc32(group.encode()) or 1


FUSE_MARK = 0
"""The element of the set ``held`` that is reserved for the fuse. See :mod:`hasys.guard.address_filter`."""


def parse_element_expiries(listing: str) -> dict[str, int | None]:
    """Return the milliseconds until each element of a listed set expires, or None if it never does.

    The keys are addresses, or group marks in hexadecimal.
    """
    start = listing.find("elements = {")
    result: dict[str, int | None] = {}
    for text, expires in _ELEMENT.findall(listing[start:] if start >= 0 else ""):
        name = str(ipaddress.IPv6Address(int(text, 16))) if len(text) == 34 and text[1] == "x" else text
        name = str(ipaddress.IPv6Address(name)) if ":" in name else name
        result[name] = _parse_milliseconds(expires) if expires else None
    return result


def _parse_milliseconds(text: str) -> int:
    return sum(int(n) * _UNITS_MS[unit] for n, unit in _DURATION.findall(text))


def _base_chain_commands(table: str, name: str, interface: str, hook: str, rules: Iterable[str]) -> str:
    # Run before every other chain on ingress, and after every other chain on egress.
    priority = -500 if hook == "ingress" else 500
    return chain_commands(f"netdev {table}", name, rules, f'{hook} device "{interface}" priority {priority}')


def chain_commands(table: str, name: str, rules: Iterable[str], hook: str = "") -> str:
    """Return the commands that create a chain and replace its rules. ``table`` includes the family."""
    chain = f"{table} {name}"
    head = f"add chain {chain} {{ type filter hook {hook}; policy accept; }}" if hook else f"add chain {chain}"
    return "\n".join((head, f"flush chain {chain}", *(f"add rule {chain} {rule}" for rule in rules)))


def set_command(table: str, name: str, has_egress_hook: bool) -> str:
    """Return the command that creates a set of addresses. ``table`` includes the family."""
    key = "type ipv4_addr" if name.endswith("4") else f"typeof {_TARGET6}" if has_egress_hook else "type ipv6_addr"
    return f"add set {table} {name} {{ {key};{'' if name.startswith('gated') else ' flags timeout;'} }}"
