"""The record of which replicas of a database may take over, and of the current timeline.

Each database has one record. It is stored in the database's group, so that changes to the record are ordered with
changes to the assignment. The node that runs the group requests the changes, and this module contains every rule that
can refuse one. Timeline numbers are PostgreSQL's; they are allocated here and never reused.

The field names, and the class names of the changes, match the protobuf schema and must not change.
"""

from dataclasses import replace

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.value_class import value_class

UNKNOWN_SYSTEM = "unknown"
"""The system identifier of a restored database that had not run yet at the time of the backup, but may have since."""
SLOT_NOT_COPIED = msg("postgresql.slot_not_copied", "the slot has not been copied yet")
"""The problem of a replication slot that a standby is about to copy. The leader compares the whole text."""


@value_class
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


@value_class
class StandbySet:
    """The standbys that may take over, and the number of them that must have a commit before it is acknowledged."""

    names: tuple[str, ...] = ()
    acknowledgements: int = 0
    """0 means that commits wait for no standby, so that a failover to one of ``names`` can lose some."""

    @property
    def is_synchronous(self) -> bool:
        return self.acknowledgements > 0

    @property
    def read_quorum(self) -> int:
        """The number of standbys that a failover must compare, so that one of them has every acknowledged commit."""
        return len(self.names) - self.acknowledgements + 1 if self.is_synchronous else 1

    def implies(self, other: StandbySet) -> bool:
        """Return whether every commit that this set acknowledges is also on enough standbys of ``other``."""
        outside = set(self.names) - set(other.names)
        return not other.is_synchronous or self.acknowledgements - len(outside) >= other.acknowledgements

    def to_change(self, floor: int) -> Pair:
        """Return the change that records this set."""
        if len(self.names) == self.acknowledgements == 1:
            return Pair(self.names[0], floor)
        return Pair("", floor, self.names, self.acknowledgements)


@value_class
class MajorVersionChange:
    """The last upgrade or rollback of a database. :mod:`hasys.model.major_version_change` has the rules."""

    cluster: str
    """The instance that has held the database since the change, such as ``17/main``."""
    generation: int
    """The generation of the replica record after the change."""
    previous_cluster: str = ""
    """The instance to which a rollback returns. Empty if no rollback is possible."""
    previous_system: str = ""
    previous_timeline: int = 0
    previous_floor: int = 0
    previous_nodes: tuple[str, ...] = ()
    """The nodes on which the previous instance has every commit from before the upgrade."""


@value_class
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
    """A WAL position that every replica eligible for failover has reached.

    For a volume, 1 if ``primary`` has recorded itself, and 0 if :meth:`force_primary` or an earlier release has.
    """
    generation: int = 0
    """A counter that increases with every change. A request based on an older generation is refused."""
    given_up: int = 0
    """A timeline whose end an operator abandoned.

    A node that has that part keeps its data until a user moves it away.
    """
    standbys: tuple[str, ...] = ()
    """The members of a quorum, or the asynchronous standbys within the maximum lag. Empty if there is a ``partner``.

    None of them is known to have every commit, so one that takes over requests :class:`Seal` and :class:`Claim` first.
    """
    acknowledgements: int = 0
    """The number of ``standbys`` that have each acknowledged commit."""
    sealed: bool = False
    """Whether one of ``standbys`` has begun to take over, so that no standby may stream from the primary.

    For a volume, whether the primary's disk has failed, so that only ``partner`` has every write.
    """
    owner: str = ""
    """With two nodes and no witness, the node that may change the record without the store."""
    requester: str = ""
    """A node that waits to become the owner. See :mod:`hasys.model.two_node_replica_record`."""
    version_change: MajorVersionChange | None = None

    @property
    def standby_set(self) -> StandbySet:
        """The standbys that may take over, in any replication mode."""
        return StandbySet((self.partner,), 1) if self.partner else StandbySet(self.standbys, self.acknowledgements)

    def without_standbys(self) -> ReplicaRecord:
        """Return a record in which no standby may take over."""
        return replace(self, partner="", standbys=(), acknowledgements=0, sealed=False)

    def for_volume(self, uid: str) -> ReplicaRecord:
        """Return the record as it applies to a volume, which inherits nothing from an earlier one of its name."""
        return self if self.system in ("", uid) else replace(self.without_standbys(), system="", primary="")

    def force_primary(self, node: str) -> ReplicaRecord:
        """Return a record in which the replica on ``node`` is authoritative, even if it lacks commits."""
        if self.can_serve(node):
            return self
        given_up = self.line or self.given_up  # 0: the previously forced replica was never promoted
        return replace(
            self.without_standbys(), primary=node, line=0, floor=0, generation=self.generation + 1, given_up=given_up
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
        """Return whether the replica on ``node`` has every acknowledged commit, so that the group may run there.

        Before the first start every node may, and that start determines whose data is authoritative.
        """
        return not self.system or node in (self.primary, self.partner)


@value_class
class Begin:
    """A request to allocate a timeline number for a replica that is about to be promoted."""

    known: int
    """The highest timeline in the replica's files. The replica may have been promoted outside hasys."""


@value_class
class Lead:
    """A request to make a promoted replica the only authoritative one.

    The replica has not acknowledged a commit yet.
    """

    number: int
    system: str
    floor: int


@value_class
class Pair:
    """A request to replace the standbys that may take over.

    The standby ``partner`` has all commits, and every new commit waits for it. If ``partner`` is empty, the same holds
    for some ``acknowledgements`` of the ``standbys``.
    """

    partner: str
    floor: int
    standbys: tuple[str, ...] = ()
    acknowledgements: int = 0


@value_class
class Seal:
    """A request by one of the record's ``standbys`` that all standbys disconnect from the primary."""


@value_class
class Claim:
    """A request to make one of the record's ``standbys`` the only standby that may be promoted.

    It has fetched the WAL of the others since the record was sealed.
    """


@value_class
class Replace:
    """A request to replace the database with restored data, which only the requesting node has.

    The other replicas may no longer take over, and they quarantine the commits that the restored data lacks.
    """

    system: str
    known: int
    """The highest timeline in the WAL archive, which a new cluster has not allocated itself."""


@value_class
class Cede:
    """A request to make another replica the only authoritative one, because it has all WAL of this one and more."""

    successor: str


Change = Begin | Lead | Pair | Seal | Claim | Replace | Cede


def check_generation(generation: int, expected: int) -> None:
    """Raise ``Refused`` unless a request is based on the record's present generation."""
    if generation != expected:
        raise Refused(
            msg(
                "replica_record.changed",
                t"the replica record has changed: its generation is {generation}, not {expected}",
            )
        )


def apply_change(record: ReplicaRecord, change: Change, node: str, epoch: int, generation: int) -> ReplicaRecord:
    """Return a database's replication record after a change requested by ``node``.

    That node runs the group at ``epoch``.

    Raise ``Refused`` if the change is not allowed.
    """
    check_generation(record.generation, generation)
    if not (record.can_serve(node) or (isinstance(change, Seal | Claim) and node in record.standbys)):
        raise Refused(
            msg("replica_record.outdated", t"the replica on {node} may be older than the replica on {record.primary}")
        )
    match change:
        case Replace(system, known):
            return replace(
                record.without_standbys(),
                system=system,
                primary=node,
                line=0,
                floor=0,
                number=max(record.number, known),
                generation=record.generation + 1,
                given_up=record.line or record.given_up,
            )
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
            updated = replace(
                record.without_standbys(), system=system, primary=node, epoch=epoch, line=number, floor=floor
            )
        case Pair(partner, floor, standbys, acknowledgements):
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
            if node in (partner, *standbys):
                raise Refused(msg("replica_record.own_standby", t"{node} cannot be its own synchronous standby"))
            updated = replace(
                record, partner=partner, floor=floor, standbys=standbys, acknowledgements=acknowledgements
            )
        case Cede(successor):
            updated = replace(record.without_standbys(), primary=successor)
        case Seal():
            updated = replace(record, sealed=True)
        case Claim():
            updated = record if record.can_serve(node) else _claim(record, node)
    return replace(updated, floor=max(record.floor, updated.floor), generation=record.generation + 1)


def _claim(record: ReplicaRecord, node: str) -> ReplicaRecord:
    if not record.sealed:
        raise Refused(
            msg("replica_record.not_sealed", "the standbys may still stream from {node}", node=record.primary)
        )
    # An asynchronous standby abandons the end of the timeline, which the former primary must then quarantine.
    given_up = record.given_up if record.acknowledgements else record.line
    return replace(record, partner=node, standbys=(), acknowledgements=0, given_up=given_up)
