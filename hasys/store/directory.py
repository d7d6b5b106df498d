"""Who the members are, from the best source there is: the log, the stored Node objects, node.yaml.

Members with a store (voters, witnesses, who copies the log to another site) are those that the consensus engine names;
until their first change these are the ones of node.yaml. Observers at home have no store: they are Node objects, which
node.yaml only seeds.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hasys.config import Member, NodeConfig
from hasys.config.members import member_from
from hasys.store.machine import ClusterStateMachine, ObjectChange
from hasys.store.port import ConsensusEngine
from hasys.v1.api_pb2 import WatchResponse


class MemberDirectory:
    """The members as of now; tells when they change."""

    def __init__(self, config: NodeConfig, machine: ClusterStateMachine, engine: ConsensusEngine) -> None:
        self._config = config
        self._machine = machine
        self._engine = engine
        self._listeners: list[Callable[[], None]] = []
        self._members = config.members
        self._stored: dict[str, Member] = {}
        """By the Node objects as they were read last."""
        machine.subscribe(self._on_change)
        engine.on_members_change(self.refresh)

    @property
    def members(self) -> tuple[Member, ...]:
        return self._members

    def get(self, name: str) -> Member | None:
        return next((member for member in self._members if member.name == name), None)

    def subscribe(self, listener: Callable[[], None]) -> None:
        self._listeners.append(listener)

    def refresh(self) -> None:
        stores = self._engine.members()
        if stores is None:
            stores = self._config.stores
        members = (*stores, *self._read_observers())
        if members != self._members:
            self._members = members
            for listener in tuple(self._listeners):
                listener()

    def _read_observers(self) -> tuple[Member, ...]:
        if self._machine.cluster() is None:
            return tuple(member for member in self._config.members if not member.has_store)
        nodes = [obj.node for obj in self._machine.list("Node")]
        self._stored = {node.metadata.name: member_from(node.metadata.name, node.spec) for node in nodes}
        return tuple(member for member in self._stored.values() if not member.has_store)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes or any(self._affects_members(change) for change in changes):
            self.refresh()

    def _affects_members(self, change: ObjectChange) -> bool:
        """Mostly a node's status changes, of which nobody here asks."""
        if change.ref.kind != "Node":
            return change.ref.kind == "Cluster"
        deleted = change.type == WatchResponse.DELETED
        return deleted or self._stored.get(change.ref.name) != member_from(change.ref.name, change.object.node.spec)
