"""Generate the rules that replace the netdev egress hook where the kernel or libnftables lacks it.

Outgoing packets are then filtered in an *inet* table after source NAT, and outgoing ARP messages in an *arp* table. A
set belongs to one table, so both tables have their own copies of the address sets. Every transaction changes all copies
together. This module does no I/O. See docs/development/architecture/fencing.md.

Neither table sees the frames of packet sockets. The agent therefore writes its announcements to ``lo`` with a mark that
names the interface. A chain on the ingress hook of ``lo`` checks the lease and forwards them to that interface.
"""

import zlib
from collections.abc import Collection, Iterable, Iterator

from hasys.guard import address_filter_ruleset as rules
from hasys.guard.nft_elements import ARP, INET, ElementOperation, TableId

FAMILY_NAMES = {INET: "inet", ARP: "arp"}
_SETS = {
    INET: frozenset(f"{name}{version}" for name in ("gated", *rules.Permission) for version in (4, 6)),
    ARP: frozenset(f"{name}4" for name in ("gated", rules.Permission.ALL, rules.Permission.ANNOUNCE)),
}
_IPV6_CHAINS = ("neighbours_out", "ipv6_named_out", "ipv6_other_out", "ipv6_target")
_CARRIER = (rules.BLOCKED4.format("ip saddr") + " drop", "meta nfproto ipv6 jump ipv6_named_out")
_OTHER = (
    rules.BLOCKED4.format("ip saddr") + " fib saddr type local drop",
    "meta nfproto ipv6 jump ipv6_other_out",
)


def table_name(main_table: str) -> str:
    """Return the name of both tables, given that of the netdev table. No instance name contains a dot."""
    return f"{main_table}.out"


def table_ids(main_table: str) -> tuple[TableId, ...]:
    return tuple(TableId(family, table_name(main_table)) for family in FAMILY_NAMES)


def qualified_names(main_table: str) -> tuple[str, ...]:
    """Return the family and the name of each table, as nft commands write them."""
    return tuple(f"{family} {table_name(main_table)}" for family in FAMILY_NAMES.values())


def copies_of_set(main_table: str, set_name: str) -> list[TableId]:
    """Return the tables that have a copy of a set of the netdev table."""
    return [table for table in table_ids(main_table) if set_name in _SETS[table.family]]


def with_copies(main_table: str, operations: Collection[ElementOperation]) -> list[ElementOperation]:
    """Return the operations, followed by the same operations on the copies of their sets."""
    return [
        *operations,
        *(o._replace(table=table) for o in operations for table in copies_of_set(main_table, o.set_name)),
    ]


def announcement_mark(interface: str) -> int:
    """Return the packet mark with which a frame on ``lo`` asks to be forwarded to an interface."""
    return zlib.crc32(f"hasys {interface}".encode()) or 1


def commands(main_table: str, address_interfaces: Collection[str], addresses: Iterable[str]) -> Iterator[str]:
    """Yield the idempotent commands that create the tables, replace their rules, and filter the addresses.

    The netdev table and its sets must exist.
    """
    inet, arp = qualified_names(main_table)
    for family, table in zip(FAMILY_NAMES, (inet, arp), strict=True):
        yield f"add table {table}"
        yield from (rules.set_command(table, name, has_egress_hook=False) for name in sorted(_SETS[family]))
    for address in addresses:
        name = rules.filtered_set_name(address)
        for copy in copies_of_set(main_table, name):
            yield f"add element {FAMILY_NAMES[copy.family]} {copy.name} {name} {{ {address} }}"
    yield from (
        rules.chain_commands(inet, name, rules.ipv6_chains(has_egress_hook=False)[name]) for name in _IPV6_CHAINS
    )
    yield rules.chain_commands(inet, "carrier", _CARRIER)
    yield rules.chain_commands(inet, "other", _OTHER)
    carriers = [f'oifname "{interface}" goto carrier' for interface in sorted(address_interfaces)]
    dispatch = (
        'oifname "lo" return',  # The netdev table covers it.
        # With br_netfilter, the hook also sees frames that only cross a bridge, such as the Active's to a guest.
        'meta oifkind "bridge" goto other',
        *carriers,
        "goto other",
    )
    yield rules.chain_commands(inet, "leaving", dispatch, "postrouting priority 500")
    # The output hook sees only the node's own packets, so it can treat a bridge like any other interface.
    own_packets = ("icmpv6 type nd-neighbor-advert jump ipv6_target", *carriers)
    yield rules.chain_commands(inet, "sent", own_packets, "output priority 500")
    yield rules.chain_commands(
        arp, "sent", (rules.UNANNOUNCED4.format("arp saddr ip") + " drop",), "output priority 500"
    )
    yield from _announcement_commands(f"netdev {main_table}", address_interfaces)


def _announcement_commands(table: str, interfaces: Collection[str]) -> Iterator[str]:
    forwarding = (
        f"meta mark 0x{announcement_mark(interface):08x} {action}"
        for interface in sorted(interfaces)
        for action in ("jump announcement_check", f'fwd to "{interface}"')
    )
    yield rules.chain_commands(table, "announcement_check", rules.CARRIER_OUT)
    yield rules.chain_commands(table, "announcements", forwarding, 'ingress device "lo" priority -600')
