"""The record of which replicas of a database may take over, and of the current timeline.

Each database has one record. It is stored in the database's group, so that changes to the record are ordered with
changes to the assignment. The node that runs the group requests the changes, and this module contains every rule that
can refuse one. Timeline numbers are PostgreSQL's; they are allocated here and never reused.

The field names, and the class names of the changes, match the protobuf schema and must not change.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

UNKNOWN_SYSTEM = "unknown"
"""The system identifier of a restored database that had not run yet at the time of the backup, but may have since."""


@dataclass(frozen=True, slots=True)
class DatabaseHistory:
    """What the files of a replica say about its past. After a restore, this shows which replica is the newest."""

    system: str = ""
    """The system identifier of the data. Empty if there is no usable data."""
    timeline: int = 0
    """The highest timeline that the replica has reached."""
    was_primary: bool = False
    """Whether the replica was writable when it last ran."""
    was_promoted_by_hasys: bool = False
    """Whether hasys allocated the timeline on which it last wrote."""


@dataclass(frozen=True, slots=True)
class ReplicaRecord:
    """The replication state that the store records for one database."""

    system: str = ""
    """The system identifier of the database cluster. Empty if the database has never run under hasys."""
    primary: str = ""
    """The node whose replica was most recently opened for writing."""
    epoch: int = 0
    """The group's epoch when that replica was opened for writing."""
    partner: str = ""
    """The synchronous standby, which is the only other node that has every acknowledged commit.

    Empty if there is none.
    """
    line: int = 0
    """The timeline on which the primary writes."""
    number: int = 0
    """The highest timeline number allocated so far."""
    floor: int = 0
    """A WAL position that every replica eligible for failover has reached."""
    generation: int = 0
    """A counter that increases with every change. A request based on an older generation is refused."""
    given_up: int = 0
    """A timeline whose end an operator abandoned.

    A node that has that part keeps its data until a user moves it away.
    """

    def force_primary(self, node: str) -> ReplicaRecord:
        """Return a record in which the replica on ``node`` is authoritative, even if it lacks commits."""
        if self.can_serve(node):
            return self
        given_up = self.line or self.given_up  # 0: the previously forced replica was never promoted
        return replace(
            self, primary=node, partner="", line=0, floor=0, generation=self.generation + 1, given_up=given_up
        )

    @property
    def known_system(self) -> str:
        """The system identifier that the data must have, or "" if none has been recorded yet."""
        return "" if self.system == UNKNOWN_SYSTEM else self.system

    @property
    def is_undecided(self) -> bool:
        """Whether no replica may serve, because a restore has made it unknown which one is the newest."""
        return bool(self.system) and not self.primary

    def can_serve(self, node: str) -> bool:
        """Return whether the group may run on ``node``.

        Before the first start every node may, and that start determines whose data is authoritative.
        """
        return not self.system or node in (self.primary, self.partner)


@dataclass(frozen=True, slots=True)
class Begin:
    """A request to allocate a timeline number for a replica that is about to be promoted."""

    known: int
    """The highest timeline in the replica's files. The replica may have been promoted outside hasys."""


@dataclass(frozen=True, slots=True)
class Lead:
    """A request to make a promoted replica the only authoritative one.

    The replica has not acknowledged a commit yet.
    """

    number: int
    system: str
    floor: int


@dataclass(frozen=True, slots=True)
class Pair:
    """A request to set or clear the synchronous standby.

    The standby ``partner`` has all commits, and every new commit waits for it. If ``partner`` is empty, commits do not
    wait for any standby.
    """

    partner: str
    floor: int


Change = Begin | Lead | Pair


def apply_change(record: ReplicaRecord, change: Change, node: str, epoch: int, generation: int) -> ReplicaRecord:
    """Return a database's replication record after a change requested by ``node``.

    That node runs the group at ``epoch``.

    Raise ``Refused`` if the change is not allowed.
    """
    if generation != record.generation:
        raise Refused(
            msg(
                "replica_record.changed",
                "the replica record has changed: its generation is {generation}, not {expected}",
                generation=record.generation,
                expected=generation,
            )
        )
    if not record.can_serve(node):
        raise Refused(
            msg(
                "replica_record.outdated",
                "the replica on {node} may be older than the replica on {primary}",
                node=node,
                primary=record.primary,
            )
        )
    match change:
        case Begin(known):
            updated = replace(record, number=max(record.number, known) + 1)
        case Lead(number, system, floor):
            if number != record.number:
                raise Refused(
                    msg(
                        "replica_record.timeline_not_latest",
                        "timeline {number} is not the latest; timeline {latest} is",
                        number=number,
                        latest=record.number,
                    )
                )
            if record.system not in ("", system) and node != record.primary:
                raise Refused(
                    msg(
                        "replica_record.different_cluster",
                        "{node} has a different database cluster ({system}) than {primary} ({primary_system})",
                        node=node,
                        system=system,
                        primary=record.primary,
                        primary_system=record.system,
                    )
                )
            updated = replace(record, system=system, primary=node, epoch=epoch, partner="", line=number, floor=floor)
        case Pair(partner, floor):
            if (record.primary, record.epoch) != (node, epoch):
                raise Refused(
                    msg(
                        "replica_record.not_primary",
                        "{node} is not the primary of timeline {timeline}; {primary} is",
                        node=node,
                        timeline=record.line,
                        primary=record.primary,
                    )
                )
            if partner == node:
                raise Refused(
                    msg("replica_record.own_standby", "{node} cannot be its own synchronous standby", node=node)
                )
            updated = replace(record, partner=partner, floor=floor)
    return replace(updated, floor=max(record.floor, updated.floor), generation=record.generation + 1)
