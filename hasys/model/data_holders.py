"""Which nodes have a group's replicated data, according to each kind of record.

This is the only interpretation of the records for code that does not maintain them. Placement's adapters apply it to
the leader's view, and :mod:`hasys.api.schema.data_holders` applies it to stored objects.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from hasys.model.in_sync_set import CopySet
from hasys.model.promotion_record import PromotionRecord


class _ReplicaRecord(Protocol):
    """A :class:`hasys.model.database_replica_record.ReplicaRecord`, or the message that stores it."""

    @property
    def system(self) -> str: ...
    @property
    def primary(self) -> str: ...
    @property
    def partner(self) -> str: ...
    @property
    def standbys(self) -> Sequence[str]: ...


@dataclass(frozen=True, slots=True)
class DataHolders:
    """What one record says. Before the first start, it rules no node out and vouches for none."""

    is_recorded: bool = False
    """Whether the record restricts where the group may run. It does not before the first start."""
    last_primary: str = ""
    """The node that wrote last, or "" if none is known."""
    current_nodes: tuple[str, ...] = ()
    """The nodes that the record names as having the latest data."""
    followers: frozenset[str] = frozenset()
    """The nodes whose replicas are as current as their mode of replication will make them."""
    interrupted: frozenset[str] = frozenset()
    """The current nodes that report another incarnation than the record names, and so may have lost unsynced writes."""

    def is_in_sync(self, node: str) -> bool:
        """Return whether the record does not rule the node out."""
        return not self.is_recorded or node in self.current_nodes

    def is_following(self, node: str) -> bool:
        """Return whether the Standby of a running group has nothing left to catch up on."""
        return not self.is_recorded or node in self.followers

    def has_latest_data(self, node: str, available: Collection[str]) -> bool:
        """Return whether the record vouches for the node, and no available primary is known to have more.

        An interrupted replica still counts if the primary is off or was interrupted too, because it may then be the
        best one left.
        """
        is_superseded = (
            node in self.interrupted and self.last_primary in self.followers and self.last_primary in available
        )
        return self.is_recorded and node in self.current_nodes and not is_superseded


def of_in_sync_set(record: CopySet, incarnations: Mapping[str, str], *, is_partial: bool = False) -> DataHolders:
    """Return the holders of a group's directories, given the incarnation that each node last reported.

    A node without one is judged by the record alone. ``is_partial`` means that a directory is not replicated yet, so
    that only the primary has all of them.
    """
    nodes = sorted(record.members, key=lambda node: node != record.writer)[: 1 if is_partial else None]
    interrupted = frozenset(
        node for node in nodes if (incarnation := incarnations.get(node)) and not record.can_serve(node, incarnation)
    )
    return DataHolders(bool(nodes), record.writer, tuple(nodes), frozenset(nodes) - interrupted, interrupted)


def of_replica_record(record: _ReplicaRecord, *, is_orphaned: bool = False) -> DataHolders:
    """Return the holders of a database or a volume. An orphaned record describes a resource that was deleted."""
    is_recorded = bool(record.system) and not is_orphaned
    nodes = tuple(filter(None, (record.primary, record.partner if is_recorded else "")))
    return DataHolders(is_recorded, record.primary, nodes, frozenset(filter(None, (record.partner, *record.standbys))))


def of_promotion(record: PromotionRecord) -> DataHolders:
    """Return the holders of the data of a promotable resource."""
    nodes = tuple(node for node in sorted(record.candidates) if not record.find_obstacle(node))
    return DataHolders(bool(record.term), record.primary, nodes, record.current)
