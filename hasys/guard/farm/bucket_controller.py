"""Open and close the buckets of this node's farm instances, and repair the farm filter after external changes.

If buckets cannot be closed, a ``Revoke`` is returned so that the instance is fenced, which blocks its whole address.
"""

from collections.abc import Callable, Iterable

from hasys.guard.address_filter import FilterError
from hasys.guard.fence_plan_entries import FarmEntry
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.state import GuardState
from hasys.lease.group_hold_rules import HoldBasis
from hasys.lease.holder_actions import Revoke, SetBuckets
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.farm_names import farm_of, instance_name, is_instance


class BucketController:
    """Controls the farm filter in the guard's thread. It does nothing if the node has no farms."""

    def __init__(self, deps: GuardDependencies, state: GuardState) -> None:
        self._filter, self._instances, self._deps, self._state = deps.farm_filter, deps.holder.instances, deps, state
        self._overridden_farms: set[str] = set()
        """The farms that this node already holds and that, as an operator has confirmed, no other node serves."""
        self._installed: dict[str, frozenset[FarmEntry]] = {}
        self._initialized = False
        """False while rules from the previous guard may still be installed."""

    def install(self) -> None:
        """Install the farm rules that the current plans require. May raise ``Refused``."""
        desired = {
            group: shared
            for group, stored in self._state.persistent.plans.items()
            if (shared := frozenset(e for e in stored.entries if isinstance(e, FarmEntry)))
        }
        if desired == self._installed and self._initialized:
            return
        if self._filter is None:
            if not desired:
                return
            raise Refused(
                msg("farm_filter.unavailable", "cannot share addresses: the farm filter is not available on this node")
            )
        try:
            self._filter.install(desired)
            new = desired.keys() - self._installed.keys()
            for group in filter(is_instance, new):  # the previous guard may have left buckets open
                held = self._deps.holder.held_groups().get(group)
                is_running = held is not None and (held.right is HoldBasis.TOKEN or held.until > self._deps.clock())
                restored = (
                    self._deps.address_filter is not None and self._deps.address_filter.found_restored
                )  # stale buckets
                if is_running and not restored and (opened := self._filter.open_buckets(group)):
                    self._instances.adopt_open_buckets(group, opened)
                    self._instances.record_open_buckets(group, opened, self._filter.draining_buckets(group))
                elif not self._instances.is_ready(group):
                    self._filter.set_buckets(group, 0, 0)
        except FilterError as e:
            self._state.problems["filter"] = str(e)
            raise Refused(str(e)) from None
        self._state.problems["filter"] = ""
        self._installed, self._initialized = desired, True

    def manages_group(self, group: str) -> bool:
        """Return whether the group is a farm instance whose buckets this controller opens and closes."""
        return group in self._installed and is_instance(group)

    def set_application_ready(self, group: str, epoch: int, *, ready: bool) -> list[SetBuckets]:
        """Record whether the application is ready, and notify the leader of a change immediately.

        May raise ``StaleEpoch`` or ``Refused``.
        """
        holder = self._deps.holder
        holder.epochs.check(group, epoch)
        if not self.manages_group(group):
            raise Refused(msg("farm_filter.no_plan", t"group {group} has no plan with a shared address on this node"))
        if ready != self._instances.is_ready(group):
            holder.schedule.expedite(self._deps.clock())
        closing = self._instances.set_ready(group, ready=ready)
        if closing:
            holder.schedule.send_now(self._deps.clock())
        return closing

    def start_quorum_override(self, farm: str, now: float) -> int:
        """Record an operator's confirmation that no other node serves a farm that this node holds.

        Return the epoch at which this node holds the farm, or 0 if the farm needs an ordinary quorum override.
        """
        holder = self._deps.holder
        held = holder.held_groups().get(farm)
        if held is None or holder.lease_status(now)[0] or not self.manages_group(instance_name(farm, self._deps.node)):
            return 0
        self._overridden_farms.add(farm)
        return held.epoch

    def open_all_buckets_if_alone(self, now: float, policy_allows: Callable[[str, float], bool]) -> list[SetBuckets]:
        """Open all buckets of the farms that no other node serves, according to an operator or to the policy."""
        holder = self._deps.holder
        if not self._installed or holder.lease_status(now)[0]:
            self._overridden_farms.clear()
            return []
        held = holder.held_groups().items()
        overridden = {
            group
            for group, h in held
            if h.right is HoldBasis.OVERRIDE and h.override is not None and h.override.not_before <= now
        }
        overridden |= self._overridden_farms
        instances = [
            g
            for g in self._installed
            if self.manages_group(g) and (farm_of(g) in overridden or policy_allows(farm_of(g), now))
        ]
        return [effect for group in instances for effect in self._instances.open_all_buckets(group)]

    def close_stale_buckets(self, group: str) -> list[Revoke]:
        """Close any buckets left open from earlier, before the group's addresses are unblocked."""
        return self._set_buckets_or_repair_filter(group, *self._instances.allowed_buckets(group))

    def apply(self, effect: SetBuckets) -> list[Revoke]:
        """Open the buckets that the lease holder requested, limited to those that may still be open now."""
        owned, exclusive = self._instances.allowed_buckets(effect.group)
        return self._set_buckets_or_repair_filter(effect.group, effect.owned & owned, effect.exclusive & exclusive)

    def close(self, groups: Iterable[str]) -> bool:
        """Close all buckets of these groups, which are being given up. Return True if any were open."""
        opened = [group for group in groups if self._instances.open_buckets().get(group)]
        for group in opened:
            self._instances.revoke_instance(group)
            self._set_buckets_or_repair_filter(group, 0, 0)
        return bool(opened)

    def on_groups_blocked(self, groups: Iterable[str]) -> None:
        """Record that the address filter has blocked these groups, so their open buckets no longer have any effect."""
        for group in groups:
            self._instances.revoke_instance(group)
            self._instances.record_open_buckets(group, 0, 0)

    def repair_rules_and_refresh_buckets(self) -> list[Revoke]:
        """Repair the rules if another process changed them, and refresh which buckets still have connections here."""
        if self._filter is None or not self._installed:
            return []
        try:
            if self._filter.repair():
                return self._reopen_allowed_buckets()
            for group, opened in self._instances.open_buckets().items():
                self._instances.record_open_buckets(group, opened, self._filter.draining_buckets(group))
            self._state.problems["filter"] = ""
        except FilterError as e:
            return self._revocations_for_error(self._installed, e)
        return []

    def _set_buckets_or_repair_filter(self, group: str, owned: int, exclusive: int) -> list[Revoke]:
        if not self.manages_group(group):
            return []
        try:
            self._set_buckets(group, owned, exclusive)
        except FilterError as e:
            return self._repair_and_retry(group, owned, exclusive, e)
        return []

    def _repair_and_retry(self, group: str, owned: int, exclusive: int, error: FilterError) -> list[Revoke]:
        """Repair the filter and retry after a failure, which may mean that another process removed the rules."""
        assert self._filter is not None
        try:
            if not self._filter.repair():
                return self._revocations_for_error([group], error)
            self._set_buckets(group, owned, exclusive)
        except FilterError as e:
            return self._revocations_for_error([group], e)
        return self._reopen_allowed_buckets(skip=group)

    def _reopen_allowed_buckets(self, skip: str = "") -> list[Revoke]:
        """Reopen the allowed buckets after a repair, which closes all of them."""
        lost = []
        for group in filter(self.manages_group, self._installed):
            try:
                if group != skip:
                    self._set_buckets(group, *self._instances.allowed_buckets(group))
            except FilterError as e:
                lost += self._revocations_for_error([group], e)
        return lost

    def _set_buckets(self, group: str, owned: int, exclusive: int) -> None:
        assert self._filter is not None
        self._filter.set_buckets(group, owned, exclusive)
        self._instances.record_open_buckets(group, owned, self._filter.draining_buckets(group))

    def _revocations_for_error(self, groups: Iterable[str], error: FilterError) -> list[Revoke]:
        self._state.problems["filter"] = str(error)
        held = self._deps.holder.held_groups()
        return [Revoke(group, held[group].epoch, str(error)) for group in groups if group in held]
