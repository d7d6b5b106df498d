"""The simulated cluster, for tests that call a workflow with a client instead of running a command."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

import pytest

from hasys.api.schema.kinds import Ref, copy_object, ref_of, unwrap
from hasys.api.schema.manifest import load
from hasys.api.server.call_context import RpcMethod
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation_or_raise
from tests.support.cli.simulated_cluster import SimulatedCluster, simulated_cluster
from tests.support.workflows.agents import Agents
from tests.support.workflows.connection import Connection

__all__ = ["simulation"]

_T = TypeVar("_T")
SETTLE_SECONDS = 2.0
"""The virtual time within which the simulated agents have started or stopped a group."""


def manifest(kind: str, name: str, group: str = "", **spec: object) -> pb.Object:
    """Return an object as it is read from a manifest with this spec."""
    metadata = {"name": name, "group": group} if group else {"name": name}
    text = json.dumps({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec})
    (obj,) = load([(name, text)]).objects
    return obj


def group_manifest(name: str, *nodes: str, **spec: object) -> pb.Object:
    """Return a group that prefers its nodes in this order. The default nodes are n1 and n2."""
    entries = [{"name": node, "priority": 100 - rank} for rank, node in enumerate(nodes or ("n1", "n2"))]
    return manifest("Group", name, nodes=entries, **spec)


def web_manifests(*nodes: str, **spec: object) -> list[pb.Object]:
    """Return the group ``web`` with the virtual IP ``web-ip``."""
    address = manifest("VirtualIP", "web-ip", "web", address="192.0.2.100/24", interface="eth0")
    return [group_manifest("web", *nodes, **spec), address]


class Simulation:
    """A cluster with the servers n1, n2 and n3, the witness w, and the observer dr at the site busan.

    ``client`` is for the code under test. The test's own requests use another one, which has no faults.
    """

    def __init__(self, cluster: SimulatedCluster) -> None:
        assert isinstance(cluster.nodes, Agents)
        self.agents, self.engine, self.machine = cluster.nodes, cluster.engine, cluster.machine
        self.client, self.admin = Connection(cluster), Connection(cluster)
        self.sleep, self.loop, self.methods = cluster.sleep, cluster.loop, cluster.methods
        self._cluster = cluster

    def run(self, work: Awaitable[_T]) -> _T:
        return self._cluster.complete(work)

    def apply(self, *objects: pb.Object, prune: bool = False) -> None:
        """Apply the objects, and let the cluster act on them."""
        self.run(self.admin.apply(objects, prune=prune))
        self.sleep(SETTLE_SECONDS)

    @contextmanager
    def editing(self, ref: Ref) -> Iterator[Any]:
        """Yield a stored object, and apply it afterward, as ``hasys config edit`` does."""
        obj = self.run(self.admin.get(ref.kind, ref.name, ref.group))
        yield unwrap(obj)
        self.apply(obj)

    def operate(self, kind: str, **spec: Any) -> None:
        """Run an operation that must succeed, and let the cluster settle."""
        self.run(run_operation_or_raise(self.admin, pb.OperationSpec(type=kind, **spec), 60))
        self.sleep(SETTLE_SECONDS)

    def set_level(self, level: int) -> None:
        """Make it a cluster whose oldest member supports this level."""
        with self.agents.editing(Ref("Cluster", "", "demo")) as status:
            status.level = level

    def serve_nodes(self, method: str, respond: Callable[[Any], Any]) -> None:
        """Answer a method of the Nodes service, which examines a machine."""

        async def serve(request: Any, _call: object) -> Any:
            return respond(request)

        path, messages = f"/hasys.v1.Nodes/{method}", (f"{method}Request", f"{method}Response")
        self.methods[path] = RpcMethod(path, *(getattr(api, name) for name in messages), serve)

    def group(self, name: str) -> pb.Group:
        """Return a copy of a stored group."""
        return self.run(self.admin.get("Group", name)).group

    def objects(self, group: str) -> dict[Ref, pb.Object]:
        """Return copies of a stored group and of its members."""
        stored = [*self.machine.list("Group", group), *self.machine.members_of(group).values()]
        return {ref_of(obj): copy_object(obj) for obj in stored}

    def operations(self) -> list[pb.Operation]:
        """Return the stored operations, oldest first."""
        return list(reversed(self.run(self.admin.list_operations()).operations))


@pytest.fixture
def simulation(monkeypatch: pytest.MonkeyPatch) -> Iterator[Simulation]:
    monkeypatch.setattr("tests.support.cli.simulated_cluster.SimulatedNodes", Agents)
    with simulated_cluster() as cluster:
        yield Simulation(cluster)
