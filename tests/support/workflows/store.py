"""The simulated cluster without its controllers and agents. Only the test changes its objects."""

from __future__ import annotations

from typing import Any

import pytest

from hasys.api.schema.kinds import Ref, copy_object, unwrap
from hasys.api.server.call_context import committed_version_or_raise
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.workflows.connection import Connection


class Store(SimulatedCluster):
    """The real API services on a store. It is created on the test's event loop, and has no timers."""

    def __init__(self) -> None:
        super().__init__(pytest.MonkeyPatch())
        for task in self._tasks:
            task.cancel()
        self.client = Connection(self)

    def service(self, name: str) -> Any:
        """Return the object that implements a service."""
        return self.methods[f"/hasys.v1.{name}/Get"].serve.__self__

    def set_status(self, ref: Ref, **fields: object) -> None:
        """Replace the status of an object, as the leader does."""
        obj = copy_object(self.machine.get(ref))
        status = unwrap(obj).status
        status.CopyFrom(type(status)(**fields))
        self._commit(store_pb2.Command(mutations=[{"put_status": obj}]))

    def record(self, *events: pb.Event) -> None:
        """Commit the events one after another, each at its own time. The store gives them their names."""
        for event in events:
            self._commit(store_pb2.Command(time=event.time, mutations=[{"record": event}]))

    def _commit(self, command: store_pb2.Command) -> None:
        committed_version_or_raise(self.engine.apply_now(command.SerializeToString()).response)
