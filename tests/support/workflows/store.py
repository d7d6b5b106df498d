"""The real API services on a store without controllers or agents. Only the test changes its objects."""

from __future__ import annotations

from hasys.api.schema.kinds import Ref, copy_object, unwrap
from hasys.api.server.call_context import CommandWriter, committed_version_or_raise, service_methods
from hasys.api.server.resources_service import ResourcesService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.node_watches import NodeWatches
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.api.cluster import seed
from tests.support.memory_engine import MemoryEngine
from tests.support.store.controller_harness import MEMBERS
from tests.support.workflows.connection import Connection


class Store:
    """The store of the servers n1 and n2 and the witness w. It has no timers, and works on any event loop."""

    def __init__(self) -> None:
        self.machine = machine = ClusterStateMachine()
        self.engine = MemoryEngine(machine)
        seed(self.engine, machine, MEMBERS)
        writer, metrics = CommandWriter(self.engine, "n1"), StoreMetrics(lambda: 0.0)
        self.resources = ResourcesService(
            machine, WatchHub(machine), NodeWatches(machine), writer, StreamLimiter(), metrics
        )
        self.methods = {method.path: method for method in service_methods(self.resources, "Resources")}
        self.client = Connection(self)

    def set_status(self, ref: Ref, **fields: object) -> None:
        """Replace the status of an object, as the leader does."""
        obj = copy_object(self.machine.get(ref))
        status = unwrap(obj).status
        status.CopyFrom(type(status)(**fields))
        self._write(store_pb2.Mutation(put_status=obj))

    def record(self, *events: pb.Event) -> None:
        """Commit the events one after another. The store gives them their names."""
        for event in events:
            self._write(store_pb2.Mutation(record=event))

    def _write(self, mutation: store_pb2.Mutation) -> None:
        command = store_pb2.Command(mutations=[mutation])
        committed_version_or_raise(self.engine.apply_now(command.SerializeToString()).response)
