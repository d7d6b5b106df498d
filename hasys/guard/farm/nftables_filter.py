"""The nftables implementation of :class:`hasys.guard.farm.packet_filter_base.FarmFilter`."""

import struct
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from hasys.guard.address_filter import FilterError
from hasys.guard.farm import ruleset
from hasys.guard.farm.network_interface_setup import FarmInterfaces
from hasys.guard.farm.ruleset import BucketSetNames
from hasys.guard.fence_plan_entries import FarmEntry
from hasys.guard.nft import HANDLES, STATELESS, TERSE, Nft, NftError
from hasys.guard.nft_elements import ElementOperation, NftElements
from hasys.linux.netlink import ETHERNET, RouteNetlink
from hasys.model.coded_messages import msg
from hasys.model.farm_bucket_sets import BUCKET_COUNT


class NftFarmFilter:
    """The farm filter of one guard. ``elements`` must be for the inet table that is named like the address filter's."""

    def __init__(
        self, nft: Nft, elements: NftElements, table: str, route: RouteNetlink, interfaces: FarmInterfaces
    ) -> None:
        self._nft, self._elements, self._route, self._interfaces = nft, elements, route, interfaces
        self._table, self._relay_table = table, f"{table}_relay"
        self._shared: Mapping[str, Collection[FarmEntry]] | None = None
        """The installed entries, or None if this guard has not checked the kernel yet."""
        self._listing = ""
        """The kernel's listing of the rules that distribute clients."""
        self._relay_state: tuple[list[str], str, str] = [], "", ""
        """The commands that created the relay rules, the listing of those rules, and the listing of the ARP filter."""
        self._sets: dict[str, BucketSetNames] = {}
        self._open: dict[str, tuple[int, int]] = {}
        """The open buckets of each group, and the exclusive ones among them."""
        self._in_use: dict[BucketSetNames, int] = {}
        """Buckets that may have connections here. The kernel's own record is lost when the ruleset is flushed."""

    def install(self, shared: Mapping[str, Collection[FarmEntry]]) -> None:
        if not shared and not self._shared and not _translate_errors(self._has_leftovers):
            self._shared = {}
            return
        _translate_errors(lambda: self._install_rules(shared, self._list_table("inet", self._table)))

    def set_buckets(self, group: str, owned: int, exclusive: int) -> None:
        if group not in (self._shared or ()):
            raise FilterError(msg("farm_filter.no_shared_address", t"farm: {group} has no shared address here"))
        if sets := self._sets.get(group):  # otherwise a load balancer distributes the clients
            _translate_errors(lambda: self._update_bucket_sets(sets, self._open[group], (owned, exclusive)))
            self._open[group] = owned, exclusive
            self._in_use[sets] = self._in_use.get(sets, 0) | owned

    def open_buckets(self, group: str) -> int:
        return self._open.get(group, (0, 0))[0]

    def draining_buckets(self, group: str) -> int:
        sets = self._sets.get(group)
        if sets is None:
            return 0
        owned = self._open[group][0]
        self._in_use[sets] = (
            _translate_errors(lambda: self._read_buckets(sets.used) | self._read_buckets(sets.noted)) | owned
        )
        return self._in_use[sets] & ~owned

    def repair(self) -> bool:
        return bool(self._shared) and _translate_errors(self._repair)

    # ---- Internals
    def _has_leftovers(self) -> bool:
        """Return whether an earlier guard served farms on this node and exited before it could clean up."""
        if self._shared is not None:
            return False
        return self._interfaces.has_changes or bool(
            self._list_table("inet", self._table) or self._list_table("netdev", self._relay_table)
        )

    def _repair(self) -> bool:
        shared = self._shared or {}
        if self._list_table("inet", self._table) != self._listing or self._read_open_buckets() != self._open:
            self._install_rules(shared, "", recreate=True)
            return True
        if self._relay_state != (self._relay_transactions(shared), *self._relay_listings()):
            self._install_rules(shared, self._listing)  # an interface was recreated, or its MAC or ports changed
        return False

    def _install_rules(
        self, shared: Mapping[str, Collection[FarmEntry]], listing: str, *, recreate: bool = False
    ) -> None:
        """Install the rules, given the kernel's ``listing`` of the current table.

        ``recreate`` deletes the current table in the same transaction. Without any rules, the node that answers for the
        farm would reset the connections of the other nodes' clients.
        """
        farms = defaultdict[str, set[str]](set)
        for entry in (e for entries in shared.values() for e in entries):
            farms[entry.interface].add(entry.address)
        relay_scripts = self._relay_transactions(shared)
        self._interfaces.apply_farm_kernel_settings(farms)
        delete_table = [f"add table inet {self._table}", f"delete table inet {self._table}"] if recreate else []
        sets = {
            g: ruleset.bucket_set_names(g, entries[0]) for g, entries in ruleset.kernel_balanced_entries(shared).items()
        }
        in_use = {s: buckets for s, buckets in self._in_use.items() if s in sets.values()}
        noted = [
            c
            for s, buckets in in_use.items()
            if recreate
            for c in ruleset.record_used_buckets_commands(self._table, s, buckets)
        ]
        self._nft.run(
            "\n".join(
                (
                    *delete_table,
                    *ruleset.distribution_commands(self._table, shared, listing),
                    *noted,
                    relay_scripts[0],
                )
            )
        )
        for port in relay_scripts[1:]:
            with suppress(NftError):  # the port has just been removed
                self._nft.run(port)
        with suppress(NftError):  # no arp family; only matters for two interfaces in one network
            self._nft.run("\n".join(ruleset.arp_filter_commands(self._relay_table, shared)))
        self._sets, self._in_use = sets, in_use
        self._open = self._read_open_buckets()
        self._interfaces.update_multicast_and_restore_unused(farms)
        self._listing = self._list_table("inet", self._table)
        self._relay_state = relay_scripts, *self._relay_listings()
        self._shared = dict(shared)

    def _relay_transactions(self, shared: Mapping[str, Collection[FarmEntry]]) -> list[str]:
        """Return the transactions that relay frames: the first for all interfaces, then one for each bridge port."""
        links = self._route.links()
        macs = {link.name: link.mac for link in links if link.hardware == ETHERNET and len(link.mac) == 6}
        at_ports = (
            "\n".join(
                ruleset.port_relay_commands(self._relay_table, shared, link.port_of, macs[link.port_of], link.name)
            )
            for link in links
            if link.is_bridge_port and link.port_of in macs
        )
        return ["\n".join(ruleset.relay_commands(self._relay_table, shared, macs)), *filter(None, at_ports)]

    def _relay_listings(self) -> tuple[str, str]:
        """Return the kernel's listings of the relay table and of the ARP filter."""
        arp_listing = ""
        with suppress(NftError):
            arp_listing = self._list_table("arp", self._relay_table)
        return self._list_table("netdev", self._relay_table), arp_listing

    def _update_bucket_sets(self, sets: BucketSetNames, before: tuple[int, int], after: tuple[int, int]) -> None:
        """Update the nftables sets of a farm's client hash buckets in one transaction.

        The transaction fails if their elements are not as expected.
        """
        operations = [
            ElementOperation(bool(new >> bucket & 1), name, struct.pack("=I", bucket))
            for name, old, new in zip(sets, before, after, strict=False)
            for bucket in range(BUCKET_COUNT)
            if (old ^ new) >> bucket & 1
        ]
        if operations:
            self._elements.run(operations)

    def _read_open_buckets(self) -> dict[str, tuple[int, int]]:
        return {g: (self._read_buckets(sets.mine), self._read_buckets(sets.whole)) for g, sets in self._sets.items()}

    def _read_buckets(self, set_name: str) -> int:
        return sum(1 << struct.unpack("=I", key)[0] for key in self._elements.read_set_keys(set_name))

    def _list_table(self, family: str, table: str) -> str:
        try:
            return self._nft.run(f"list table {family} {table}", flags=STATELESS | HANDLES | TERSE)
        except NftError as e:
            if e.missing:
                return ""
            raise


def _translate_errors[T](work: Callable[[], T]) -> T:
    try:
        return work()
    except (NftError, OSError) as e:
        raise FilterError(msg("farm_filter.failed", "farm: {error}", error=e)) from None
