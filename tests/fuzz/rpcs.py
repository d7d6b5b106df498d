"""A fuzz target for the RPCs that read or change objects, called by an administrator, a node and an editor."""

from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Any

from google.protobuf.message import DecodeError

from hasys.api.client.caller_certificate_identity import ADMIN, NODE, USER, Caller
from hasys.api.client.impersonation import UserIdentity
from hasys.api.schema import max_supported_cluster_level
from hasys.api.server.authorization import Authorizer
from hasys.api.server.call_context import CallContext, CommandWriter, RpcMethod, service_methods
from hasys.api.server.command_tracker import CommandTracker
from hasys.api.server.maintenance_service import MaintenanceService
from hasys.api.server.operations_service import OperationsService
from hasys.api.server.resources_service import ResourcesService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.config import Member, NodeConfig
from hasys.model.errors import HasysError
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.interfaces import EngineStatus
from hasys.store.log.membership import Membership
from hasys.store.member_list_resolution import MemberRegistry
from hasys.store.node_watches import NodeWatches
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.memory_engine import MemoryEngine

CALLERS = (Caller(ADMIN, "bob"), Caller(NODE, "n1"), Caller(USER, "kim", user=UserIdentity("kim")))
MAX_STEPS = 100
"""The number of times that a call may yield. With an engine that responds immediately, a call needs only a few."""


def make_target(machine: ClusterStateMachine, config: NodeConfig) -> Callable[[bytes], None]:
    """Return a target that runs on the state of ``machine``.

    The first byte of an input selects the caller and the method, and the rest is the request. The call must be answered
    or refused, and the resulting state must survive a snapshot and a restore.
    """
    _grant_editor_access(machine)
    snapshot = machine.snapshot()

    def target(data: bytes) -> None:
        machine = ClusterStateMachine()
        machine.restore(1000, snapshot)
        methods = _methods(machine, config)
        method_index, caller = divmod(data[0] if data else 0, len(CALLERS))
        method = methods[method_index % len(methods)]
        assert method.serve is not None
        with suppress(DecodeError, HasysError):
            request = method.request.FromString(data[1:])
            _run_to_completion(method.serve(request, CallContext(CALLERS[caller], 5.0))).SerializeToString()
        restored = ClusterStateMachine()
        restored.restore(1001, machine.snapshot())
        assert restored.snapshot() == machine.snapshot()

    return target


class _ImmediateEngine(MemoryEngine):
    """An in-memory engine whose membership changes complete immediately."""

    def status(self) -> EngineStatus:
        return replace(super().status(), voters=("n1", "n2"))

    def learners(self) -> frozenset[str]:
        return frozenset()

    def live_voters(self) -> frozenset[str]:
        return frozenset(("n1", "n2"))

    def confirm_no_takeover(self) -> tuple[str, ...]:
        return ()

    def yield_to_site(self) -> str:
        return ""

    def is_membership_committed(self) -> bool:
        return True

    async def add_member(self, member: Member, *, timeout: float) -> None:
        Membership((member,)).encode()

    async def remove_member(self, name: str, *, timeout: float) -> None:
        pass

    def check_removal(self, name: str) -> None:
        pass


def _methods(machine: ClusterStateMachine, config: NodeConfig) -> list[RpcMethod]:
    engine = _ImmediateEngine(machine)
    engine._log.index = 1000
    writer = CommandWriter(engine, "n1")
    resources = ResourcesService(
        machine, WatchHub(machine), NodeWatches(machine), writer, StreamLimiter(), StoreMetrics(lambda: 1.0)
    )
    operations = OperationsService(machine, writer, CommandTracker(machine, writer, lambda: True))
    members = MaintenanceService(config, machine, engine, MemberRegistry(config, machine, engine), writer)
    methods = [
        *service_methods(resources, "Resources"), *service_methods(operations, "Operations"),
        *service_methods(members, "Maintenance"),
    ]  # fmt: skip
    authorizer = Authorizer(machine, writer, lambda: False)
    return [authorizer.wrap_with_authorization(method) for method in methods if method.serve is not None]


def _grant_editor_access(machine: ClusterStateMachine) -> None:
    """Allow the user kim to edit one group."""
    access, cluster = pb.Object(), pb.Object()
    access.access.metadata.name = cluster.cluster.metadata.name = "demo"
    access.access.spec.person, access.access.spec.role = "kim", pb.Access.Editor
    access.access.spec.groups.append("web")
    cluster.cluster.status.level = max_supported_cluster_level.LEVEL
    mutations = [store_pb2.Mutation(put_spec=obj) for obj in (access, cluster)]
    response = machine.apply(machine.revision + 1, store_pb2.Command(id="in", mutations=mutations).SerializeToString())
    assert store_pb2.Outcome.FromString(response).done


def _run_to_completion(coroutine: Any) -> Any:
    """Return the result of a coroutine that may yield to other tasks but must not wait for anything."""
    assert isinstance(coroutine, Coroutine)
    try:
        for _ in range(MAX_STEPS):
            coroutine.send(None)
    except StopIteration as e:
        return e.value
    coroutine.close()
    raise AssertionError("waits though the engine answers at once")


def seeds(objects: list[pb.Object]) -> list[bytes]:
    """Return one request for each combination of RPC and caller."""
    operation = pb.OperationSpec(type=pb.OperationSpec.Switchover, group="web", node="n2", reason="x")
    status = api_pb2.StatusReport(
        key=pb.Key(kind="Delay", group="web", name="pause"), status=pb.ResourceStatus(state="Running", epoch=1)
    )
    requests = (
        api_pb2.ApplyRequest(objects=objects, prune=True),
        api_pb2.GetRequest(key=pb.Key(kind="Group", name="web")),
        api_pb2.ListRequest(kind="VirtualIP", group="web", limit=3),
        api_pb2.DeleteRequest(key=pb.Key(kind="Delay", group="web", name="pause"), resource_version=1),
        api_pb2.ReportRequest(node="n1", session="s", statuses=[status], events=[pb.Event(reason="x")]),
        api_pb2.CreateOperationRequest(spec=operation, request_id="a"),
        api_pb2.GetOperationRequest(name="switchover-x"),
        api_pb2.ListOperationsRequest(group="web", limit=2),
        api_pb2.ListMembersRequest(),
        api_pb2.AddMemberRequest(name="n4", spec=pb.NodeSpec(addresses=["10.0.0.4", "fd00::4"], api_port=7411)),
        api_pb2.RemoveMemberRequest(name="w"),
    )
    return [
        bytes((len(CALLERS) * number + caller,)) + request.SerializeToString()
        for number, request in enumerate(requests)
        for caller in range(len(CALLERS))
    ]
