"""Which copies of a replicated database may take over, and on which line its history goes on.

One record for each database, kept in its group: so no assignment and no change of this record pass each other by. Who
runs the group asks for the changes; each rule that refuses one stands here. A *line* is a timeline of PostgreSQL whose
number was given here, and is never given twice.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from hasys.model.errors import Refused


@dataclass(frozen=True, slots=True)
class ReplicaRecord:
    """What is recorded of one database."""

    system: str = ""
    """Identifier of the database cluster; empty: it never ran under hasys."""
    primary: str = ""
    """The node whose copy was last opened for writing."""
    epoch: int = 0
    """Of the group when it was."""
    partner: str = ""
    """The one other node that has every confirmed commit; empty: none."""
    line: int = 0
    """That the primary writes."""
    number: int = 0
    """The highest that was given to a line."""
    floor: int = 0
    """A position in the log that every copy which may take over has reached."""
    generation: int = 0
    """Grows with each change: one that was asked for by who knew an older record is refused."""
    given_up: int = 0
    """A line whose end an operator gave up: who has that keeps its data until somebody moves them away."""

    def force_primary(self, node: str) -> ReplicaRecord:
        """From now on the copy on ``node`` counts, whatever it lacks."""
        if self.can_serve(node):
            return self
        given_up = self.line or self.given_up  # 0: the copy that was chosen before this one did not lead
        return replace(
            self, primary=node, partner="", line=0, floor=0, generation=self.generation + 1, given_up=given_up
        )

    def can_serve(self, node: str) -> bool:
        """May the group run there? A first start decides whose data count."""
        return not self.system or node in (self.primary, self.partner)


@dataclass(frozen=True, slots=True)
class Begin:
    """A copy is about to be promoted: give its line a number."""

    known: int
    """The highest that the copy's files know: somebody may have promoted it without hasys."""


@dataclass(frozen=True, slots=True)
class Lead:
    """It was promoted, and confirms nothing yet: from now on it is the only copy that counts."""

    number: int
    system: str
    floor: int


@dataclass(frozen=True, slots=True)
class Pair:
    """The partner has everything, and every commit waits for it; empty: none does, and none will be waited for."""

    partner: str
    floor: int


Change = Begin | Lead | Pair


def apply_change(record: ReplicaRecord, change: Change, node: str, epoch: int, generation: int) -> ReplicaRecord:
    """The record after a change that ``node``, which runs the group at ``epoch``, asks for. Raises ``Refused``."""
    if generation != record.generation:
        raise Refused(f"the record of the copies has changed: generation {record.generation}, not {generation}")
    if not record.can_serve(node):
        raise Refused(f"the copy on {node} may be older than that on {record.primary}")
    match change:
        case Begin(known):
            updated = replace(record, number=max(record.number, known) + 1)
        case Lead(number, system, floor):
            if number != record.number:
                raise Refused(f"line {number} was not the last to begin: {record.number} was")
            if record.system not in ("", system) and node != record.primary:
                raise Refused(f"{node} has another database cluster ({system}) than {record.primary} ({record.system})")
            updated = replace(record, system=system, primary=node, epoch=epoch, partner="", line=number, floor=floor)
        case Pair(partner, floor):
            if (record.primary, record.epoch) != (node, epoch):
                raise Refused(f"{node} does not lead line {record.line}: {record.primary} does")
            if partner == node:
                raise Refused(f"{node} cannot be its own partner")
            updated = replace(record, partner=partner, floor=floor)
    return replace(updated, floor=max(record.floor, updated.floor), generation=record.generation + 1)
