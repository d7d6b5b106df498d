"""The interface to data replicas, which keep replicating while their group runs on another node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from hasys.model.errors import Refused


class ReplicaChangedDuringFreeze(Refused):
    """The replica changed during the freeze, so the clone may be inconsistent."""


class ReplicaManager(Protocol):
    """Manages all replicas of one kind on this node."""

    def reconcile_standby(self, group: str) -> None:
        """Make the replicas of a group that is not active here follow the primary, and remove unwanted ones."""

    def reconcile_active(self, group: str) -> None:
        """Reconcile the replicas of a group that is active here, removing those whose resource is gone."""

    async def suspend(self, group: str) -> None:
        """Stop supervising a group's replicas, so that they are not restarted while the group is killed here."""


class CompositeReplicaManager:
    """Forwards each :class:`ReplicaManager` call to the managers of all kinds of replicas."""

    def __init__(self, managers: Sequence[ReplicaManager]) -> None:
        self._managers = managers

    def reconcile_standby(self, group: str) -> None:
        for manager in self._managers:
            manager.reconcile_standby(group)

    def reconcile_active(self, group: str) -> None:
        for manager in self._managers:
            manager.reconcile_active(group)

    async def suspend(self, group: str) -> None:
        for manager in self._managers:
            await manager.suspend(group)
