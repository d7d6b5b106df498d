"""What all groups of this node share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Resource
from hasys.groupstates import GroupState
from hasys.reconciler.beside import ReplicaManager
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.gates import AddressRegistrar
from hasys.reconciler.link import GuardConnection
from hasys.reconciler.reporter import Reporter
from hasys.resources.leftovers import OrphanCleaner
from hasys.resources.port import Driver, DriverContext


@dataclass(frozen=True, slots=True)
class NodeContext:
    """Made once by the agent."""

    node: str
    cache: ObjectCache
    guard: GuardConnection
    registrar: AddressRegistrar
    reporter: Reporter
    cleaner: OrphanCleaner
    replicas: ReplicaManager
    create_driver: Callable[[Resource, DriverContext], Driver]
    """Makes the driver of a resource."""
    tasks: TaskGroup
    wake: Callable[[str], None]
    on_group_start: Callable[[str], None] = lambda group: None
    """A group begins on this node."""
    has_leader: Callable[[], bool] = lambda: True
    record_state: Callable[[str, GroupState], bool] = lambda group, state: True
    """Records the state of a group for the status without a majority; see :mod:`hasys.groupstates`."""
