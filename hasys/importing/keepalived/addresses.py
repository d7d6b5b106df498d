"""Virtual addresses, routes and rules of an instance."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Sequence

from hasys.api.schema import formats
from hasys.importing.keepalived import reasons
from hasys.importing.keepalived.blocks import Entry
from hasys.importing.keepalived.ledger import Ledger
from hasys.importing.result import Imported, label

_WITH_VALUE = ("dev", "label", "scope", "brd", "broadcast", "peer", "preferred_lft", "track_group")
_SEVERAL = ("or", "nexthop", "track_group")
"""What keepalived's routes have and one line of ip-route(8) has not."""
_AT_ONCE = "5s"
"""A failover is promised with the longest time that its commands may take: these only talk to the kernel."""
BLOCKS = ("virtual_ipaddress", "virtual_ipaddress_excluded")


class Addresses:
    """The addresses of a file; each one can belong to one group."""

    def __init__(self, made: Imported, ledger: Ledger) -> None:
        self._made, self._ledger = made, ledger
        self._lines: dict[str, int] = {}

    def add(self, entry: Entry, group: str, interface: Callable[[Entry], object], announced: str) -> str:
        """One line like ``10.0.0.1/24 dev eth1 label eth1:1``; without a length it is a host's own, as in keepalived.
        Returns the resource's name, "" when it cannot be one."""
        address = self._address(entry)
        found = interface(entry)
        wrong = next(filter(None, map(interface_fault, _names(found))), "")
        if address is None or wrong:
            if wrong:
                self._ledger.leave(entry, f"its interface is not known: {wrong}")
            return ""
        self._lines[str(address.ip)] = entry.line
        rest = _rest(entry.words[1:])
        if rest:
            self._ledger.leave(entry, f"carried over without {', '.join(rest)[:80]}")
        spec = {"address": str(address), "interface": found, **({"announceInterval": announced} if announced else {})}
        return self._made.add("VirtualIP", label(f"ip-{address.ip}", "ip"), spec, group)

    def _address(self, entry: Entry) -> ipaddress.IPv4Interface | ipaddress.IPv6Interface | None:
        self._ledger.take(entry)
        try:
            address = ipaddress.ip_interface(entry.name)
        except ValueError:
            self._ledger.leave(entry, reasons.placeholder(entry) or "is no address")
            return None
        wrong = formats.ip_prefix(str(address))
        line = self._lines.get(str(address.ip))
        if wrong or line is not None:
            self._ledger.leave(entry, wrong or f"the address stands on line {line} already")
            return None
        return address


def interface_fault(name: str) -> str:
    """Return why a word cannot name an interface, or "" if it can."""
    try:
        ipaddress.ip_interface(name)
    except ValueError:
        return formats.interface(name)
    return f"{name} is an IP address; write the name of the interface that has it, such as eth0"


def device(entry: Entry) -> str:
    """The interface that the line itself names, or ""."""
    words = entry.words
    return next((words[n + 1] for n in range(1, len(words) - 1) if words[n] == "dev"), "")


def _names(interface: object) -> Sequence[str]:
    return list(interface.values()) if isinstance(interface, dict) else [str(interface)]


def _rest(words: Sequence[str]) -> list[str]:
    """What an address of ours has not: labels, flags, lifetimes."""
    rest, position = [], 0
    while position < len(words):
        length = 2 if words[position] in _WITH_VALUE else 1
        option = " ".join(words[position : position + length])
        if words[position] != "dev" and option != "scope global":
            rest.append(option)
        position += length
    return rest


def kernel_command(made: Imported, ledger: Ledger, entry: Entry, kind: str, group: str, after: Sequence[str]) -> None:
    """A line of ``virtual_routes`` or ``virtual_rules``, which are those of ip-route(8) and ip-rule(8), as a Command.
    ``kind``: route or rule."""
    own = ("no_track", "to") if kind == "route" else ("no_track",)
    words = ["via" if word == "gw" else word for word in entry.words if word not in own]
    trouble = reasons.placeholder(entry)
    if not trouble and set(_SEVERAL) & set(words):
        trouble = f"write it as a Command that runs 'ip {kind} ...', with an undo"
    if trouble:
        ledger.leave(entry, trouble)
        return
    ledger.take(entry)
    ip = ["ip", "-6"] if any(_is_ipv6(word) for word in words) else ["ip"]
    spec = {
        "run": {"command": [*ip, kind, "replace" if kind == "route" else "add", *words], "timeout": _AT_ONCE},
        "undo": {"command": [*ip, kind, "del", *words], "timeout": _AT_ONCE},
        "onStartFailure": "Continue",
        **({"after": list(after)} if after else {}),
    }
    made.add("Command", kind, spec, group)


def _is_ipv6(word: str) -> bool:
    try:
        return ipaddress.ip_interface(word).version == 6
    except ValueError:
        return False
