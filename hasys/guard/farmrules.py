"""The text of the tables that share a farm's clients among its nodes. Pure.

A hash of the client's address and port gives each connection one of 256 buckets, and each node has sets of them: *mine*
are open here, and *whole* are those of which no other living node has connections. Two more the kernel keeps by itself:
*used* has a bucket as long as one of its connections is here. *noted* has the buckets whose connections cannot be
counted (there were too many, the host's firewall exempts them from tracking, or they predate the table) until none of
them has sent anything for :data:`ESTABLISHED` seconds.

Family *inet*: who of the clients is served. Family *netdev*: frames on their way from and to the other nodes, before
and behind the gate (:mod:`hasys.guard.ruleset`).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from hasys.guard.entries import FarmEntry, RelayEntry, SharedEntry
from hasys.guard.ruleset import chain_suffix, element
from hasys.model.buckets import BUCKETS
from hasys.model.farms import GREETING_PROTOCOL, multicast_mac

ESTABLISHED, CLOSED = 10_800, 10
"""Seconds for which the kernel remembers a silent connection, longer than TCP looks whether its other end lives, and
one that is closed or was never open."""
COUNTED = 2000
"""New connections per second that are counted: with a flood of them that would cost more than it is worth."""

_BUCKET = "typeof numgen inc mod 256; size 256"  # a set of typeof jhash crashes libnftables 1.0.6 when it is listed
_FLAGS = {"used": " flags dynamic;", "noted": " flags dynamic,timeout;"}
_SYN, _SYN_ACK = "tcp flags & (syn|ack|rst) == syn", "tcp flags & (syn|ack) == (syn|ack)"
_BARE_RESET = "tcp flags & (rst|ack) == rst"
"""TCP's answer to a segment of an unknown connection. A refused or aborted connection gets RST together with ACK."""
_RELAYED = "02:68:61:73:79:73"
"""Source address that marks a frame which a bridge port has already relayed. It is never sent."""
_HOOKS = {
    "closed": "prerouting priority -300",
    "unknown": "prerouting priority -150",
    "answers": "postrouting priority 300",
}
"""The first before connection tracking, and behind what puts fragments together."""


class Sets(NamedTuple):
    """Names of a group's sets. They name the hash too: buckets of another one are other buckets, and begin closed."""

    mine: str
    whole: str
    used: str
    noted: str


def sets_of(group: str, entry: SharedEntry) -> Sets:
    hashed = f"{chain_suffix(group)}_{entry.seed:x}{'s' if entry.sticky else ''}"
    return Sets(f"mine_{hashed}", f"whole_{hashed}", f"used_{hashed}", f"noted_{hashed}")


def filtered(shared: Mapping[str, Collection[FarmEntry]]) -> dict[str, list[SharedEntry]]:
    """Those whose clients are shared by the kernel."""
    found = {g: [e for e in entries if isinstance(e, SharedEntry) and not e.balanced] for g, entries in shared.items()}
    return {group: entries for group, entries in found.items() if entries}


def sharing(table: str, shared: Mapping[str, Collection[FarmEntry]], before: str) -> Iterator[str]:
    """From what a listing ``before`` shows to what is wanted; elements of sets that stay are not touched."""
    t = f"inet {table}"
    wanted = filtered(shared)
    sets = {name for group, entries in wanted.items() for e in entries for name in sets_of(group, e)}
    chains = {name for g, entries in wanted.items() for e in entries for name in _rules(e, sets_of(g, e))}
    if not wanted:
        yield from (f"add table {t}", f"delete table {t}")
        return
    yield f"add table {t}"
    for family in ("ip", "ip6"):
        closed = ", ".join(f"{state} : {CLOSED}" for state in ("syn_sent", "syn_recv", "close", "time_wait"))
        policy = f"established : {ESTABLISHED}, {closed}"
        yield f"add ct timeout {t} closed_{family} {{ protocol tcp; l3proto {family}; policy = {{ {policy} }}; }}"
    for name in sorted(sets):
        yield f"add set {t} {name} {{ {_BUCKET};{_FLAGS.get(name.partition('_')[0], '')} }}"
    yield from (f"add chain {t} {name} {{ type filter hook {hook}; policy accept; }}" for name, hook in _HOOKS.items())
    yield f"flush table {t}"
    yield from (f"delete chain {t} {name}" for name in sorted(_named("chain", before) - chains - _HOOKS.keys()))
    yield from (f"delete set {t} {name}" for name in sorted(_named("set", before) - sets))
    yield from (f"add chain {t} {name}" for name in sorted(chains))
    for group, entries in sorted(wanted.items()):
        for entry in sorted(entries):
            for name, rules in _rules(entry, sets_of(group, entry)).items():
                yield from (f"add rule {t} {name} {rule}" for rule in rules)
    for hook, end in zip(_HOOKS, ("daddr", "daddr", "saddr"), strict=True):
        for family in ("ip", "ip6"):
            entries = sorted(e for found in wanted.values() for e in found if _family(e.address) == family)
            ways = ", ".join(f"{e.address} : jump {_chain(hook, e)}" for e in entries)
            if ways:
                yield f"add rule {t} {hook} {family} {end} vmap {{ {ways} }}"


def passing_on(table: str, shared: Mapping[str, Collection[FarmEntry]], macs: Mapping[str, bytes]) -> Iterator[str]:
    """Each frame for a farm that comes to this node alone goes on to all of them. ``macs``: of the interfaces that are
    there."""
    t = f"netdev {table}"
    yield from (f"add table {t}", f"delete table {t}")
    entries = _relayed_entries(shared)
    interfaces = sorted({e.interface for e in entries} & macs.keys())
    if interfaces:
        yield f"add table {t}"
    for interface in interfaces:
        own, here = _mac(macs[interface]), [e for e in entries if e.interface == interface]
        ways = f"{t} in_{chain_suffix(interface)}", f"{t} out_{chain_suffix(interface)}"
        for way, hook in zip(ways, ("ingress", "egress"), strict=True):
            place = f'{hook} device "{interface}" priority {-600 if hook == "ingress" else 400}'
            yield f"add chain {way} {{ type filter hook {place}; policy accept; }}"
        yield f"add rule {ways[0]} ether saddr {_RELAYED} return"
        for address in sorted({e.address for e in here}):
            yield from (f"add rule {ways[0]} {rule}" for rule in _relayed(interface, own, address))
        for address in sorted({e.address for e in here if isinstance(e, RelayEntry) and e.multicast}):
            yield from (f"add rule {ways[1]} {rule}" for rule in _renamed(macs[interface], address))


def noting(table: str, sets: Sets, buckets: int) -> Iterator[str]:
    """Record that these buckets may have connections on this node."""
    if elements := ", ".join(f"{n} timeout {ESTABLISHED}s" for n in range(BUCKETS) if buckets >> n & 1):
        yield f"add element inet {table} {sets.noted} {{ {elements} }}"


def relaying_at_port(
    table: str, shared: Mapping[str, Collection[FarmEntry]], bridge: str, mac: bytes, port: str
) -> Iterator[str]:
    """Relay frames already at a port of the bridge that carries a farm.

    With br_netfilter the bridge runs the prerouting hooks before its own ingress hook. They would drop the frames of
    other nodes' buckets, or translate their address, before the rules of :func:`passing_on` could relay them.
    """
    addresses = sorted({e.address for e in _relayed_entries(shared) if e.interface == bridge})
    chain, own = f"netdev {table} port_{chain_suffix(port)}", _mac(mac)
    if addresses:
        yield f'add chain {chain} {{ type filter hook ingress device "{port}" priority -600; policy accept; }}'
    for address in addresses:
        if _family(address) == "ip6":
            yield f"add rule {chain} {_neighbour_discovery(address)} return"
        yield f"add rule {chain} {_duplicate(bridge, own, address)} ether saddr set {_RELAYED} ether daddr set {own}"


def elsewhere(table: str, shared: Mapping[str, Collection[FarmEntry]]) -> Iterator[str]:
    """Who asks for a farm's address by another interface of this node hears nothing: else he sends his frames there,
    past what passes them on. Family *arp*, which unlike *netdev* knows by which VLAN a question came."""
    t = f"arp {table}"
    yield from (f"add table {t}", f"delete table {t}")
    entries = {(e.address, e.interface) for e in _relayed_entries(shared) if _family(e.address) == "ip"}
    if entries:
        yield f"add table {t}"
        yield f"add chain {t} asked {{ type filter hook input priority 0; policy accept; }}"
    for address, interface in sorted(entries):
        yield f'add rule {t} asked iifname != "{interface}" arp daddr ip {address} drop'


def _relayed_entries(shared: Mapping[str, Collection[FarmEntry]]) -> list[FarmEntry]:
    return [e for found in shared.values() for e in found if isinstance(e, RelayEntry) or not e.balanced]


def _rules(entry: SharedEntry, sets: Sets) -> dict[str, tuple[str, ...]]:
    """The chains of an address."""
    ip = _family(entry.address)
    client = f"{ip} saddr" if entry.sticky else f"{ip} saddr . th sport"
    answered = f"{ip} daddr" if entry.sticky else f"{ip} daddr . th dport"
    bucket, bucket_out, bucket_of_ping = (
        f"jhash {key} mod 256 seed 0x{entry.seed:x}" for key in (client, answered, f"{ip} saddr")
    )
    icmp = "icmp" if ip == "ip" else "icmpv6"
    from_others, to_others = f'iifname != "{entry.interface}" return', f'oifname != "{entry.interface}" return'
    closed = (
        from_others,
        # With br_netfilter this chain sees a greeting before the agent does. The IP stack discards it later.
        f"meta l4proto {GREETING_PROTOCOL} return",
        "meta pkttype set host",  # it came by the farm's multicast address, for which TCP has no ear
        f"{_SYN} {bucket} != @{sets.mine} drop",
        f"meta l4proto udp {bucket} != @{sets.mine} drop",
        f"{icmp} type echo-request {bucket_of_ping} != @{sets.mine} drop",
        f"meta l4proto != {{ tcp, udp, {'icmp' if ip == 'ip' else 'ipv6-icmp'} }} drop",
    )
    count = _chain("counted", entry)
    unknown = (
        from_others,
        "meta l4proto != tcp return",
        f'{_SYN} ct timeout set "closed_{ip}"',
        f"{_SYN} goto {count}",
        "ct state established return",
        f"{bucket} @{sets.whole} goto {count}",  # what the stack does not know either it resets
        # Connection tracking cannot tell whose segment this is, so TCP decides; its reset is dropped on the way out.
        f"{bucket} @{sets.mine} return",
        f"ct state untracked {bucket} @{sets.noted} fib daddr type local return",
        "drop",
    )
    flooded = f"limit rate over {COUNTED}/second burst {COUNTED} packets"
    counted = (
        f"{flooded} update @{sets.noted} {{ {bucket} timeout {ESTABLISHED}s }} return",
        f"add @{sets.used} {{ {bucket} ct count over 0 }}",
    )
    answers = (
        to_others,
        "meta l4proto != tcp return",
        # A connection that was half open when its bucket moved: the client is about to get another answer.
        f"{_SYN_ACK} {bucket_out} != @{sets.mine} drop",
        f"{_BARE_RESET} ct status assured return",
        f"{_BARE_RESET} {bucket_out} != @{sets.whole} drop",  # the connection may live on another node
        "tcp flags & rst == rst return",
        f"ct state established {bucket_out} != @{sets.noted} return",
        f"update @{sets.noted} {{ {bucket_out} timeout {ESTABLISHED}s }}",
    )
    hooked = {_chain(hook, entry): rules for hook, rules in zip(_HOOKS, (closed, unknown, answers), strict=True)}
    return {count: counted, **hooked}


def _relayed(interface: str, own: str, address: str) -> Iterator[str]:
    ip, farm = _family(address), _mac(multicast_mac(address))
    if ip == "ip6":
        # Before the rules of the other family: IPv6 drops by its own setting before it asks them.
        yield f"ip6 daddr {address} ether daddr {farm} meta pkttype set host"
        yield f"{_neighbour_discovery(address)} return"
    yield _duplicate(interface, own, address)


def _neighbour_discovery(address: str) -> str:
    return f"ip6 daddr {address} icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }}"


def _duplicate(interface: str, own: str, address: str) -> str:
    """Return a rule that sends a frame for this node's own hardware address on to the farm's multicast address."""
    match, farm = f"ether daddr {own} {_family(address)} daddr {address}", _mac(multicast_mac(address))
    return f'{match} ether saddr set {own} ether daddr set {farm} dup to "{interface}"'


def _renamed(own: bytes, address: str) -> Iterator[str]:
    """Who asks or answers for the address names the farm's multicast address in place of this node's."""
    farm = multicast_mac(address)
    if _family(address) == "ip":
        yield f"arp saddr ip {address} arp saddr ether set {_mac(farm)}"
        return
    # Nobody corrects the checksum, so 16 reserved bits of the message make up for the difference.
    difference = (sum(_words(own)) - sum(_words(farm))) % 0xFFFF
    changed = f"@th,48,16 set 0x{difference:04x} @th,208,48 set 0x{farm.hex()}"
    # The first option: type (1 of who asks, 2 of who answers) and length, then the hardware address.
    yield f"icmpv6 type nd-neighbor-advert @th,64,128 {element(address)} @th,192,16 0x0201 {changed}"
    yield f"ip6 saddr {address} icmpv6 type nd-neighbor-solicit @th,192,16 0x0101 {changed}"


def _words(mac: bytes) -> Iterable[int]:
    return (int.from_bytes(mac[i : i + 2], "big") for i in (0, 2, 4))


def _chain(hook: str, entry: SharedEntry) -> str:
    return f"{hook}_{chain_suffix(entry.address)}"


def _family(address: str) -> str:
    return "ip6" if ":" in address else "ip"


def _mac(mac: bytes) -> str:
    return mac.hex(":")


def _named(what: str, listing: str) -> set[str]:
    return set(re.findall(rf"^\s*{what} (\S+) \{{", listing, re.MULTILINE))
