"""The address filter, in which the kernel enforces the lease: an address passes traffic only until its timer expires.

If the guard does not refresh an address in time, the kernel blocks it, even if every process on the node is frozen or
dead. After a freeze, no unblock and no refresh can take effect, wherever and however often the process is stopped. Each
of them is one transaction, which the kernel rejects as a whole in two cases:

- The *fuse* has expired. The fuse is a set element with a timeout of :data:`FUSE_SECONDS` that is added just before the
  clock is read. A transaction therefore either completes within that time of the clock reading from which its timeouts
  were computed, or does not happen.
- An element that the transaction extends has expired, because the transaction deletes the element first.
"""

import functools
import os
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass

from hasys.guard import address_filter_ruleset, output_filter, restored_ruleset_detection
from hasys.guard.address_filter_ruleset import Permission, filtered_set_name, permitted_set_name
from hasys.guard.nft import HANDLES, STATELESS, TERSE, Nft, NftError
from hasys.guard.nft_elements import ElementOperation, NftElements
from hasys.guard.virtual_mac import VirtualMac
from hasys.model.coded_messages import msg
from hasys.model.farm_names import is_instance

FUSE_SECONDS = 0.02
"""The maximum time from reading the clock to the end of the transaction that was computed from the reading.

It is a multiple of every kernel's tick (at most 10 ms), which is the resolution of the kernel's timeouts.
"""
MARGIN_SECONDS = FUSE_SECONDS
"""The amount by which a timeout is shorter than the grant, so that any delay that the fuse allows is still safe."""
MIN_GAIN_SECONDS = 0.01
"""A refresh that gains less than this is skipped, because every grant arrives once per network."""
MAX_ATTEMPTS = 5
"""The number of consecutive expired fuses after which the lease counts as expired."""
POSTPONE_SECONDS = 2.0
"""While the kernel's timers have this much time left, an extension that was always late is left to the next grant."""
MIN_TIMEOUT_SECONDS = 0.01
"""A lease with less time left than this is not refreshed and counts as expired."""
EGRESS_HOOK_VARIABLE = "HASYS_EGRESS_HOOK"
"""The environment variable that, with the value ``off``, selects the filter for kernels without the egress hook."""


TransactionBuilder = Callable[[Mapping[str, int]], list[ElementOperation]]
"""Builds the operations of one transaction from the milliseconds that each group has left."""


class FilterError(Exception):
    """The kernel did not apply what the guard requested. The addresses are either blocked or must be fenced."""


class LeaseExpired(FilterError):
    """The lease expired, by the kernel's clock or by the guard's, before it could be extended."""


class FilterModified(FilterError):
    """Part of the table was missing before its expiry, so another process removed it. The table needs a repair."""


@dataclass
class FilterStats:
    """Counters of abnormal events, for the status."""

    expired_fuses: int = 0
    """The number of transactions that the kernel rejected because the fuse had expired."""
    reinstalled: int = 0
    """The number of times that another process changed or removed the table."""
    last_exposure: float = 0.0
    """The seconds from detecting the last such change until the filter was back in place."""
    longest_exposure: float = 0.0


def check_kernel_support(nft: Nft, table: str) -> bool:
    """Create the rules in tables of this name, delete them again, and return whether the egress hook can be used.

    Raise ``NftError`` if the kernel or libnftables cannot filter addresses in either way.
    """
    if os.environ.get(EGRESS_HOOK_VARIABLE) != "off":
        with suppress(NftError):
            nft.run("\n".join((*_rule_commands(table, (), ("lo",), (), (), True), f"delete table netdev {table}")))
            return True
    deletions = (f"delete table {name}" for name in (f"netdev {table}", *output_filter.qualified_names(table)))
    nft.run("\n".join((*_rule_commands(table, ("lo",), (), (), (), False), *deletions)))
    return False


def _rule_commands(
    table: str,
    address_interfaces: Collection[str],
    other_interfaces: Collection[str],
    addresses: Collection[str],
    macs: Collection[VirtualMac],
    has_egress_hook: bool,
) -> Iterator[str]:
    """Yield the commands that create the filter, or replace its rules and add to its filtered addresses."""
    yield address_filter_ruleset.base_commands(table, has_egress_hook)
    for interface in (*sorted(address_interfaces), *sorted(other_interfaces)):
        yield address_filter_ruleset.interface_chain_commands(
            table,
            interface,
            carries_addresses=interface in address_interfaces,
            macs=macs,
            has_egress_hook=has_egress_hook,
        )
    yield from address_filter_ruleset.filter_address_commands(table, sorted(addresses), has_egress_hook)
    if not has_egress_hook:
        yield from output_filter.commands(table, address_interfaces, sorted(addresses))


class AddressFilter:
    """The address filter of one node.

    Times are in seconds of ``clock``, which must be CLOCK_MONOTONIC like the kernel's timers.
    """

    found_restored = False
    """Whether :meth:`adopt` found a table from a saved ruleset. The first :meth:`install` replaces such a table."""

    has_egress_hook = True
    """Whether outgoing frames are filtered at the netdev egress hook. :meth:`probe` finds out."""

    virtual_macs: frozenset[VirtualMac] = frozenset()
    """The virtual MAC addresses for which :meth:`install` creates rules."""

    def __init__(self, nft: Nft, elements: NftElements, table: str, clock: Callable[[], float]) -> None:
        self.table = table
        self.stats = FilterStats()
        self.filtered: frozenset[str] = frozenset()
        self.held: dict[str, frozenset[str]] = {}
        """The live addresses of each group, as last sent to the kernel.

        Any that were not extended in time have expired.
        """
        self._relays: set[str] = set()
        """The groups that may only announce their addresses."""
        self._nft = nft
        self._elements = elements
        self._clock = clock
        self.address_interfaces: frozenset[str] = frozenset()
        self.other_interfaces: frozenset[str] = frozenset()
        self._installed_listing = ""
        self._expiries: dict[str, float] = {}
        """The latest time at which each group's elements expire."""
        self._installed_at = 0.0
        """When the kernel last accepted the rules."""

    # ---- Table structure
    def adopt(self, groups: Mapping[str, Collection[str]]) -> dict[str, float]:
        """Read the state that the previous guard left, given its groups and their addresses.

        Call this before :meth:`install`. Return the time until which the kernel still carries the lease of each group;
        a group that is missing from the result has no lease. A table that was restored from a saved ruleset counts as
        missing, and so does one that needs the egress hook if that cannot be used any more.
        """
        try:
            listing = self._list_table_structure()
            needs_egress_hook = address_filter_ruleset.is_made_for_egress_hook(listing)
            self.found_restored = restored_ruleset_detection.is_restored(listing) or (
                needs_egress_hook and not self.has_egress_hook
            )
            if self.found_restored:
                return {}
            # After an upgrade of libnftables the hook may be usable, but replacing the sets would end the leases.
            self.has_egress_hook = needs_egress_hook
            held_marks = address_filter_ruleset.parse_element_expiries(self._list_set("held"))
            self.filtered = frozenset((*self._read_set("gated4"), *self._read_set("gated6")))
            live = {
                permission: {**self._read_set(f"{permission}4"), **self._read_set(f"{permission}6")}
                for permission in Permission
            }
        except NftError as e:
            if e.missing:
                return {}
            raise FilterError(msg("address_filter.nft_failed", "nft: {output}", output=e)) from None
        now = self._clock()
        for group, addresses in groups.items():
            remaining_ms = held_marks.get(f"0x{address_filter_ruleset.group_mark(group):08x}")
            if remaining_ms:
                if not is_instance(group) and any(live[Permission.ANNOUNCE].get(a) for a in addresses):
                    self._relays.add(group)
                permitted = live[self._permission_for_group(group)]
                self.held[group] = frozenset(a for a in addresses if permitted.get(a))
                self._expiries[group] = now + remaining_ms / 1000
        return dict(self._expiries)

    def _read_set(self, set_name: str) -> dict[str, int | None]:
        """Return the elements of a set, or nothing if an earlier version created the table without that set."""
        try:
            return address_filter_ruleset.parse_element_expiries(self._list_set(set_name))
        except NftError as e:
            if e.missing:
                return {}
            raise

    def probe(self) -> None:
        """Select the rules that this machine supports by trying them in a separate table. May raise ``NftError``."""
        self.has_egress_hook = check_kernel_support(self._nft, f"{self.table}_probe")

    @property
    def _qualified_tables(self) -> tuple[str, ...]:
        return f"netdev {self.table}", *(() if self.has_egress_hook else output_filter.qualified_names(self.table))

    def install(
        self,
        address_interfaces: Collection[str],
        other_interfaces: Collection[str],
        addresses: Collection[str],
        *,
        recreate: bool = False,
    ) -> None:
        """Filter ``addresses`` on the interfaces in one transaction, so that there is never a gap.

        Live addresses stay live. ``address_interfaces`` carry the addresses, and ``other_interfaces`` get the rules for
        this host's own traffic. All of the interfaces must exist. ``recreate`` discards the existing table, including
        its live addresses. Raise :class:`FilterError` on failure.
        """
        address_interfaces, other_interfaces, desired = (
            frozenset(address_interfaces),
            frozenset(other_interfaces) - frozenset(address_interfaces) - {"lo"},
            frozenset(addresses),
        )
        recreate = recreate or (self.found_restored and not self.is_installed)
        script = [f"add table {name}\ndelete table {name}" for name in self._qualified_tables if recreate]
        script += _rule_commands(
            self.table, address_interfaces, other_interfaces, desired, self.virtual_macs, self.has_egress_hook
        )
        self._run("\n".join(script))
        self._installed_at = self._clock()
        dropped = frozenset[str]() if recreate else self.filtered - desired
        obsolete = [
            (a, s) for a in dropped for s in (*(permitted_set_name(p, a) for p in Permission), filtered_set_name(a))
        ]
        self._run_element_operations(
            [
                operation
                for address, name in obsolete
                for operation in _idempotent_delete_operations(name, address_filter_ruleset.address_key(address))
            ]
        )
        self.address_interfaces, self.other_interfaces = address_interfaces, other_interfaces
        self.filtered = desired
        self.held = {group: live & desired for group, live in self.held.items()}
        self._finalize_table_setup()

    @property
    def is_installed(self) -> bool:
        return bool(self._installed_listing)

    def is_intact(self) -> bool:
        """Return whether the table, rules and filtered addresses are as installed, and no other address is live."""
        try:
            if self._list_all_tables() != self._installed_listing or restored_ruleset_detection.is_restored(
                self._installed_listing
            ):
                return False
            filtered = {
                *address_filter_ruleset.parse_element_expiries(self._list_set("gated4")),
                *address_filter_ruleset.parse_element_expiries(self._list_set("gated6")),
            }
            return (
                filtered == self.filtered
                and not self._permits_unheld_address()
                and self._copies_filter_same_addresses()
            )
        except NftError, OSError:
            return False

    def _permits_unheld_address(self) -> bool:
        """Return whether the kernel permits an address that no held group has."""
        own = {
            (permitted_set_name(self._permission_for_group(g), a), address_filter_ruleset.address_key(a))
            for g, live in self.held.items()
            for a in live
        }
        sets = [f"{permission}{version}" for permission in Permission for version in (4, 6)]
        return any((name, key) not in own for name in sets for key in self._elements.read_set_keys(name)) or any(
            (name, key) not in own for name in sets for keys in self._read_copies(name) for key in keys
        )

    def _read_copies(self, set_name: str) -> list[set[bytes]]:
        """Return the keys in each copy of a set. Only the output filter has copies."""
        tables = () if self.has_egress_hook else output_filter.copies_of_set(self.table, set_name)
        return [set(self._elements.read_set_keys(set_name, table)) for table in tables]

    def _copies_filter_same_addresses(self) -> bool:
        return all(
            keys == {address_filter_ruleset.address_key(a) for a in self.filtered if filtered_set_name(a) == name}
            for name in ("gated4", "gated6")
            for keys in self._read_copies(name)
        )

    def repair(
        self, address_interfaces: Collection[str], other_interfaces: Collection[str], detected_at: float
    ) -> None:
        """Reinstall the table after another process changed it, and unblock the groups whose lease is still valid.

        ``detected_at`` is when the change was first seen. The exposure counts from then until the kernel has accepted
        the rules. It does not include the reading and comparing that follow.
        """
        held, expiries = self.held, self._expiries
        self.held, self._expiries = {}, {}
        self.install(address_interfaces, other_interfaces, self.filtered, recreate=True)
        self.stats.reinstalled += 1
        self.stats.last_exposure = self._installed_at - detected_at
        self.stats.longest_exposure = max(self.stats.longest_exposure, self.stats.last_exposure)
        for group, addresses in held.items():
            if expiries[group] - self._clock() >= MIN_TIMEOUT_SECONDS + MARGIN_SECONDS:
                self.hold(group, addresses, expiries[group], relays=group in self._relays)

    # ---- Leases
    def hold(
        self,
        group: str,
        addresses: Collection[str],
        until: float,
        *,
        relays: bool = False,
        before_filtering: bool = False,
    ) -> None:
        """Unblock these addresses of a group until its lease ends at ``until``, and block its other addresses.

        The group then counts as held.

        This is the only way to unblock an address. A farm instance may serve its addresses but not announce them. For
        the farm itself, which ``relays``, the reverse applies. May raise :class:`LeaseExpired` or
        :class:`FilterModified`. The addresses must be filtered, unless the caller is about to filter them and sets
        ``before_filtering``.
        """
        if relays != (group in self._relays):
            self.drop([group])
            (self._relays.add if relays else self._relays.discard)(group)
        set_name_of = functools.partial(permitted_set_name, self._permission_for_group(group))
        desired = frozenset(addresses)
        if not (before_filtering or desired <= self.filtered):
            raise FilterError(
                msg(
                    "address_filter.not_filtered",
                    "not filtered: {names}",
                    names=", ".join(sorted(desired - self.filtered)),
                )
            )
        mark, to_block = _group_key(group), self.held.get(group, frozenset()) - desired
        self._run_transaction_with_deadline(
            {group: until},
            lambda ms: [
                *_idempotent_delete_operations("held", mark),
                ElementOperation(True, "held", mark, ms[group]),
                *(
                    o
                    for a in desired | to_block
                    for o in _idempotent_delete_operations(set_name_of(a), address_filter_ruleset.address_key(a))
                ),
                *(
                    ElementOperation(True, set_name_of(a), address_filter_ruleset.address_key(a), ms[group])
                    for a in desired
                ),
            ],
        )
        self.held[group] = desired

    def extend(self, until: Mapping[str, float]) -> dict[str, FilterError]:
        """Extend the kernel's lease timer of each held group to that group's time in ``until``.

        That time may be earlier than the group's current one.

        Never create an element.

        Return the error of each group that failed: :class:`LeaseExpired` if its time had run out, or
        :class:`FilterModified` if another process removed its elements. A group that is about to expire is left to
        expire, and a group that would gain almost nothing is skipped.
        """
        soonest = self._clock() + MARGIN_SECONDS + MIN_TIMEOUT_SECONDS
        due = {
            group: t
            for group, t in until.items()
            if group in self.held
            and t > soonest
            and t - MARGIN_SECONDS - self._expiries.get(group, 0.0) > MIN_GAIN_SECONDS
        }
        if not due:
            return {}
        try:
            self._run_transaction_with_deadline(
                due, lambda ms: [o for g, t in ms.items() for o in self._renewal_operations(g, t)], may_postpone=True
            )
            return {}
        except FilterError as e:
            if len(due) == 1:
                return dict.fromkeys(due, e)
        failed = {}
        for group, t in due.items():  # the whole transaction failed, so find the groups that caused it
            failed.update(self.extend({group: t}))
        return failed

    def drop(self, groups: Collection[str]) -> None:
        """Stop holding these groups and block their addresses now. Raise :class:`FilterError` on failure."""
        operations: list[ElementOperation] = []
        for group in groups:
            permission = self._permission_for_group(group)
            operations += _idempotent_delete_operations("held", _group_key(group))
            for address in self.held.pop(group, ()):
                operations += _idempotent_delete_operations(
                    permitted_set_name(permission, address), address_filter_ruleset.address_key(address)
                )
            self._expiries.pop(group, None)
        self._run_element_operations(operations)

    def block(self, group: str, addresses: Iterable[str]) -> None:
        """Block these addresses of a group now, whatever their state. Raise :class:`FilterError` on failure."""
        blocked, permission = frozenset(addresses), self._permission_for_group(group)
        self._run_element_operations(
            [
                o
                for a in blocked
                for o in _idempotent_delete_operations(
                    permitted_set_name(permission, a), address_filter_ruleset.address_key(a)
                )
            ]
        )
        self.held = {
            g: live - blocked if self._permission_for_group(g) is permission else live for g, live in self.held.items()
        }

    # ---- Internals
    def _run_transaction_with_deadline(
        self, until: Mapping[str, float], build: TransactionBuilder, *, may_postpone: bool = False
    ) -> None:
        """Run a transaction whose timeouts expire by ``until``, and retry if the kernel rejects it as too late."""
        for _ in range(MAX_ATTEMPTS):
            before_fuse = self._clock()  # A pause right after the kernel has added the fuse also lets it expire.
            self._run_element_operations(
                [
                    *_idempotent_delete_operations("held", _FUSE_KEY),
                    ElementOperation(True, "held", _FUSE_KEY, int(FUSE_SECONDS * 1000)),
                ]
            )
            started = self._clock()
            remaining = {group: t - started - MARGIN_SECONDS for group, t in until.items()}
            if min(remaining.values()) < MIN_TIMEOUT_SECONDS:
                break
            ms = {group: int(t * 1000) for group, t in remaining.items()}
            try:
                self._send([ElementOperation(False, "held", _FUSE_KEY), *build(ms)])
            except NftError as e:
                if e.missing and self._clock() - before_fuse >= FUSE_SECONDS / 2:
                    self.stats.expired_fuses += 1
                    continue
                raise self._classify_error(e, until) from None
            self._expiries.update((group, started + t) for group, t in remaining.items())
            return
        soon = self._clock() + POSTPONE_SECONDS
        expired = [group for group in until if not may_postpone or self._expiries.get(group, 0.0) <= soon]
        if not expired:
            return
        self._mark_expired(expired)
        raise LeaseExpired(msg("address_filter.extend_too_late", "address filter lease not extended in time"))

    def _mark_expired(self, groups: Iterable[str]) -> None:
        for group in groups:
            if group in self.held:
                self.drop([group])
                self.held[group] = frozenset()
            self._expiries[group] = 0.0

    def _permission_for_group(self, group: str) -> Permission:
        if is_instance(group):
            return Permission.SERVE
        return Permission.ANNOUNCE if group in self._relays else Permission.ALL

    def _renewal_operations(self, group: str, ms: int) -> list[ElementOperation]:
        """Return operations that delete and re-add the group's elements. They fail if any element has expired."""
        permission = self._permission_for_group(group)
        elements = [
            ("held", _group_key(group)),
            *((permitted_set_name(permission, a), address_filter_ruleset.address_key(a)) for a in self.held[group]),
        ]
        return [
            o
            for name, key in elements
            for o in (ElementOperation(False, name, key), ElementOperation(True, name, key, ms))
        ]

    def _classify_error(self, error: NftError, groups: Iterable[str]) -> FilterError:
        if not error.missing:
            return FilterError(msg("address_filter.nft_failed", "nft: {output}", output=error))
        if self._clock() < min(self._expiries.get(group, float("inf")) for group in groups):
            return FilterModified(
                msg("address_filter.modified", "an address filter element, set or table was removed early")
            )
        return LeaseExpired(msg("address_filter.lease_expired", "the lease had expired in the kernel"))

    def _list_table_structure(self) -> str:
        return self._nft.run(f"list table netdev {self.table}", flags=STATELESS | HANDLES | TERSE)

    def _list_all_tables(self) -> str:
        flags = STATELESS | HANDLES | TERSE
        return "".join(self._nft.run(f"list table {name}", flags=flags) for name in self._qualified_tables)

    def _list_set(self, set_name: str) -> str:
        return self._nft.run(f"list set netdev {self.table} {set_name}")

    def _finalize_table_setup(self) -> None:
        """Record the table's origin, delete the chains of former interfaces, and remember the result."""
        try:
            listing = self._list_table_structure()
            if record := restored_ruleset_detection.origin_marker_commands(self.table, listing):
                self._run(record)
            desired = {address_filter_ruleset.chain_suffix(i) for i in self.address_interfaces | self.other_interfaces}
            for suffix in sorted(address_filter_ruleset.chain_suffixes(listing) - desired):
                for command in address_filter_ruleset.remove_chain_commands(self.table, suffix):
                    self._run(command, missing_ok=True)
            self._remove_unused_output_filter()
            self._installed_listing = self._list_all_tables()
        except NftError as e:  # the ruleset was flushed again in the meantime
            raise FilterError(msg("address_filter.nft_failed", "nft: {output}", output=e)) from None

    def _remove_unused_output_filter(self) -> None:
        """Delete the tables that a ruleset from before an upgrade of the kernel or of libnftables may contain.

        Nothing would renew their leases, so they would block every address.
        """
        if self.has_egress_hook:
            existing = self._nft.run("list tables").splitlines()
            for name in output_filter.qualified_names(self.table):
                if f"table {name}" in existing:
                    self._run(f"delete table {name}", missing_ok=True)

    def _run(self, commands: str, *, missing_ok: bool = False) -> None:
        """Run nft commands. With ``missing_ok``, an object that does not exist is not an error."""
        try:
            self._nft.run(commands)
        except NftError as e:
            if not (missing_ok and e.missing):
                raise FilterError(msg("address_filter.nft_failed", "nft: {output}", output=e)) from None

    def _send(self, operations: list[ElementOperation]) -> None:
        """Apply the operations to the sets and their copies in one transaction. May raise ``NftError``."""
        self._elements.run(operations if self.has_egress_hook else output_filter.with_copies(self.table, operations))

    def _run_element_operations(self, operations: list[ElementOperation]) -> None:
        if not operations:
            return
        try:
            self._send(operations)
        except NftError as e:
            raise (FilterModified if e.missing else FilterError)(
                msg("address_filter.nft_failed", "nft: {output}", output=e)
            ) from None


def _group_key(group: str) -> bytes:
    return _host_order(address_filter_ruleset.group_mark(group))


def _host_order(mark: int) -> bytes:
    return struct.pack("=I", mark)


_FUSE_KEY = _host_order(address_filter_ruleset.FUSE_MARK)


def _idempotent_delete_operations(set_name: str, key: bytes) -> list[ElementOperation]:
    """Return operations that remove an element whether or not it exists.

    The element is added and deleted in the same transaction, so it never becomes visible.
    """
    return [ElementOperation(True, set_name, key), ElementOperation(False, set_name, key)]
