"""The kernel-held lease of addresses: an address speaks only while the kernel's own timer says so.

What the guard does not refresh in time the kernel mutes by itself, though every process of the node be frozen or dead.

No un-mute and no refresh can happen after a freeze, wherever the process is stopped and however often. Each is one
transaction, and the kernel refuses it as a whole when

- the *fuse* has burnt down: an element with a timeout of :data:`FUSE_SECONDS`, lit right before the clock was read. So a
  transaction is done at most that long after the reading from which its timeouts were computed, or not at all;
- an element that it extends has expired: deleting it is part of the transaction.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from hasys.guard import origin, ruleset
from hasys.guard.elements import ElementOperation, NftElements
from hasys.guard.nft import HANDLES, STATELESS, TERSE, Nft, NftError
from hasys.guard.ruleset import Permission, permitted_set
from hasys.model.farms import is_instance

FUSE_SECONDS = 0.02
"""Seconds. Longest time from reading the clock to the end of the transaction that was computed from it. A multiple of
every kernel's tick (at most 10 ms), which is how finely the kernel counts it."""
MARGIN_SECONDS = FUSE_SECONDS
"""Seconds. A timeout is this much shorter than the grant: what the fuse lets pass is still in time."""
MIN_GAIN_SECONDS = 0.01
"""Seconds. A refresh that gains less is left out: every grant comes once per network."""
MAX_ATTEMPTS = 5
"""Fuses in a row that may burn down before the lease counts as over."""
MIN_TIMEOUT_SECONDS = 0.01
"""Seconds. Less than this is not worth a refresh: the lease counts as over."""


TransactionBuilder = Callable[[Mapping[str, int]], list[ElementOperation]]
"""Content of one transaction, given the milliseconds that each group has left."""


class FilterError(Exception):
    """The kernel does not hold what the guard asked for; the text says why. Addresses are muted, or must be fenced."""


class LeaseExpired(FilterError):
    """The lease had ended, by the kernel's clock or by ours, before it could be extended."""


class FilterModified(FilterError):
    """Something of the table was missing though its time had not come: somebody else removed it. Repair it."""


@dataclass
class FilterStats:
    """For status: what went not as it should."""

    expired_fuses: int = 0
    """Transactions that the kernel refused because the fuse had burnt down."""
    reinstalled: int = 0
    """Times that the table had been changed or removed by somebody else."""
    last_exposure: float = 0.0
    """Seconds from noticing the last such change until the gate was closed again."""
    longest_exposure: float = 0.0


def probe_rules(nft: Nft, table: str) -> None:
    """Make the rules in a table of that name, and remove it. Raises ``NftError`` where the kernel lacks a part."""
    script = ruleset.interface_chains(table, "lo", carries_addresses=False)
    nft.run(f"{ruleset.base_commands(table)}\n{script}\ndelete table netdev {table}")


class AddressFilter:
    """One per node. Times are seconds of ``clock``, which must be CLOCK_MONOTONIC as the kernel's timers."""

    found_restored = False
    """:meth:`adopt` found a table from a saved ruleset. The first :meth:`install` replaces such a table."""

    def __init__(self, nft: Nft, elements: NftElements, table: str, clock: Callable[[], float]) -> None:
        self.table = table
        self.stats = FilterStats()
        self.filtered: frozenset[str] = frozenset()
        self.held: dict[str, frozenset[str]] = {}
        """Group -> its live addresses, as the kernel was told; what was not extended in time has expired there."""
        self._relays: set[str] = set()
        """Those that only announce theirs."""
        self._nft = nft
        self._elements = elements
        self._clock = clock
        self.address_interfaces: frozenset[str] = frozenset()
        self.other_interfaces: frozenset[str] = frozenset()
        self._installed_listing = ""
        self._expiries: dict[str, float] = {}
        """Group -> when its elements expire, at the latest."""
        self._installed_at = 0.0
        """When the kernel took the rules last."""

    # ---- structure
    def adopt(self, groups: Mapping[str, Collection[str]]) -> dict[str, float]:
        """Read what an earlier guard left, given its groups and their addresses. Call before :meth:`install`.

        Returns until when (seconds of the clock) the kernel still carries each group; those not named it carries not.
        A table that was restored from a saved ruleset counts as missing.
        """
        try:
            self.found_restored = origin.is_restored(self._list_structure())
            if self.found_restored:
                return {}
            held_marks = ruleset.parse_elements(self._list_set("held"))
            self.filtered = frozenset((*self._read_set("gated4"), *self._read_set("gated6")))
            live = {
                permission: {**self._read_set(f"{permission}4"), **self._read_set(f"{permission}6")}
                for permission in Permission
            }
        except NftError as e:
            if e.missing:
                return {}
            raise FilterError(f"gate: {e}") from None
        now = self._clock()
        for group, addresses in groups.items():
            remaining_ms = held_marks.get(f"0x{ruleset.group_mark(group):08x}")
            if remaining_ms:
                if not is_instance(group) and any(live[Permission.ANNOUNCE].get(a) for a in addresses):
                    self._relays.add(group)
                permitted = live[self._permission(group)]
                self.held[group] = frozenset(a for a in addresses if permitted.get(a))
                self._expiries[group] = now + remaining_ms / 1000
        return dict(self._expiries)

    def _read_set(self, set_name: str) -> dict[str, int | None]:
        """What a set holds; nothing where an earlier version has made the table without it."""
        try:
            return ruleset.parse_elements(self._list_set(set_name))
        except NftError as e:
            if e.missing:
                return {}
            raise

    def probe(self) -> None:
        """Whether this kernel has what the gate needs: try the rules in a table of their own. Raises ``NftError``."""
        probe_rules(self._nft, f"{self.table}_probe")

    def install(
        self,
        address_interfaces: Collection[str],
        other_interfaces: Collection[str],
        addresses: Collection[str],
        *,
        recreate: bool = False,
    ) -> None:
        """Gate ``addresses`` on the interfaces: one transaction, never open in between. Live addresses stay live.

        ``address_interfaces`` interfaces carry addresses, ``other_interfaces`` get the rules for this host's own traffic. All must exist.
        ``recreate`` throws away what is there, live addresses too. Raises :class:`FilterError`.
        """
        address_interfaces, other_interfaces, desired = (
            frozenset(address_interfaces),
            frozenset(other_interfaces) - frozenset(address_interfaces) - {"lo"},
            frozenset(addresses),
        )
        recreate = recreate or (self.found_restored and not self.is_installed)
        script = [f"add table netdev {self.table}\ndelete table netdev {self.table}"] if recreate else []
        script.append(ruleset.base_commands(self.table))
        script += [ruleset.interface_chains(self.table, i, carries_addresses=True) for i in sorted(address_interfaces)]
        script += [ruleset.interface_chains(self.table, i, carries_addresses=False) for i in sorted(other_interfaces)]
        script += ruleset.filter_commands(self.table, sorted(desired))
        self._run("\n".join(script))
        self._installed_at = self._clock()
        dropped = frozenset[str]() if recreate else self.filtered - desired
        obsolete = [
            (a, s) for a in dropped for s in (*(permitted_set(p, a) for p in Permission), ruleset.filtered_set(a))
        ]
        self._apply(
            [
                operation
                for address, name in obsolete
                for operation in _ensure_absent(name, ruleset.address_key(address))
            ]
        )
        self.address_interfaces, self.other_interfaces = address_interfaces, other_interfaces
        self.filtered = desired
        self.held = {group: live & desired for group, live in self.held.items()}
        self._complete_structure()

    @property
    def is_installed(self) -> bool:
        return bool(self._installed_listing)

    def is_intact(self) -> bool:
        """Check that table, chains, rules and gated addresses are as installed, and that no other address is live."""
        try:
            if self._list_structure() != self._installed_listing or origin.is_restored(self._installed_listing):
                return False
            filtered = {
                *ruleset.parse_elements(self._list_set("gated4")),
                *ruleset.parse_elements(self._list_set("gated6")),
            }
            return filtered == self.filtered and not self._has_foreign_permissions()
        except (NftError, OSError):
            return False

    def _has_foreign_permissions(self) -> bool:
        """Return whether the kernel permits an address that no held group has."""
        own = {
            (permitted_set(self._permission(g), a), ruleset.address_key(a))
            for g, live in self.held.items()
            for a in live
        }
        sets = (f"{permission}{version}" for permission in Permission for version in (4, 6))
        return any((name, key) not in own for name in sets for key in self._elements.members(name))

    def repair(
        self, address_interfaces: Collection[str], other_interfaces: Collection[str], detected_at: float
    ) -> None:
        """Install again what somebody removed, then make live again what was and whose time has not come.

        ``detected_at``: when the change was first seen. From then until the kernel took the rules the gate counts as open:
        what is read and compared afterwards is no part of it.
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

    # ---- the lease
    def hold(self, group: str, addresses: Collection[str], until: float, *, relays: bool = False) -> None:
        """Carry a group until then, and let these addresses of it speak; others of it fall silent.

        A seat of a farm serves them and does not announce them; for a farm itself, which ``relays``, it is the other
        way round. The only way in which an address begins to speak. Raises :class:`LeaseExpired`, :class:`FilterModified`.
        """
        if relays != (group in self._relays):
            self.drop([group])
            (self._relays.add if relays else self._relays.discard)(group)
        set_name_of = functools.partial(permitted_set, self._permission(group))
        desired = frozenset(addresses)
        if not desired <= self.filtered:
            raise FilterError(f"gate: not gated: {', '.join(sorted(desired - self.filtered))}")
        mark, to_block = _group_key(group), self.held.get(group, frozenset()) - desired
        self._run_with_fuse(
            {group: until},
            lambda ms: [
                *_ensure_absent("held", mark),
                ElementOperation(True, "held", mark, ms[group]),
                *(o for a in desired | to_block for o in _ensure_absent(set_name_of(a), ruleset.address_key(a))),
                *(ElementOperation(True, set_name_of(a), ruleset.address_key(a), ms[group]) for a in desired),
            ],
        )
        self.held[group] = desired

    def extend(self, until: Mapping[str, float]) -> dict[str, FilterError]:
        """Extend held groups, each to its own time; earlier than before is allowed. Never creates anything.

        Returns what failed, by group: :class:`LeaseExpired` when its time had come, :class:`FilterModified` when somebody
        else removed it. A group that is about to end is left to end, one that would gain next to nothing as it is.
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
            self._run_with_fuse(due, lambda ms: [o for g, t in ms.items() for o in self._renewal_operations(g, t)])
            return {}
        except FilterError as e:
            if len(due) == 1:
                return dict.fromkeys(due, e)
        failed = {}
        for group, t in due.items():  # the transaction failed as a whole: find out whose fault it was
            failed.update(self.extend({group: t}))
        return failed

    def drop(self, groups: Collection[str]) -> None:
        """Hold these groups no longer: silence their addresses now. Raises :class:`FilterError`."""
        operations: list[ElementOperation] = []
        for group in groups:
            permission = self._permission(group)
            operations += _ensure_absent("held", _group_key(group))
            for address in self.held.pop(group, ()):
                operations += _ensure_absent(permitted_set(permission, address), ruleset.address_key(address))
            self._expiries.pop(group, None)
        self._apply(operations)

    def block(self, group: str, addresses: Iterable[str]) -> None:
        """Silence addresses of a group now, whatever their state. Raises :class:`FilterError`."""
        blocked, permission = frozenset(addresses), self._permission(group)
        self._apply([o for a in blocked for o in _ensure_absent(permitted_set(permission, a), ruleset.address_key(a))])
        self.held = {g: live - blocked if self._permission(g) is permission else live for g, live in self.held.items()}

    # ---- inside
    def _run_with_fuse(self, until: Mapping[str, float], build: TransactionBuilder) -> None:
        """Run a transaction whose timeouts end by ``until``; anew when it came too late and was refused for that."""
        for _ in range(MAX_ATTEMPTS):
            self._apply(
                [
                    *_ensure_absent("held", _FUSE_KEY),
                    ElementOperation(True, "held", _FUSE_KEY, int(FUSE_SECONDS * 1000)),
                ]
            )
            started = self._clock()
            remaining = {group: t - started - MARGIN_SECONDS for group, t in until.items()}
            if min(remaining.values()) < MIN_TIMEOUT_SECONDS:
                break
            ms = {group: int(t * 1000) for group, t in remaining.items()}
            try:
                self._elements.run([ElementOperation(False, "held", _FUSE_KEY), *build(ms)])
            except NftError as e:
                if e.missing and self._clock() - started >= FUSE_SECONDS / 2:
                    self.stats.expired_fuses += 1
                    continue
                raise self._classify_error(e, until) from None
            self._expiries.update((group, started + t) for group, t in remaining.items())
            return
        self._mark_expired(until)
        raise LeaseExpired("gate: the lease could not be extended in time")

    def _mark_expired(self, groups: Iterable[str]) -> None:
        for group in groups:
            if group in self.held:
                self.drop([group])
                self.held[group] = frozenset()
            self._expiries[group] = 0.0

    def _permission(self, group: str) -> Permission:
        if is_instance(group):
            return Permission.SERVE
        return Permission.ANNOUNCE if group in self._relays else Permission.ALL

    def _renewal_operations(self, group: str, ms: int) -> list[ElementOperation]:
        """Delete and add again: fails, and with it the whole transaction, when one has expired."""
        permission = self._permission(group)
        elements = [
            ("held", _group_key(group)),
            *((permitted_set(permission, a), ruleset.address_key(a)) for a in self.held[group]),
        ]
        return [
            o
            for name, key in elements
            for o in (ElementOperation(False, name, key), ElementOperation(True, name, key, ms))
        ]

    def _classify_error(self, error: NftError, groups: Iterable[str]) -> FilterError:
        if not error.missing:
            return FilterError(f"gate: {error}")
        if self._clock() < min(self._expiries.get(group, float("inf")) for group in groups):
            return FilterModified("gate: an element, a set or the table is gone before its time")
        return LeaseExpired("gate: the lease had ended in the kernel")

    def _list_structure(self) -> str:
        return self._nft.run(f"list table netdev {self.table}", flags=STATELESS | HANDLES | TERSE)

    def _list_set(self, set_name: str) -> str:
        return self._nft.run(f"list set netdev {self.table} {set_name}")

    def _complete_structure(self) -> None:
        """Record the table's origin, delete the chains of former interfaces, and remember the result."""
        try:
            listing = self._list_structure()
            if record := origin.record_commands(self.table, listing):
                self._run(record)
            desired = {ruleset.chain_suffix(i) for i in self.address_interfaces | self.other_interfaces}
            for suffix in sorted(ruleset.chain_suffixes(listing) - desired):
                for command in ruleset.remove_chains(self.table, suffix):
                    self._run(command, missing_ok=True)
            self._installed_listing = self._list_structure()
        except NftError as e:  # the ruleset was flushed again meanwhile
            raise FilterError(f"gate: {e}") from None

    def _run(self, commands: str, *, missing_ok: bool = False) -> None:
        """``missing_ok``: what is not there is no failure."""
        try:
            self._nft.run(commands)
        except NftError as e:
            if not (missing_ok and e.missing):
                raise FilterError(f"gate: {e}") from None

    def _apply(self, operations: list[ElementOperation]) -> None:
        if not operations:
            return
        try:
            self._elements.run(operations)
        except NftError as e:
            raise (FilterModified if e.missing else FilterError)(f"gate: {e}") from None


def _group_key(group: str) -> bytes:
    return _host_order(ruleset.group_mark(group))


def _host_order(mark: int) -> bytes:
    return struct.pack("=I", mark)


_FUSE_KEY = _host_order(ruleset.FUSE_MARK)


def _ensure_absent(set_name: str, key: bytes) -> list[ElementOperation]:
    """Whether it is there or not: added and deleted in the same transaction, never visible."""
    return [ElementOperation(True, set_name, key), ElementOperation(False, set_name, key)]
