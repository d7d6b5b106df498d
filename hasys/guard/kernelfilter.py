"""The kernel's part in a farm: which clients this node serves. Implements :class:`hasys.guard.filter.Filter`."""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import TypeVar

from hasys.guard import farmrules
from hasys.guard.carriers import Carriers
from hasys.guard.elements import Elements, Operation
from hasys.guard.entries import FarmEntry
from hasys.guard.farmrules import Sets
from hasys.guard.gate import GateFailed
from hasys.guard.nft import HANDLES, STATELESS, TERSE, Nft, NftError
from hasys.model.buckets import BUCKETS
from hasys.netlink import ETHERNET, Route

T = TypeVar("T")


class KernelFilter:
    """One per guard. ``elements``: of the family inet, in the table that has the gate's name."""

    def __init__(self, nft: Nft, elements: Elements, table: str, route: Route, carriers: Carriers) -> None:
        self._nft, self._elements, self._route, self._carriers = nft, elements, route, carriers
        self._table, self._relay = table, f"{table}_relay"
        self._shared: Mapping[str, Collection[FarmEntry]] | None = None
        """What is installed; None: this guard has not looked yet."""
        self._listing = ""
        """How the kernel lists the rules that share."""
        self._passing_on: tuple[list[str], str, str] = [], "", ""
        """How what passes frames on was made and is listed, and how what keeps other interfaces quiet is."""
        self._sets: dict[str, Sets] = {}
        self._open: dict[str, tuple[int, int]] = {}
        """Group -> its buckets that are open, and those of them that are whole."""
        self._in_use: dict[Sets, int] = {}
        """Buckets that may have connections here. The kernel's own record is lost when the ruleset is flushed."""

    def install(self, shared: Mapping[str, Collection[FarmEntry]]) -> None:
        if not shared and not self._shared and not _tried(self._left_behind):
            self._shared = {}
            return
        _tried(lambda: self._install(shared, self._list("inet", self._table)))

    def share(self, group: str, mine: int, whole: int) -> None:
        if group not in (self._shared or ()):
            raise GateFailed(f"farm: no address of {group} is shared here")
        if sets := self._sets.get(group):  # else a load balancer shares the clients
            _tried(lambda: self._change(sets, self._open[group], (mine, whole)))
            self._open[group] = mine, whole
            self._in_use[sets] = self._in_use.get(sets, 0) | mine

    def opened(self, group: str) -> int:
        return self._open.get(group, (0, 0))[0]

    def left(self, group: str) -> int:
        sets = self._sets.get(group)
        if sets is None:
            return 0
        mine = self._open[group][0]
        self._in_use[sets] = _tried(lambda: self._buckets(sets.used) | self._buckets(sets.noted)) | mine
        return self._in_use[sets] & ~mine

    def repair(self) -> bool:
        return bool(self._shared) and _tried(self._repair)

    # ---- inside
    def _left_behind(self) -> bool:
        """Whether an earlier guard shared addresses here. It had no time to put everything back."""
        if self._shared is not None:
            return False
        return self._carriers.known or bool(self._list("inet", self._table) or self._list("netdev", self._relay))

    def _repair(self) -> bool:
        shared = self._shared or {}
        if self._list("inet", self._table) != self._listing or self._read() != self._open:
            self._install(shared, "", anew=True)
            return True
        if self._passing_on != (self._ways(shared), *self._beside()):
            self._install(shared, self._listing)  # an interface was made anew, or has another MAC address or port
        return False

    def _install(self, shared: Mapping[str, Collection[FarmEntry]], before: str, *, anew: bool = False) -> None:
        """``before``: how the kernel lists what is there. ``anew`` throws that away, in the same transaction: without
        any rule who answers for the farm would reset the clients of the others."""
        farms = defaultdict[str, set[str]](set)
        for entry in (e for entries in shared.values() for e in entries):
            farms[entry.interface].add(entry.address)
        ways = self._ways(shared)
        self._carriers.prepare(farms)
        away = [f"add table inet {self._table}", f"delete table inet {self._table}"] if anew else []
        sets = {g: farmrules.sets_of(g, entries[0]) for g, entries in farmrules.filtered(shared).items()}
        in_use = {s: buckets for s, buckets in self._in_use.items() if s in sets.values()}
        noted = [c for s, buckets in in_use.items() if anew for c in farmrules.noting(self._table, s, buckets)]
        self._nft.run("\n".join((*away, *farmrules.sharing(self._table, shared, before), *noted, ways[0])))
        for port in ways[1:]:
            with suppress(NftError):  # the port has just been removed
                self._nft.run(port)
        with suppress(NftError):  # a kernel without this family: it matters where two interfaces are in one network
            self._nft.run("\n".join(farmrules.elsewhere(self._relay, shared)))
        self._sets, self._in_use = sets, in_use
        self._open = self._read()
        self._carriers.settle(farms)
        self._listing = self._list("inet", self._table)
        self._passing_on = ways, *self._beside()
        self._shared = dict(shared)

    def _ways(self, shared: Mapping[str, Collection[FarmEntry]]) -> list[str]:
        """Return the transactions that relay frames: the first for all interfaces, then one for each bridge port."""
        links = self._route.links()
        macs = {link.name: link.mac for link in links if link.hardware == ETHERNET and len(link.mac) == 6}
        at_ports = (
            "\n".join(farmrules.relaying_at_port(self._relay, shared, link.port_of, macs[link.port_of], link.name))
            for link in links
            if link.is_bridge_port and link.port_of in macs
        )
        return ["\n".join(farmrules.passing_on(self._relay, shared, macs)), *filter(None, at_ports)]

    def _beside(self) -> tuple[str, str]:
        quiet = ""
        with suppress(NftError):
            quiet = self._list("arp", self._relay)
        return self._list("netdev", self._relay), quiet

    def _change(self, sets: Sets, before: tuple[int, int], after: tuple[int, int]) -> None:
        """All in one transaction, which fails if one of them is not as it was."""
        operations = [
            Operation(bool(new >> bucket & 1), name, struct.pack("=I", bucket))
            for name, old, new in zip(sets, before, after, strict=False)
            for bucket in range(BUCKETS)
            if (old ^ new) >> bucket & 1
        ]
        if operations:
            self._elements.run(operations)

    def _read(self) -> dict[str, tuple[int, int]]:
        return {g: (self._buckets(sets.mine), self._buckets(sets.whole)) for g, sets in self._sets.items()}

    def _buckets(self, set_name: str) -> int:
        return sum(1 << struct.unpack("=I", key)[0] for key in self._elements.members(set_name))

    def _list(self, family: str, table: str) -> str:
        try:
            return self._nft.run(f"list table {family} {table}", flags=STATELESS | HANDLES | TERSE)
        except NftError as e:
            if e.missing:
                return ""
            raise


def _tried(work: Callable[[], T]) -> T:
    try:
        return work()
    except (NftError, OSError) as e:
        raise GateFailed(f"farm: {e}") from None
