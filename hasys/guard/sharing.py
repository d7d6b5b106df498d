"""Opens and closes the buckets of this node's seats, and closes them again after somebody else changed the filter.

What cannot be closed is returned to be fenced: then its whole address falls silent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from hasys.guard.entries import FarmEntry
from hasys.guard.gate import GateFailed
from hasys.guard.ledger import Ledger
from hasys.guard.parts import Parts
from hasys.lease.effects import Revoke, Share
from hasys.lease.rights import Right
from hasys.model.errors import Refused
from hasys.model.farms import farm_of, is_seat, seat


class Sharing:
    """One per guard, in its thread; without farms it does nothing."""

    def __init__(self, parts: Parts, ledger: Ledger) -> None:
        self._filter, self._seats, self._parts, self._ledger = parts.filter, parts.keeper.seats, parts, ledger
        self._sworn: set[str] = set()
        """Farms that are here already, and that nobody else serves by an operator's word."""
        self._installed: dict[str, frozenset[FarmEntry]] = {}
        self._begun = False
        """False: what an earlier guard left may be there."""

    def install(self) -> None:
        """Share what plans ask for now. Raises ``Refused``."""
        wanted = {
            group: shared
            for group, stored in self._ledger.book.plans.items()
            if (shared := frozenset(e for e in stored.entries if isinstance(e, FarmEntry)))
        }
        if wanted == self._installed and self._begun:
            return
        if self._filter is None:
            if not wanted:
                return
            raise Refused("addresses cannot be shared here: this machine has no filter for farms")
        try:
            self._filter.install(wanted)
            new = wanted.keys() - self._installed.keys()
            for group in filter(is_seat, new):  # an earlier guard may have left it open
                held = self._parts.keeper.holdings().get(group)
                runs = held is not None and (held.right is Right.TOKEN or held.until > self._parts.clock())
                restored = self._parts.gate is not None and self._parts.gate.found_restored  # stale buckets
                if runs and not restored and (opened := self._filter.opened(group)):
                    self._seats.adopt(group, opened)
                    self._seats.is_open(group, opened, self._filter.left(group))
                elif not self._seats.is_ready(group):
                    self._filter.share(group, 0, 0)
        except GateFailed as e:
            self._ledger.troubles["filter"] = str(e)
            raise Refused(str(e)) from None
        self._ledger.troubles["filter"] = ""
        self._installed, self._begun = wanted, True

    def has(self, group: str) -> bool:
        """Whether this group is a seat, whose buckets are opened and closed here."""
        return group in self._installed and is_seat(group)

    def serving(self, group: str, epoch: int, *, ready: bool) -> list[Share]:
        """The application works, or no longer: the leader hears it at once. Raises ``Stale``, ``Refused``."""
        keeper = self._parts.keeper
        keeper.epochs.check(group, epoch)
        if not self.has(group):
            raise Refused(f"group {group} has no plan with a shared address here")
        if ready != self._seats.is_ready(group):
            keeper.asking.at_once(self._parts.clock())
        closing = self._seats.serving(group, ready=ready)
        if closing:
            keeper.asking.tell(self._parts.clock())
        return closing

    def swear(self, farm: str, now: float) -> int:
        """An operator swears that no other node serves a farm that this one has; the epoch at which it has it. 0: that
        needs an oath as for any group."""
        keeper = self._parts.keeper
        held = keeper.holdings().get(farm)
        if held is None or keeper.lease(now)[0] or not self.has(seat(farm, self._parts.node)):
            return 0
        self._sworn.add(farm)
        return held.epoch

    def alone(self, now: float, taking: Callable[[str, float], bool]) -> list[Share]:
        """All clients of the farms that no other node serves: an operator swore it, or the policy says so."""
        keeper = self._parts.keeper
        if not self._installed or keeper.lease(now)[0]:
            self._sworn.clear()
            return []
        held = keeper.holdings().items()
        sworn = {group for group, h in held if h.right is Right.OATH and h.oath is not None and h.oath.start <= now}
        sworn |= self._sworn
        here = [g for g in self._installed if self.has(g) and (farm_of(g) in sworn or taking(farm_of(g), now))]
        return [share for group in here for share in self._seats.take_all(group)]

    def begin(self, group: str) -> list[Revoke]:
        """Its addresses are about to speak: nothing of an earlier time may be open."""
        return self._set(group, *self._seats.may_open(group))

    def share(self, asked: Share) -> list[Revoke]:
        """As the keeper asked, but never more than may be open by now."""
        mine, whole = self._seats.may_open(asked.group)
        return self._set(asked.group, asked.mine & mine, asked.whole & whole)

    def close(self, groups: Iterable[str]) -> bool:
        """All buckets of these groups, which are given up. True when some were open."""
        opened = [group for group in groups if self._seats.open().get(group)]
        for group in opened:
            self._seats.ended(group)
            self._set(group, 0, 0)
        return bool(opened)

    def silent(self, groups: Iterable[str]) -> None:
        """The gate has silenced these groups: whatever the filter lets pass, nobody hears it."""
        for group in groups:
            self._seats.ended(group)
            self._seats.is_open(group, 0, 0)

    def look(self) -> list[Revoke]:
        """Somebody else changed the rules, or may have; and which buckets may still have connections here."""
        if self._filter is None or not self._installed:
            return []
        try:
            if self._filter.repair():
                return self._reopen()
            for group, opened in self._seats.open().items():
                self._seats.is_open(group, opened, self._filter.left(group))
            self._ledger.troubles["filter"] = ""
        except GateFailed as e:
            return self._lost(self._installed, e)
        return []

    def _set(self, group: str, mine: int, whole: int) -> list[Revoke]:
        if not self.has(group):
            return []
        try:
            self._share(group, mine, whole)
        except GateFailed as e:
            return self._repaired(group, mine, whole, e)
        return []

    def _repaired(self, group: str, mine: int, whole: int, why: GateFailed) -> list[Revoke]:
        """The filter failed, perhaps because somebody had removed it."""
        assert self._filter is not None
        try:
            if not self._filter.repair():
                return self._lost([group], why)
            self._share(group, mine, whole)
        except GateFailed as e:
            return self._lost([group], e)
        return self._reopen(but=group)

    def _reopen(self, but: str = "") -> list[Revoke]:
        """After a repair, which closed everything."""
        lost = []
        for group in filter(self.has, self._installed):
            try:
                if group != but:
                    self._share(group, *self._seats.may_open(group))
            except GateFailed as e:
                lost += self._lost([group], e)
        return lost

    def _share(self, group: str, mine: int, whole: int) -> None:
        assert self._filter is not None
        self._filter.share(group, mine, whole)
        self._seats.is_open(group, mine, self._filter.left(group))

    def _lost(self, groups: Iterable[str], why: GateFailed) -> list[Revoke]:
        self._ledger.troubles["filter"] = str(why)
        held = self._parts.keeper.holdings()
        return [Revoke(group, held[group].epoch, str(why)) for group in groups if group in held]
