"""The questions and changes that every kind of replicated data must support."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.data_holders import DataHolders
from hasys.model.placement_records import GroupRecord

if TYPE_CHECKING:
    from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class NewGeneration:
    """The circumstances in which a new cluster generation starts."""

    is_restore: bool = False
    """Whether the state comes from a backup, so that anything may have happened since."""
    keeps_records: bool = False
    """Whether the records are known to be true, as in a planned move."""
    behind: int = 0
    """The number of generations by which the counters must advance to pass those of other members."""

    @property
    def steps(self) -> int:
        return max(1, self.behind)


class ReplicatedData(ABC):
    """One record of a group. A method that takes a ``GroupRecord`` returns it with this record's part changed."""

    keeps_diverged_data = True
    """Whether a replica that returns with writes which the primary lacks is preserved, and not just overwritten."""

    def __init__(self, group: Group, name: str) -> None:
        self.group, self.name = group, name

    @staticmethod
    @abstractmethod
    def list_names(group: Group) -> Iterable[str]:
        """Return a name for each of the group's records of this kind."""

    @property
    def resources(self) -> list[str]:
        """The names of the resources that the record describes."""
        return [self.name]

    @property
    def is_deleted(self) -> bool:
        return False

    # ------------------------------------------------------------ who has the data
    @abstractmethod
    def _read_holders(self) -> DataHolders:
        """Interpret the record with :mod:`hasys.model.data_holders`, as the callers outside placement do."""

    @cached_property
    def holders(self) -> DataHolders:
        return self._read_holders()

    @property
    def is_recorded(self) -> bool:
        return self.holders.is_recorded

    @property
    def last_primary(self) -> str:
        return self.holders.last_primary

    @property
    def current_nodes(self) -> list[str]:
        return list(self.holders.current_nodes)

    @property
    def proves_sync(self) -> bool:
        """Whether the current nodes have every acknowledged write, as opposed to merely following the primary."""
        return self.is_recorded

    @property
    def is_undecided(self) -> bool:
        """Whether a new cluster generation has made it unknown which replica is the newest."""
        return self.is_recorded and not self.last_primary and not self.current_nodes

    def is_in_sync(self, node: str) -> bool:
        return self.holders.is_in_sync(node)

    def has_caught_up(self, node: str, *, is_remote: bool) -> bool:
        """Return whether a new replica is as current as its mode of replication will make it."""
        return self.is_in_sync(node)

    def is_usable(self, node: str) -> bool:
        """Return whether a site takeover may start the group from this replica, even if it lacks writes."""
        return self.is_in_sync(node)

    def is_inconsistent(self, node: str) -> bool:
        """Return whether the replica is a mix of old and new data."""
        return False

    def has_reported(self, node: str) -> bool:
        """Return whether the node has reported what :meth:`rank_replica` needs."""
        return True

    def rank_replica(self, node: str) -> tuple[int, ...] | None:
        """Return a key that is highest for the replica that seems newest after a restore, or None without a replica."""
        return ()

    # ------------------------------------------------------------ what a move would lose
    @abstractmethod
    def explain_loss(self, node: str, view: ClusterView) -> str:
        """Return why an immediate move to the node might lose acknowledged writes, or ""."""

    def find_obstacle(self, node: str, view: ClusterView) -> str:
        """Return why neither a failover nor a switchover may choose the node, or ""."""
        return self.explain_loss(node, view)

    def explain_unprepared(self, node: str, view: ClusterView) -> str:
        """Return what a node without an obstacle would lack after a graceful stop if it could fetch nothing, or ""."""
        return ""

    # ------------------------------------------------------------ changes
    def prepared_for(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        """Predict the effect of making the node the destination of a planned move."""
        return record

    @abstractmethod
    def forced_to(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        """Let the node serve in the next epoch, because an operator has given up what it lacks."""

    def in_new_generation(self, record: GroupRecord, generation: NewGeneration, source: str) -> GroupRecord:
        """Advance the counters, forget what may be out of date, and make ``source`` authoritative unless it is ""."""
        return record

    def without_peer(self, record: GroupRecord, survivor: str, *, is_at_risk: bool) -> GroupRecord:
        """Leave only the replica on the survivor of two nodes. With ``is_at_risk``, the other may have run alone."""
        return record

    def with_external_writes(self, record: GroupRecord, node: str) -> GroupRecord:
        """Accept what was written to the only remaining replica while hasys was stopped."""
        return record

    def ahead_of_absent_nodes(self, record: GroupRecord, rank: int, *, is_running: bool) -> GroupRecord:
        """Make the record prevail over what absent nodes have done, so that they quarantine their own writes.

        ``rank`` differs for each member, since another one may have continued alone too. ``is_running`` means that the
        survivor is the primary now.
        """
        return record

    def reset_status(self, status: pb.ResourceStatus, source: str) -> None:  # noqa: B027  # Most kinds have none.
        """Rule out every replica but that on ``source``, in a record that is stored in its resource's status."""
