"""The nftables table that makes new TCP connections to a virtual IP wait instead of failing.

A client whose SYN gets no reply sends it again, typically after one second. The table drops either the SYN or the reset
that would refuse it. Packets on ``lo`` pass, so monitors, scripts and other clients on this node are not affected.

The table has no part in fencing, so it belongs to the agent and not to the guard. Each held address is a set element
with a short timeout. A hold therefore ends by itself if the agent dies, or if it was restored from a saved ruleset.
"""

import time
from collections.abc import Callable, Collection
from enum import StrEnum
from itertools import chain

from hasys.guard.address_filter_ruleset import address_key, table_name
from hasys.guard.nft import Nft, NftError
from hasys.guard.nft_elements import INET, ElementOperation, NftElements

ELEMENT_TIMEOUT_SECONDS = 3.0
"""The time after which the kernel ends a hold that was not renewed."""
RENEW_SECONDS = 1.0
"""The age at which an element is renewed."""
MAX_BATCH_ELEMENTS = 100
"""The number of elements in one transaction, which must fit into the buffer of a netlink socket."""


class HoldMode(StrEnum):
    """Which connections to an address wait. The value is the prefix of the names of the nftables sets."""

    ALL = "all"
    """All new connections wait, so that none is left in the accept queue of a socket that closes."""
    REFUSED = "refused"
    """Connections to a port wait until a program listens on it."""


Hold = tuple[HoldMode, str]
"""A mode and the address to which it applies."""
_Element = tuple[str, bytes]
_FAMILIES = ((4, "ip", "ipv4_addr"), (6, "ip6", "ipv6_addr"))


def hold_table_name(instance: str) -> str:
    """Return the name of an instance's table, which is of the inet family. No instance name contains a dot."""
    return f"{table_name(instance)}.hold"


def table_commands(table: str) -> str:
    """Return the idempotent commands that create the table.

    A SYN is dropped before connection tracking and destination NAT see it. A reset is dropped after both. Connection
    tracking thus forgets the attempt, so that a NAT rule that is added later applies to the next SYN, and the reset of
    a container already has the virtual IP as its source. Only the reset that answers a SYN has both the ACK flag and
    the sequence number 0 (RFC 9293, section 3.10.7.1). The resets of dead connections pass.
    """
    t = f"inet {table}"
    commands = [f"add table {t}"]
    for hook, priority in (("prerouting", -350), ("postrouting", 350)):
        commands.append(f"add chain {t} {hook} {{ type filter hook {hook} priority {priority}; policy accept; }}")
        commands.append(f"flush chain {t} {hook}")
    for version, ip, key_type in _FAMILIES:
        commands += [f"add set {t} {mode}{version} {{ type {key_type}; flags timeout; }}" for mode in HoldMode]
        commands += [
            f'add rule {t} prerouting tcp flags & (syn | ack) == syn {ip} daddr @all{version} iif != "lo" drop',
            f"add rule {t} postrouting tcp flags & (rst | ack) == rst | ack tcp sequence 0"
            f' {ip} saddr @refused{version} oif != "lo" drop',
        ]
    return "\n".join(commands)


class HoldFilter:
    """The table of one node. It is created when the first address is held."""

    def __init__(self, table: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._table, self._clock = table, clock
        # Both stay open, because closing a socket after a change delays all nftables transactions, also the guard's.
        self._nft: Nft | None = None
        self._kernel: NftElements | None = None
        self._is_installed = False
        self._renewed_at: dict[_Element, float] = {}

    def apply(self, holds: Collection[Hold]) -> None:
        """Make the kernel hold exactly these addresses, and recreate the table if a firewall reload has removed it.

        The call blocks, and must be repeated to keep the holds. It raises ``NftError``, ``NftUnavailable`` or
        ``OSError``.
        """
        if not holds and not self._renewed_at:
            return
        desired = {(f"{mode}{6 if ':' in address else 4}", address_key(address)) for mode, address in holds}
        kernel = self._kernel = self._kernel or NftElements(self._table, INET)
        present, now = self._install_and_read(kernel), self._clock()
        fresh = {e: at for e, at in self._renewed_at.items() if e in present and now < at + RENEW_SECONDS}
        changes = [_renew(element) for element in desired - fresh.keys()]
        changes += [_delete(element) for element in present - desired]
        for start in range(0, len(changes), MAX_BATCH_ELEMENTS):
            kernel.run(list(chain.from_iterable(changes[start : start + MAX_BATCH_ELEMENTS])))
        self._renewed_at = {element: fresh.get(element, now) for element in desired}

    def close(self) -> None:
        for connection in (self._nft, self._kernel):
            if connection is not None:
                connection.close()

    def _install_and_read(self, kernel: NftElements) -> set[_Element]:
        """Create the table if this agent has not done so or if it is missing, and return its elements."""
        if self._is_installed:
            try:
                return _read_elements(kernel)
            except NftError as e:
                if not e.missing:
                    raise
        self._nft = self._nft or Nft()
        self._nft.run(table_commands(self._table))
        self._is_installed = True
        return _read_elements(kernel)


def _read_elements(kernel: NftElements) -> set[_Element]:
    names = (f"{mode}{version}" for mode in HoldMode for version, _, _ in _FAMILIES)
    return {(name, key) for name in names for key in kernel.read_set_keys(name)}


def _delete(element: _Element) -> list[ElementOperation]:
    """Return operations that delete an element even if it is missing or has just expired."""
    return [ElementOperation(True, *element), ElementOperation(False, *element)]


def _renew(element: _Element) -> list[ElementOperation]:
    return [*_delete(element), ElementOperation(True, *element, int(ELEMENT_TIMEOUT_SECONDS * 1000))]
