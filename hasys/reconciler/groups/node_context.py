"""The dependencies that all group reconcilers on this node share."""

from collections.abc import Callable
from dataclasses import field

from anyio.abc import TaskGroup

from hasys.api.schema.group_stop_time import group_stop_timeout
from hasys.api.schema.kinds import Resource
from hasys.model.value_class import value_class
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.guard.address_filter_registration import AddressRegistrar
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.network.connection_holds import ConnectionHolds
from hasys.reconciler.replicas.interfaces import ReplicaManager
from hasys.resources.driver import Driver, DriverContext, Supervision
from hasys.resources.orphan_cleanup import OrphanCleaner
from hasys.util.group_state_files import GroupState
from hasys.v1 import objects_pb2 as pb


@value_class
class NodeContext:
    """The components of the agent that a group reconciler uses. The agent creates one instance."""

    node: str
    cache: ObjectCache
    guard: GuardConnection
    registrar: AddressRegistrar
    reporter: Reporter
    cleaner: OrphanCleaner
    replicas: ReplicaManager
    create_driver: Callable[[Resource, DriverContext], Driver]
    """Creates the driver for a resource."""
    tasks: TaskGroup
    wake: Callable[[str], None]
    on_group_start: Callable[[str], None] = lambda group: None
    """Called when a group begins to start on this node."""
    get_supervision: Callable[[str], Supervision] = lambda group: Supervision.NORMAL
    connection_holds: ConnectionHolds | None = None
    has_leader: Callable[[], bool] = lambda: True
    local_stops: set[str] = field(default_factory=set)
    """The groups and farms that were stopped without a leader. See :mod:`hasys.reconciler.groups.local_stops`."""
    is_shutting_down: Callable[[], bool] = lambda: False
    """See :class:`hasys.reconciler.groups.local_shutdown.LocalShutdown`."""
    is_serving: Callable[[str], bool] = lambda group: False
    """Returns whether a group, or an instance of a farm, serves on this node."""
    record_state: Callable[[str, GroupState], bool] = lambda group, state: True
    """Records a group's state for ``hasys status`` to read without quorum. See :mod:`hasys.util.group_state_files`."""

    def is_wait_outdated(self, name: str) -> bool:
        """Return whether the groups that a group waits for all serve here, and no leader is there to record that."""
        spec = self.cache.groups.get(name, pb.Group()).spec
        awaited = {*spec.needs, spec.placement.with_group} - {""}
        may_await_a_stop = any(group.spec.placement.apart_from for group in self.cache.groups.values())
        return not (self.has_leader() or may_await_a_stop) and bool(awaited) and all(map(self.is_serving, awaited))

    def get_stop_timeout(self, group: str) -> float:
        return group_stop_timeout(self.cache.groups.get(group, pb.Group()), self.cache.resources(group).values())
