"""Determine the cluster's members from the best available source: the log, the Node objects, or node.yaml.

The consensus engine names the members that run a store: voters, witnesses, and members that replicate the log to
another site. Until the first membership change, these are the members in node.yaml. Observers at the primary site run
no store. They exist as Node objects, for which node.yaml only provides the initial values.
"""

from collections.abc import Callable, Sequence

from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.store.interfaces import ConsensusEngine
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1.api_pb2 import WatchResponse


class MemberRegistry:
    """The current list of members. Subscribers are notified when it changes."""

    def __init__(self, config: NodeConfig, machine: ClusterStateMachine, engine: ConsensusEngine) -> None:
        self._config = config
        self._machine = machine
        self._engine = engine
        self._listeners: list[Callable[[], None]] = []
        self._members = config.members
        self._stored: dict[str, Member] = {}
        """The members according to the Node objects, as last read."""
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
        """Recompute the member list, and notify the subscribers if it has changed."""
        stores = self._engine.members()
        if stores is None:
            stores = self._config.store_members
        members = (*stores, *self._read_observers())
        if members != self._members:
            self._members = members
            for listener in tuple(self._listeners):
                listener()

    def _read_observers(self) -> tuple[Member, ...]:
        """Return the members that run no store."""
        if self._machine.cluster() is None:
            return tuple(member for member in self._config.members if not member.has_store)
        nodes = [obj.node for obj in self._machine.list("Node")]
        self._stored = {node.metadata.name: member_from_proto(node.metadata.name, node.spec) for node in nodes}
        return tuple(member for member in self._stored.values() if not member.has_store)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes or any(self._affects_members(change) for change in changes):
            self.refresh()

    def _affects_members(self, change: ObjectChange) -> bool:
        """Return whether a change can alter the member list. Most changes of a node only update its status."""
        if change.ref.kind != "Node":
            return change.ref.kind == "Cluster"
        deleted = change.type == WatchResponse.DELETED
        return deleted or self._stored.get(change.ref.name) != member_from_proto(
            change.ref.name, change.object.node.spec
        )
