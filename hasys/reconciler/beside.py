"""Copies of data that live beside the resources: they follow while their group is elsewhere."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol


class ReplicaManager(Protocol):
    """Of one kind, on this node."""

    def reconcile_standby(self, group: str) -> None:
        """The group is not served here: its copies follow, and those that nobody wants any more end."""

    def reconcile_active(self, group: str) -> None:
        """The group is served here: end what has no resource any more."""

    async def suspend(self, group: str) -> None:
        """What is left of the group here is about to be killed: nobody starts it anew meanwhile."""


class CompositeReplicaManager:
    """Of all kinds."""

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
