"""The rule of the administrator's run: no acknowledged write leaves the service unless a dated prompt has said so.

A quarantine excuses nothing. A write that has left and returned needs a new prompt to leave again.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Consent:
    """Gives up the writes that were acknowledged from ``after`` on, and were in service by ``until``."""

    after: float
    until: float
    kept: Set[int] = frozenset()
    """The writes that it does not give up, because they are on the side that the administrator has chosen."""


@dataclass
class Ledger:
    """What the clients of one group may expect. Times are those of the wall clock."""

    consents: list[Consent] = field(default_factory=list)
    owed: dict[int, float] = field(default_factory=dict)
    """The writes on a server that could not be asked, and the time at which each was missed."""
    _acknowledged: dict[int, float] = field(default_factory=dict)
    _in_service: dict[int, float] = field(default_factory=dict)
    """The time since which each write has been in service."""

    def audit(self, acknowledged: Mapping[int, float], served: Set[int], now: float, *, may_owe: bool) -> list[int]:
        """Return the writes that have left without consent. Read ``acknowledged`` before ``served``.

        With ``may_owe``, the serving node could not know of them. They must then return, or be given up, by the time
        of :meth:`settle`.
        """
        self._in_service |= {n: time for n, time in acknowledged.items() if n not in self._acknowledged}
        self._acknowledged |= acknowledged
        left = [n for n, since in self._in_service.items() if n not in served and not self._is_given_up(n, since)]
        self._in_service = {n: self._in_service.get(n, now) for n in served if n in self._acknowledged}
        self.owed = {n: since for n, since in self.owed.items() if n not in served}
        if may_owe:
            self.owed |= dict.fromkeys(left, now)
        return [] if may_owe else sorted(left)

    def settle(self) -> list[int]:
        """Return the owed writes that nobody has given up since. Call this when hasys reports no problem any more."""
        owed, self.owed = self.owed, {}
        lost = sorted(n for n, since in owed.items() if not self._is_given_up(n, since))
        self.consents.clear()
        return lost

    def _is_given_up(self, number: int, since: float) -> bool:
        consents = (consent for consent in self.consents if number not in consent.kept)
        return any(self._acknowledged[number] >= consent.after and since <= consent.until for consent in consents)
