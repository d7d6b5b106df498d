"""Takes groups over by itself where the policy of two nodes says so, and only there (docs/two-nodes.md).

The agent says which groups this node would run in their Active's place. The rules that speak against it are here: a
peer that can be heard, a network of this node that is not well, an agent that is not there, and a machine that has not
seen its peer since it was started, for then only what ran here last may begin.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from hasys.config import ALONE_ALLOWED
from hasys.guard.entries import Address
from hasys.guard.ledger import Ledger
from hasys.guard.protocol import StoodBy
from hasys.lease.keeping import Keeper
from hasys.lease.locks import Locks
from hasys.model.networks import Fault, Trouble
from hasys.model.timing import show

LOOK = 0.5
"""Seconds between looks."""
_NEVER = float("-inf")


class Alone:
    """One per guard, in its thread; without such a policy it does nothing."""

    def __init__(self, ledger: Ledger, keeper: Keeper, locks: Locks | None) -> None:
        self._ledger, self._keeper, self._locks = ledger, keeper, locks
        self.standbys: Mapping[str, StoodBy] = {}
        """Groups that this node would take over."""
        self.let_go: set[str] = set()
        """What an operator took from this node while it was alone: not taken again before a leader is heard."""
        self._heard = _NEVER

    def heard(self, now: float) -> None:
        """Another node's store answered, whatever it says. A guard that starts counts from its start."""
        self._heard = now

    def look(self, now: float, *, able: bool) -> list[tuple[str, int, str]]:
        """What may be taken over now: group, lowest epoch and why. ``able``: this node could serve."""
        keeper, locks, book = self._keeper, self._locks, self._ledger.book
        if keeper.lease(now)[0]:
            self.let_go.clear()
        wanted = {group: by for group, by in self.standbys.items() if group not in self.let_go}
        met = locks.met if locks is not None else book.met or keeper.answered_at > _NEVER
        if met != book.met:
            self._ledger.save(replace(book, met=met))
        if locks is not None:
            locks.standbys = {group: by.outlives for group, by in wanted.items() if able}
            found, why = locks.won(now), "the other node stands still on the arbiter's disk"
        else:
            found = [group for group in wanted if able and self._may_take(group, now)]
            why = f"nothing was heard of the other node for {show(round(keeper.alone_after, 1))}"
        return [(group, self.standbys[group].epoch, f"policy {keeper.policy}: {why}") for group in found]

    def serves_all(self, farm: str, now: float) -> bool:
        """By the policy this node has every client of a farm that both nodes serve."""
        if self._locks is not None:
            return self._locks.has_all(farm, now)
        wait = self._keeper.alone_after
        silent = self._keeper.alone(now) and now - max(self._heard, self._keeper.answered_at) >= wait
        return self._keeper.policy == ALONE_ALLOWED and silent

    def _may_take(self, group: str, now: float) -> bool:
        """Policy alone-allowed."""
        keeper, book = self._keeper, self._ledger.book
        if group in keeper.contested:
            return False
        last = group in book.tokens  # it ran here last: nothing that the other node had lives on
        wait = keeper.alone_after if last else max(keeper.alone_after, self.standbys[group].outlives)
        silent = keeper.alone(now) and now - max(self._heard, keeper.answered_at) >= wait
        return keeper.policy == ALONE_ALLOWED and silent and (book.met or last) and not keeper.busy(group)


def cut_off(gated: Iterable[Address], networks: Iterable[Trouble]) -> bool:
    """Is an interface that carries addresses not well? That a peer is not heard proves nothing: it may be off."""
    carrying = {address.interface for address in gated}
    return any(t.interface in carrying and (t.fault is not Fault.SILENT or t.gateway) for t in networks)
