"""Keep the address filter in line with plans, interfaces and leases, and repair it after external changes.

If a group's addresses can no longer be unblocked although its lease is valid, a ``Revoke`` is returned so that the
group is fenced.
"""

from collections.abc import Collection, Iterable, Mapping

from hasys.guard.address_filter import FilterError, FilterModified
from hasys.guard.farm.bucket_controller import BucketController
from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.state import GuardState
from hasys.guard.virtual_mac import UnicastFilter, VirtualMac, planned_macs
from hasys.lease.holder_actions import Permit, Revoke
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused


class FilterController:
    """Controls the address filter in the guard's thread. It does nothing on a machine without an address filter."""

    def __init__(self, deps: GuardDependencies, state: GuardState) -> None:
        self._filter, self._deps, self._state = deps.address_filter, deps, state
        state.problems["gate"] = deps.filter_error
        self.buckets = BucketController(deps, state)
        self._unicast_filter = UnicastFilter(deps.links)
        self._installed_macs: frozenset[VirtualMac] = frozenset()

    def sync_table_with_plans(self, detached: Collection[str] = ()) -> None:
        """Update the table and its chains to match the current plans and interfaces. May raise ``Refused``.

        An address that is no longer planned stays filtered until it is off its interface, unless it is ``detached``.
        """
        address_filter = self._filter
        if address_filter is None:
            return
        desired = frozenset(a.address for a in self._state.persistent.filtered_addresses)
        dropped = address_filter.filtered - desired - frozenset(detached)
        try:
            desired |= frozenset(self._deps.machine.present_addresses(dropped))
            address_interfaces, other_interfaces = self._interfaces_needing_rules()
            macs = address_filter.virtual_macs = self._planned_macs()
            if (desired, address_interfaces, other_interfaces, macs) != (
                address_filter.filtered,
                address_filter.address_interfaces,
                address_filter.other_interfaces,
                self._installed_macs,
            ) or not address_filter.is_installed:
                address_filter.install(address_interfaces, other_interfaces, desired)
            if macs or self._installed_macs:
                self._installed_macs = macs
                self._unicast_filter.update(macs)
            self._state.problems["gate"] = ""
        except (FilterError, OSError) as e:
            self._state.problems["gate"] = str(e)
            raise Refused(str(e)) from None
        self.buckets.install()

    def check(self) -> list[Revoke]:
        """Check the tables for external changes and repair them. Buckets are closed before addresses are unblocked."""
        detected_at = self._deps.clock()
        lost = self.buckets.repair_rules_and_refresh_buckets()
        return lost + (
            self._reinstall_filter_or_revoke(detected_at)
            if self._filter and self._filter.is_installed and not self._filter.is_intact()
            else []
        )

    def hold(self, permit: Permit, addresses: Collection[str], *, relays: bool = False) -> list[Revoke]:
        """Unblock the addresses of a group.

        ``relays`` says that it answers for a farm whose instances serve the clients.
        """
        address_filter, lost = self._filter, self.buckets.close_stale_buckets(permit.group)
        if address_filter is None or lost:
            return lost
        try:
            try:
                address_filter.hold(permit.group, addresses, permit.until, relays=relays)
            except FilterModified:
                lost = self._reinstall_filter_or_revoke(self._deps.clock())
                if all(revoke.group != permit.group for revoke in lost):
                    address_filter.hold(permit.group, addresses, permit.until, relays=relays)
        except FilterError as e:
            lost.append(Revoke(permit.group, permit.epoch, str(e)))
        return lost

    def hold_unfiltered(self, group: str, addresses: Collection[str], until: float) -> None:
        """Unblock those of the addresses that are not filtered yet. Raise :class:`FilterError` on failure."""
        if self._filter is not None and (unfiltered := frozenset(addresses) - self._filter.filtered):
            self._filter.hold(group, unfiltered, until, before_filtering=True)

    def extend(self, until: Mapping[str, float]) -> list[Revoke]:
        """Keep the addresses of each unblocked group open in the kernel until that group's time in ``until``."""
        if self._filter is None:
            return []
        failed, lost = self._filter.extend(until), list[Revoke]()
        if any(isinstance(e, FilterModified) for e in failed.values()):
            lost = self._reinstall_filter_or_revoke(self._deps.clock())
            failed = self._filter.extend(until)
        return [*lost, *self._build_revocations(failed, join_texts("; ", {str(e) for e in failed.values()}))]

    def drop(self, groups: Iterable[str]) -> list[Revoke]:
        """Block the addresses of these groups now."""
        dropped = tuple(groups)
        try:
            if self._filter is not None:
                self._filter.drop(dropped)
            self.buckets.on_groups_blocked(dropped)
        except FilterError:
            return self._reinstall_filter_or_revoke(
                self._deps.clock()
            )  # a recreated table blocks every group that is not held
        return []

    def block(self, group: str, addresses: Collection[str]) -> None:
        """Block addresses that the group no longer has. Raise :class:`FilterError` on failure."""
        if self._filter is not None:
            self._filter.block(group, addresses)

    def _reinstall_filter_or_revoke(self, detected_at: float) -> list[Revoke]:
        """Reinstall the filter, and revoke the groups that cannot be unblocked again before their lease expires."""
        address_filter, problems = self._filter, self._state.problems
        assert address_filter is not None
        before = dict(address_filter.held)
        try:
            address_filter.repair(*self._interfaces_needing_rules(), detected_at)
            problems["gate"] = ""
        except (FilterError, OSError) as e:
            problems["gate"] = str(e)
        reason = problems["gate"] or msg(
            "address_filter.removed_and_expired", "the address filter was removed and the lease expired"
        )
        return self._build_revocations([group for group in before if group not in address_filter.held], reason)

    def _build_revocations(self, groups: Iterable[str], reason: str) -> list[Revoke]:
        held = self._deps.holder.held_groups()
        return [Revoke(group, held[group].epoch, reason) for group in groups if group in held]

    def _planned_macs(self) -> frozenset[VirtualMac]:
        plans = self._state.persistent.plans.values()
        entries = [e for stored in plans for e in stored.plan.entries if isinstance(e, AddressEntry) and e.mac]
        return planned_macs(entries, self._deps.links.links()) if entries else frozenset()

    def _interfaces_needing_rules(self) -> tuple[frozenset[str], frozenset[str]]:
        """Return the interfaces that carry filtered addresses, and the other interfaces that need rules."""
        links = {link.name: link for link in self._deps.links.links()}
        address_interfaces = frozenset(
            a.interface for a in self._state.persistent.filtered_addresses if a.interface in links
        )
        other_interfaces = frozenset(name for name, link in links.items() if not link.enslaved and name != "lo")
        return address_interfaces, other_interfaces - address_interfaces
