"""Generate the nftables rules that distribute a farm's clients among its nodes. This module does no I/O.

A hash of the client's address and port maps each connection to one of 256 buckets. Each node has four sets of buckets:

- *mine* has the buckets that are open on this node.
- *whole* has the exclusive buckets, in which no other live node has connections.
- *used* has a bucket for as long as one of its connections is on this node.
- *noted* has the buckets whose connections cannot be counted, because there were too many, the host's firewall exempts
  them from tracking, or they predate the table. A bucket stays until none of its connections has sent anything for
  :data:`ESTABLISHED_TIMEOUT_SECONDS`.

The kernel maintains the last two sets by itself. The *inet* table decides which clients are served. The *netdev* table
handles frames to and from the other nodes, before and after the address filter
(:mod:`hasys.guard.address_filter_ruleset`).
"""

import re
import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from hasys.guard.address_filter_ruleset import chain_suffix, format_element
from hasys.guard.fence_plan_entries import FarmEntry, RelayEntry, SharedAddressEntry
from hasys.model.farm_bucket_sets import BUCKET_COUNT
from hasys.model.farm_names import MULTICAST_PROBE_PROTOCOL, multicast_mac

ESTABLISHED_TIMEOUT_SECONDS, CLOSED_TIMEOUT_SECONDS = 10_800, 10
"""How long the kernel tracks an idle connection, and a connection that is closed or was never established.

The first value is longer than the TCP keep-alive time.
"""
MAX_COUNTED_PER_SECOND = 2000
"""The rate of new connections up to which they are counted. Counting a flood would cost more than it is worth."""

_BUCKET_SET_TYPE = "typeof numgen inc mod 256; size 256"  # libnftables 1.0.6 crashes listing a typeof jhash set
_SET_FLAGS = {"used": " flags dynamic;", "noted": " flags dynamic,timeout;"}
_SYN, _SYN_ACK = "tcp flags & (syn|ack|rst) == syn", "tcp flags & (syn|ack) == (syn|ack)"
_BARE_RESET = "tcp flags & (rst|ack) == rst"
"""TCP's answer to a segment of an unknown connection. A refused or aborted connection gets RST together with ACK."""
_RELAYED_MAC = "02:68:61:73:79:73"
"""Source address that marks a frame which a bridge port has already relayed. It is never sent."""
_HOOKS = {
    "closed": "prerouting priority -300",
    "unknown": "prerouting priority -150",
    "answers": "postrouting priority 300",
}
"""The first hook runs after defragmentation and before connection tracking."""


class BucketSetNames(NamedTuple):
    """The names of a group's nftables sets.

    The names include the hash parameters, because a different hash defines different buckets, which must start closed.
    """

    mine: str
    whole: str
    used: str
    noted: str


def bucket_set_names(group: str, entry: SharedAddressEntry) -> BucketSetNames:
    suffix = f"{chain_suffix(group)}_{entry.seed:x}{'s' if entry.sticky else ''}"
    if entry.sticky_ports:
        suffix += f"p{zlib.crc32(_format_ports(entry).encode()):x}"
    return BucketSetNames(f"mine_{suffix}", f"whole_{suffix}", f"used_{suffix}", f"noted_{suffix}")


def kernel_balanced_entries(shared: Mapping[str, Collection[FarmEntry]]) -> dict[str, list[SharedAddressEntry]]:
    """Return the entries, by group, whose clients the kernel distributes instead of a load balancer."""
    by_group = {
        g: [e for e in entries if isinstance(e, SharedAddressEntry) and not e.balanced] for g, entries in shared.items()
    }
    return {group: entries for group, entries in by_group.items() if entries}


def distribution_commands(table: str, shared: Mapping[str, Collection[FarmEntry]], listing: str) -> Iterator[str]:
    """Yield the commands that change the inet table from the state in ``listing`` to the desired state.

    The elements of sets that remain are not changed.
    """
    t = f"inet {table}"
    desired = kernel_balanced_entries(shared)
    sets = {name for group, entries in desired.items() for e in entries for name in bucket_set_names(group, e)}
    chains = {
        name for g, entries in desired.items() for e in entries for name in _address_chains(e, bucket_set_names(g, e))
    }
    if not desired:
        yield from (f"add table {t}", f"delete table {t}")
        return
    yield f"add table {t}"
    for family in ("ip", "ip6"):
        closed = ", ".join(
            f"{state} : {CLOSED_TIMEOUT_SECONDS}" for state in ("syn_sent", "syn_recv", "close", "time_wait")
        )
        policy = f"established : {ESTABLISHED_TIMEOUT_SECONDS}, {closed}"
        yield f"add ct timeout {t} closed_{family} {{ protocol tcp; l3proto {family}; policy = {{ {policy} }}; }}"
    for name in sorted(sets):
        yield f"add set {t} {name} {{ {_BUCKET_SET_TYPE};{_SET_FLAGS.get(name.partition('_')[0], '')} }}"
    yield from (f"add chain {t} {name} {{ type filter hook {hook}; policy accept; }}" for name, hook in _HOOKS.items())
    yield f"flush table {t}"
    yield from (f"delete chain {t} {name}" for name in sorted(_listed_names("chain", listing) - chains - _HOOKS.keys()))
    yield from (f"delete set {t} {name}" for name in sorted(_listed_names("set", listing) - sets))
    yield from (f"add chain {t} {name}" for name in sorted(chains))
    for group, entries in sorted(desired.items()):
        for entry in sorted(entries):
            for name, rules in _address_chains(entry, bucket_set_names(group, entry)).items():
                yield from (f"add rule {t} {name} {rule}" for rule in rules)
    for hook, address_field in zip(_HOOKS, ("daddr", "daddr", "saddr"), strict=True):
        for family in ("ip", "ip6"):
            entries = sorted(
                e for group_entries in desired.values() for e in group_entries if _family(e.address) == family
            )
            jumps = ", ".join(f"{e.address} : jump {_chain_name(hook, e)}" for e in entries)
            if jumps:
                yield f"add rule {t} {hook} {family} {address_field} vmap {{ {jumps} }}"


def relay_commands(table: str, shared: Mapping[str, Collection[FarmEntry]], macs: Mapping[str, bytes]) -> Iterator[str]:
    """Yield the commands that relay a farm's frames to all of its nodes if they reach only this node.

    ``macs`` holds the MAC address of each existing interface.
    """
    t = f"netdev {table}"
    yield from (f"add table {t}", f"delete table {t}")
    entries = _relayed_entries(shared)
    interfaces = sorted({e.interface for e in entries} & macs.keys())
    if interfaces:
        yield f"add table {t}"
    for interface in interfaces:
        own_mac, local_entries = _format_mac(macs[interface]), [e for e in entries if e.interface == interface]
        chains = f"{t} in_{chain_suffix(interface)}", f"{t} out_{chain_suffix(interface)}"
        multicast = sorted({e.address for e in local_entries if isinstance(e, RelayEntry) and e.multicast})
        hooks = ("ingress", "egress") if multicast else ("ingress",)  # Other farms work without the egress hook.
        for chain, hook in zip(chains, hooks, strict=False):
            attachment = f'{hook} device "{interface}" priority {-600 if hook == "ingress" else 400}'
            yield f"add chain {chain} {{ type filter hook {attachment}; policy accept; }}"
        yield f"add rule {chains[0]} ether saddr {_RELAYED_MAC} return"
        for address in sorted({e.address for e in local_entries}):
            yield from (f"add rule {chains[0]} {rule}" for rule in _relay_rules(interface, own_mac, address))
        for address in multicast:
            yield from (f"add rule {chains[1]} {rule}" for rule in _mac_rewrite_rules(macs[interface], address))


def record_used_buckets_commands(table: str, sets: BucketSetNames, buckets: int) -> Iterator[str]:
    """Yield the command that records that these buckets may have connections on this node."""
    if elements := ", ".join(
        f"{n} timeout {ESTABLISHED_TIMEOUT_SECONDS}s" for n in range(BUCKET_COUNT) if buckets >> n & 1
    ):
        yield f"add element inet {table} {sets.noted} {{ {elements} }}"


def port_relay_commands(
    table: str, shared: Mapping[str, Collection[FarmEntry]], bridge: str, mac: bytes, port: str
) -> Iterator[str]:
    """Yield the commands that relay frames early, at a port of the bridge that carries a farm.

    With br_netfilter, the bridge runs the prerouting hooks before its own ingress hook. They would drop the frames of
    other nodes' buckets, or translate their address, before the rules of :func:`relay_commands` could relay them.
    """
    addresses = sorted({e.address for e in _relayed_entries(shared) if e.interface == bridge})
    chain, own_mac = f"netdev {table} port_{chain_suffix(port)}", _format_mac(mac)
    if addresses:
        yield f'add chain {chain} {{ type filter hook ingress device "{port}" priority -600; policy accept; }}'
    for address in addresses:
        if _family(address) == "ip6":
            yield f"add rule {chain} {_neighbor_discovery_match(address)} return"
        yield (
            f"add rule {chain} {_forward_to_multicast_rule(bridge, own_mac, address)} "
            f"ether saddr set {_RELAYED_MAC} ether daddr set {own_mac}"
        )


def arp_filter_commands(table: str, shared: Mapping[str, Collection[FarmEntry]]) -> Iterator[str]:
    """Yield the commands that drop ARP requests for a farm's address that arrive on another interface.

    A client that got an answer there would send its frames to that interface and bypass the relay. The rules use the
    *arp* family because, unlike *netdev*, it knows on which VLAN a request arrived.
    """
    t = f"arp {table}"
    yield from (f"add table {t}", f"delete table {t}")
    entries = {(e.address, e.interface) for e in _relayed_entries(shared) if _family(e.address) == "ip"}
    if entries:
        yield f"add table {t}"
        yield f"add chain {t} asked {{ type filter hook input priority 0; policy accept; }}"
    for address, interface in sorted(entries):
        yield f'add rule {t} asked iifname != "{interface}" arp daddr ip {address} drop'


def _relayed_entries(shared: Mapping[str, Collection[FarmEntry]]) -> list[FarmEntry]:
    return [e for entries in shared.values() for e in entries if isinstance(e, RelayEntry) or not e.balanced]


def _address_chains(entry: SharedAddressEntry, sets: BucketSetNames) -> dict[str, tuple[str, ...]]:
    """Return the rules of each chain of one address."""
    chains = _hashing_chains(entry, sets, is_sticky=entry.sticky)
    if entry.sticky_ports:  # Their packets take a second set of chains, which maps them to the same buckets.
        chains |= _hashing_chains(entry, sets, is_sticky=True, prefix="sticky_")
        for hook, port in zip(_HOOKS, ("dport", "dport", "sport"), strict=True):
            name = _chain_name(hook, entry)
            jumps = (f"{protocol} {port} {_format_ports(entry)} goto sticky_{name}" for protocol in ("tcp", "udp"))
            chains[name] = (*jumps, *chains[name])
    return chains


def _format_ports(entry: SharedAddressEntry) -> str:
    return f"{{ {', '.join(map(str, entry.sticky_ports))} }}"


def _hashing_chains(
    entry: SharedAddressEntry, sets: BucketSetNames, *, is_sticky: bool, prefix: str = ""
) -> dict[str, tuple[str, ...]]:
    """Return the chains for the packets that are hashed in one way. Their names begin with ``prefix``."""
    ip = _family(entry.address)
    client = f"{ip} saddr" if is_sticky else f"{ip} saddr . th sport"
    client_out = f"{ip} daddr" if is_sticky else f"{ip} daddr . th dport"
    bucket, bucket_out, bucket_of_ping = (
        f"jhash {key} mod 256 seed 0x{entry.seed:x}" for key in (client, client_out, f"{ip} saddr")
    )
    icmp = "icmp" if ip == "ip" else "icmpv6"
    from_others, to_others = f'iifname != "{entry.interface}" return', f'oifname != "{entry.interface}" return'
    closed = (
        from_others,
        # With br_netfilter, this chain sees a multicast probe before the agent does. The IP stack discards it later.
        f"meta l4proto {MULTICAST_PROBE_PROTOCOL} return",
        "meta pkttype set host",  # TCP ignores frames sent to a multicast MAC address
        f"{_SYN} {bucket} != @{sets.mine} drop",
        f"meta l4proto udp {bucket} != @{sets.mine} drop",
        f"{icmp} type echo-request {bucket_of_ping} != @{sets.mine} drop",
        f"meta l4proto != {{ tcp, udp, {'icmp' if ip == 'ip' else 'ipv6-icmp'} }} drop",
    )
    count = prefix + _chain_name("counted", entry)
    unknown = (
        from_others,
        "meta l4proto != tcp return",
        f'{_SYN} ct timeout set "closed_{ip}"',
        f"{_SYN} goto {count}",
        "ct state established return",
        f"{bucket} @{sets.whole} goto {count}",  # the stack resets it if it is unknown there too
        # Connection tracking cannot tell which node owns this segment, so TCP decides. If TCP answers with a reset, the
        # reset is dropped on the way out.
        f"{bucket} @{sets.mine} return",
        f"ct state untracked {bucket} @{sets.noted} fib daddr type local return",
        "drop",
    )
    flooded = f"limit rate over {MAX_COUNTED_PER_SECOND}/second burst {MAX_COUNTED_PER_SECOND} packets"
    counted = (
        f"{flooded} update @{sets.noted} {{ {bucket} timeout {ESTABLISHED_TIMEOUT_SECONDS}s }} return",
        f"add @{sets.used} {{ {bucket} ct count over 0 }}",
    )
    answers = (
        to_others,
        "meta l4proto != tcp return",
        # The connection was half open when its bucket moved, so the client is about to get an answer from another node.
        f"{_SYN_ACK} {bucket_out} != @{sets.mine} drop",
        f"{_BARE_RESET} ct status assured return",
        f"{_BARE_RESET} {bucket_out} != @{sets.whole} drop",  # the connection may be on another node
        "tcp flags & rst == rst return",
        f"ct state established {bucket_out} != @{sets.noted} return",
        f"update @{sets.noted} {{ {bucket_out} timeout {ESTABLISHED_TIMEOUT_SECONDS}s }}",
    )
    hooked = {
        prefix + _chain_name(hook, entry): rules for hook, rules in zip(_HOOKS, (closed, unknown, answers), strict=True)
    }
    return {count: counted, **hooked}


def _relay_rules(interface: str, own_mac: str, address: str) -> Iterator[str]:
    ip, farm_mac = _family(address), _format_mac(multicast_mac(address))
    if ip == "ip6":
        # This must happen before the inet rules, because IPv6 applies its own drop setting before it runs them.
        yield f"ip6 daddr {address} ether daddr {farm_mac} meta pkttype set host"
        yield f"{_neighbor_discovery_match(address)} return"
    yield _forward_to_multicast_rule(interface, own_mac, address)


def _neighbor_discovery_match(address: str) -> str:
    return f"ip6 daddr {address} icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }}"


def _forward_to_multicast_rule(interface: str, own_mac: str, address: str) -> str:
    """Return a rule that sends a frame for this node's own hardware address on to the farm's multicast address."""
    match, farm_mac = f"ether daddr {own_mac} {_family(address)} daddr {address}", _format_mac(multicast_mac(address))
    return f'{match} ether saddr set {own_mac} ether daddr set {farm_mac} dup to "{interface}"'


def _mac_rewrite_rules(own_mac: bytes, address: str) -> Iterator[str]:
    """Yield the rules that replace this node's MAC address with the farm's multicast address in ARP and NDP."""
    farm_mac = multicast_mac(address)
    if _family(address) == "ip":
        yield f"arp saddr ip {address} arp saddr ether set {_format_mac(farm_mac)}"
        return
    # Nothing recomputes the checksum, so 16 reserved bits of the message compensate for the difference.
    difference = (sum(_mac_words(own_mac)) - sum(_mac_words(farm_mac))) % 0xFFFF
    rewrite = f"@th,48,16 set 0x{difference:04x} @th,208,48 set 0x{farm_mac.hex()}"
    # The first option has a type (1 in a solicitation, 2 in an advertisement), a length and the MAC address.
    yield f"icmpv6 type nd-neighbor-advert @th,64,128 {format_element(address)} @th,192,16 0x0201 {rewrite}"
    yield f"ip6 saddr {address} icmpv6 type nd-neighbor-solicit @th,192,16 0x0101 {rewrite}"


def _mac_words(mac: bytes) -> Iterable[int]:
    return (int.from_bytes(mac[i : i + 2], "big") for i in (0, 2, 4))


def _chain_name(hook: str, entry: SharedAddressEntry) -> str:
    return f"{hook}_{chain_suffix(entry.address)}"


def _family(address: str) -> str:
    return "ip6" if ":" in address else "ip"


def _format_mac(mac: bytes) -> str:
    return mac.hex(":")


def _listed_names(kind: str, listing: str) -> set[str]:
    return set(re.findall(rf"^\s*{kind} (\S+) \{{", listing, re.MULTILINE))
