"""What the writer knows of a receiver that it is connected to."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import TYPE_CHECKING

from hasys.replication.join import Join
from hasys.replication.outside import Link, Lists, Mark, Record
from hasys.replication.stalls import StallMeter

if TYPE_CHECKING:
    from hasys.replication.rounds import Rounds

LAG = 64 << 20
"""Bytes on their way to a joining copy, above which bytes of files are not sent but compared later."""
FAR = 5
"""So many times longer may a copy at another site be silent: nothing waits for it."""
PATIENCE = 8
"""So many rounds of a join may end with something new to do."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Seconds and bytes."""

    silent: float = 3.0
    """Without a sign of life for so long, a copy is given up, if something waits for it."""
    slow: float = 5.0
    """A copy that lives, but lets something wait for so long that is done here, is given up too. So is one whose
    shorter stalls add up to twice this time (:mod:`.stalls`)."""
    pause: float = 10.0
    """Then it does not join before this has passed."""
    stuck: float = 15.0
    """If this node's own disk lets something wait for so long, the group goes to another copy."""
    checkpoint: float = 30.0
    rest: float = 2.0
    """A checkpoint is made after so long without a change."""
    round: float = 30.0
    """From one round of a copy that is behind to the next."""
    rate: float = 0.0
    """Bytes that a join may send in a second; 0: as many as go through."""
    backlog: int = 8 << 20
    """A join sends nothing while so much waits in the link."""


class State(IntEnum):
    """From ``JOINING`` on it gets every change; from ``LAST`` on nothing is confirmed without it."""

    GREETED = 0
    MET = 1
    """It has told how its copy is, and cannot join before it has left the set."""
    ROUNDS = 2
    """It is at another site, and gets everything in rounds."""
    JOINING = 3
    LAST = 4
    """Nothing is left to do but the last checkpoint."""
    READY = 5
    """It has everything; the store has yet to say that it is in the set."""
    MEMBER = 6


@dataclass(slots=True, eq=False)
class Peer:
    """One link, from its beginning to its end: a broken one is never resumed."""

    node: str
    link: Link
    seen: float
    """When something was heard last."""
    state: State = State.GREETED
    heard: bool = False
    pinged: float = 0.0
    done: int = 0
    """The last change that it has."""
    since: int = 0
    """Everything before this number was on its disk before it was needed."""
    noted: int = 0
    agreed: int = 0
    """The generation of the set that it was told last."""
    unable: int = 0
    life: str = ""
    line: str = ""
    joins: bool = False
    """It said that it is a mixture."""
    common: bytes = b""
    records: list[Record] = field(default_factory=list)
    """What stands in its lists since the common one."""
    equal: bool = False
    last: bytes = b""
    """The list that its last checkpoint opens."""
    join: Join | None = None
    allowance: float = 0.0
    rounds: Rounds | None = None
    """Of a copy at another site: nothing ever waits for it."""
    stalls: StallMeter = field(default_factory=StallMeter)

    @property
    def needed(self) -> bool:
        """Nothing is confirmed without it."""
        return self.state >= State.LAST

    @property
    def followed(self) -> bool:
        """The application goes no faster than this copy: else its join might never end."""
        return self.needed or (self.rounds is None and self.join is not None and self.join.rounds > PATIENCE)

    def may_be_silent(self, limits: Limits) -> float:
        """Seconds."""
        return limits.silent * (1 if self.rounds is None else FAR)

    def differs(self, lists: Lists) -> tuple[Mark | None, list[Record]]:
        """The newest list that is good on both, and all that was entered since, on either side."""
        common = next((mark for mark in lists.marks() if mark.name == self.common), None)
        return common, list(dict.fromkeys((*lists.since(common.name), *self.records))) if common else []

    def allow(self, seconds: float, limits: Limits) -> None:
        """A join may send more, but no more than a second's worth at once."""
        if self.join is not None:
            self.join.pass_time(seconds)
        self.allowance = min(self.allowance + limits.rate * seconds, limits.rate)

    def lags(self) -> bool:
        """It joins, and so much waits for it that memory has to be spared."""
        return self.state == State.JOINING and self.link.backlog() > LAG

    def may_send(self, limits: Limits) -> bool:
        """Has the join room now?"""
        ready = self.join is None or self.join.wait <= 0
        return ready and (not limits.rate or self.allowance > 0) and self.link.backlog() < limits.backlog
