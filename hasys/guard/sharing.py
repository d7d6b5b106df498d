"""Opens and closes the buckets of this node's seats, and closes them again after somebody else changed the filter.

What cannot be closed is returned to be fenced: then its whole address falls silent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from hasys.guard.entries import FarmEntry
from hasys.guard.gate import FilterError
from hasys.guard.ledger import GuardState
from hasys.guard.parts import GuardDependencies
from hasys.lease.effects import Revoke, SetBuckets
from hasys.lease.rights import Right
from hasys.model.errors import Refused
from hasys.model.farms import farm_of, instance_name, is_instance


class BucketController:
    """One per guard, in its thread; without farms it does nothing."""

    def __init__(self, deps: GuardDependencies, state: GuardState) -> None:
        self._filter, self._instances, self._deps, self._state = deps.farm_filter, deps.holder.instances, deps, state
        self._overridden_farms: set[str] = set()
        """Farms that are here already, and that nobody else serves by an operator's word."""
        self._installed: dict[str, frozenset[FarmEntry]] = {}
        self._initialized = False
        """False: what an earlier guard left may be there."""

    def install(self) -> None:
        """Share what plans ask for now. Raises ``Refused``."""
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
            raise Refused("addresses cannot be shared here: this machine has no filter for farms")
        try:
            self._filter.install(desired)
            new = desired.keys() - self._installed.keys()
            for group in filter(is_instance, new):  # an earlier guard may have left it open
                held = self._deps.holder.holdings().get(group)
                is_running = held is not None and (held.right is Right.TOKEN or held.until > self._deps.clock())
                restored = (
                    self._deps.address_filter is not None and self._deps.address_filter.found_restored
                )  # stale buckets
                if is_running and not restored and (opened := self._filter.open_buckets(group)):
                    self._instances.adopt(group, opened)
                    self._instances.record_open(group, opened, self._filter.draining_buckets(group))
                elif not self._instances.is_ready(group):
                    self._filter.set_buckets(group, 0, 0)
        except FilterError as e:
            self._state.problems["filter"] = str(e)
            raise Refused(str(e)) from None
        self._state.problems["filter"] = ""
        self._installed, self._initialized = desired, True

    def manages(self, group: str) -> bool:
        """Whether this group is a seat, whose buckets are opened and closed here."""
        return group in self._installed and is_instance(group)

    def set_ready(self, group: str, epoch: int, *, ready: bool) -> list[SetBuckets]:
        """The application works, or no longer: the leader hears it at once. Raises ``Stale``, ``Refused``."""
        holder = self._deps.holder
        holder.epochs.check(group, epoch)
        if not self.manages(group):
            raise Refused(f"group {group} has no plan with a shared address here")
        if ready != self._instances.is_ready(group):
            holder.schedule.expedite(self._deps.clock())
        closing = self._instances.set_ready(group, ready=ready)
        if closing:
            holder.schedule.send_now(self._deps.clock())
        return closing

    def start_override(self, farm: str, now: float) -> int:
        """An operator swears that no other node serves a farm that this one has; the epoch at which it has it. 0: that
        needs an oath as for any group."""
        holder = self._deps.holder
        held = holder.holdings().get(farm)
        if held is None or holder.lease_status(now)[0] or not self.manages(instance_name(farm, self._deps.node)):
            return 0
        self._overridden_farms.add(farm)
        return held.epoch

    def take_whole_farms(self, now: float, policy_allows: Callable[[str, float], bool]) -> list[SetBuckets]:
        """All clients of the farms that no other node serves: an operator swore it, or the policy says so."""
        holder = self._deps.holder
        if not self._installed or holder.lease_status(now)[0]:
            self._overridden_farms.clear()
            return []
        held = holder.holdings().items()
        overridden = {
            group
            for group, h in held
            if h.right is Right.OVERRIDE and h.override is not None and h.override.not_before <= now
        }
        overridden |= self._overridden_farms
        instances = [
            g
            for g in self._installed
            if self.manages(g) and (farm_of(g) in overridden or policy_allows(farm_of(g), now))
        ]
        return [effect for group in instances for effect in self._instances.take_all(group)]

    def prepare(self, group: str) -> list[Revoke]:
        """Its addresses are about to speak: nothing of an earlier time may be open."""
        return self._set_or_repair(group, *self._instances.allowed_buckets(group))

    def apply(self, effect: SetBuckets) -> list[Revoke]:
        """As the keeper asked, but never more than may be open by now."""
        owned, exclusive = self._instances.allowed_buckets(effect.group)
        return self._set_or_repair(effect.group, effect.owned & owned, effect.exclusive & exclusive)

    def close(self, groups: Iterable[str]) -> bool:
        """All buckets of these groups, which are given up. True when some were open."""
        opened = [group for group in groups if self._instances.open_buckets().get(group)]
        for group in opened:
            self._instances.give_up(group)
            self._set_or_repair(group, 0, 0)
        return bool(opened)

    def on_blocked(self, groups: Iterable[str]) -> None:
        """The gate has silenced these groups: whatever the filter lets pass, nobody hears it."""
        for group in groups:
            self._instances.give_up(group)
            self._instances.record_open(group, 0, 0)

    def check(self) -> list[Revoke]:
        """Somebody else changed the rules, or may have; and which buckets may still have connections here."""
        if self._filter is None or not self._installed:
            return []
        try:
            if self._filter.repair():
                return self._reopen()
            for group, opened in self._instances.open_buckets().items():
                self._instances.record_open(group, opened, self._filter.draining_buckets(group))
            self._state.problems["filter"] = ""
        except FilterError as e:
            return self._revocations(self._installed, e)
        return []

    def _set_or_repair(self, group: str, owned: int, exclusive: int) -> list[Revoke]:
        if not self.manages(group):
            return []
        try:
            self._set_buckets(group, owned, exclusive)
        except FilterError as e:
            return self._repair_and_retry(group, owned, exclusive, e)
        return []

    def _repair_and_retry(self, group: str, owned: int, exclusive: int, error: FilterError) -> list[Revoke]:
        """The filter failed, perhaps because somebody had removed it."""
        assert self._filter is not None
        try:
            if not self._filter.repair():
                return self._revocations([group], error)
            self._set_buckets(group, owned, exclusive)
        except FilterError as e:
            return self._revocations([group], e)
        return self._reopen(skip=group)

    def _reopen(self, skip: str = "") -> list[Revoke]:
        """After a repair, which closed everything."""
        lost = []
        for group in filter(self.manages, self._installed):
            try:
                if group != skip:
                    self._set_buckets(group, *self._instances.allowed_buckets(group))
            except FilterError as e:
                lost += self._revocations([group], e)
        return lost

    def _set_buckets(self, group: str, owned: int, exclusive: int) -> None:
        assert self._filter is not None
        self._filter.set_buckets(group, owned, exclusive)
        self._instances.record_open(group, owned, self._filter.draining_buckets(group))

    def _revocations(self, groups: Iterable[str], error: FilterError) -> list[Revoke]:
        self._state.problems["filter"] = str(error)
        held = self._deps.holder.holdings()
        return [Revoke(group, held[group].epoch, str(error)) for group in groups if group in held]
