"""Run the real commands against the real API services and controllers, in virtual time and without sockets.

The agents, the guards and the machines are simulated. The witness ``w`` is the leader.
"""

import asyncio
import errno
import io
import signal
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, contextmanager, redirect_stderr, redirect_stdout
from dataclasses import replace
from typing import Any

import pytest
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client import Client
from hasys.api.client.caller_certificate_identity import ADMIN, Caller
from hasys.api.schema.kinds import Ref, copy_object, ref_of, unwrap, wrap
from hasys.api.schema.manifest import load
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server.call_context import (
    CallContext,
    CommandWriter,
    RpcMethod,
    committed_version_or_raise,
    service_methods,
)
from hasys.api.server.command_tracker import CommandTracker
from hasys.api.server.differences_service import DifferencesService
from hasys.api.server.maintenance_service import MaintenanceService
from hasys.api.server.operations_service import OperationsService
from hasys.api.server.resources_service import ResourcesService
from hasys.api.server.status_service import StatusService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.api.server.what_if_service import WhatIfService
from hasys.cli.main import app
from hasys.config import Member
from hasys.config.member_conversion import member_to_node_spec
from hasys.model.errors import Unavailable
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.interfaces import EngineStatus
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.store.leader.controllers import Controllers
from hasys.store.member_list_resolution import MemberRegistry
from hasys.store.node_watches import NodeWatches
from hasys.store.sites.generations import build_next_generation_state
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from hasys.util import grpc_event_loop
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.workflows.operations import run_operation_or_raise
from tests.support.api.cluster import seed
from tests.support.cli.simulated_nodes import SimulatedNodes, is_query
from tests.support.cli.virtual_time import VirtualLoop
from tests.support.memory_engine import MemoryEngine
from tests.support.store.controller_harness import config

MEMBERS = (
    *(Member(f"n{number}", "Voter", (f"192.0.2.{number}",)) for number in (1, 2, 3)),
    Member("w", "Witness", ("192.0.2.4",)),
    Member("dr", "Observer", ("192.0.2.5",), site="busan", copies=True),
)
PAIR_AND_WITNESS = tuple(member for member in MEMBERS if member.name in ("n1", "n2", "w"))
START_TIME = 1_900_000_000
MAX_SECONDS = 400
SETTLE_SECONDS = 1.0
"""The time in which the controllers and the nodes finish reacting to a change."""
_PATIENCE_SECONDS = 1.0
"""How long the client tries to open a stream. Callers that retry rely on it for their pause."""


class Killed(BaseException):
    """Unwinds a command whose process has died. Each later request raises it again, so no cleanup has an effect."""


class _Engine(MemoryEngine):
    """An engine whose members are all connected, and can be added and removed."""

    stores, competitor, has_yielded, leading_for = MEMBERS, "", False, 60.0

    def status(self) -> EngineStatus:
        names, voters = (tuple(m.name for m in self.stores if m.is_voter or not only) for only in (False, True))
        return replace(super().status(), voters=voters, connected=names, competitor=self.competitor)

    def members(self) -> Any:
        return self.stores

    def learners(self) -> frozenset[str]:
        return frozenset()

    def live_voters(self) -> frozenset[str]:
        return frozenset(self.status().voters)

    async def add_member(self, member: Member, *, timeout: float) -> None:
        self.stores = tuple({item.name: item for item in (*self.stores, member)}.values())

    async def remove_member(self, name: str, *, timeout: float) -> None:
        self.stores = tuple(member for member in self.stores if member.name != name)

    def yield_to_site(self) -> str:
        self.has_yielded = True
        return self.competitor


class _Loop(VirtualLoop):
    def time(self) -> float:
        self._clock.now += 1e-9  # Rounding can leave a wait so short that it would never advance the clock.
        return self._clock.now


class _Metrics(StoreMetrics):
    def get(self, node: str) -> mpb.NodeFigures:
        return mpb.NodeFigures(addresses={m.addresses[0]: "eth0" for m in MEMBERS if m.name == node})


class _WhatIf(WhatIfService):
    async def _simulate(self, simulate: Any, event: Any, view: Any) -> Any:
        return simulate(event, view)  # Virtual time would not wait for a thread.


class _Terminal(io.StringIO):
    is_lost = False

    def write(self, text: str) -> int:
        written = super().write(text)
        if self.is_lost and text:
            raise OSError(errno.EIO, "Input/output error")
        return written


class Process(Client):
    """One run of a command: its terminal, and its client, which calls the services directly."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        after_step: Callable[[Process], None] = lambda process: None,
        *,
        is_under_test: bool = True,
    ) -> None:
        """Only the requests of a process under test are recorded and suffer the injected faults."""
        self.terminal, self.is_dead = _Terminal(), False
        self.exit_status: object = None
        self.steps: list[Any] = []
        """The requests that have changed something."""
        self._cluster, self._after_step, self._is_under_test = cluster, after_step, is_under_test

    def send_signal(self, number: signal.Signals) -> None:
        if callable(handler := signal.getsignal(number)):
            handler(number, None)
        self.is_dead |= handler == signal.SIG_DFL

    async def close(self) -> None:
        """Do nothing, because there are no connections."""

    async def __aexit__(self, *error: object) -> None:
        """Do nothing, because there is no certificate to renew."""

    async def call(self, path: str, request: Any, response: Any, timeout: float, **options: Any) -> Any:
        self._check_alive()
        self._before_request(request)
        result = await self._cluster.methods[path].serve(_copy(request), CallContext(Caller(ADMIN, "admin"), None))
        is_heartbeat = isinstance(request, api.TrackCommandRequest) and request in self.steps
        is_check = isinstance(request, api.CreateOperationRequest) and is_query(request.spec.command)
        result = _copy(result)
        if options.get("changes") and not is_heartbeat and not is_check:
            self.steps.append(request)
            self._after_step(self)
        await asyncio.sleep(0)
        self._check_alive()
        self._after_request(request)
        return result

    async def follow(self, path: str, request: Any, *_: Any, **__: Any) -> AsyncGenerator[Any]:
        try:
            self._before_request(sent := request())
        except Unavailable:
            await asyncio.sleep(_PATIENCE_SECONDS)
            raise
        stream = self._cluster.methods[path].stream(sent, CallContext(Caller(ADMIN, "admin"), None))
        is_first = True
        async with aclosing(stream):
            async for response in stream:
                self._check_alive()
                if self._is_under_test and self._cluster.stream_error is not None:
                    raise self._cluster.stream_error
                if is_first:
                    self._after_request(sent)
                is_first = False
                yield _copy(response)

    def _before_request(self, request: Message) -> None:
        if self._is_under_test:
            self._cluster.before_request(request)
            self._cluster.requests.append(_copy(request))

    def _after_request(self, request: Message) -> None:
        if self._is_under_test:
            self._cluster.after_request(request)

    def _check_alive(self) -> None:
        if self.is_dead:
            raise Killed


def _has_status(obj: pb.Object) -> bool:
    return any(field.name == "status" for field, _ in unwrap(obj).ListFields())


def _copy(message: Any) -> Any:
    return type(message).FromString(message.SerializeToString())


class SimulatedCluster:
    """A cluster whose time passes only within a command and within :meth:`sleep`."""

    def __init__(
        self, members: tuple[Member, ...] = MEMBERS, *, is_idle: bool = False, patch: pytest.MonkeyPatch | None = None
    ) -> None:
        """Create the cluster on the running event loop.

        An idle cluster has no tasks, so its objects stay as the test has written them, and it need not be closed.
        """
        self.requests: list[Message] = []
        self.before_request: Callable[[Message], None] = lambda request: None
        """Called before each request leaves the client. It injects a fault by raising an error."""
        self.after_request: Callable[[Message], object] = lambda request: None
        """Called when the first response to a request arrives. It loses that response by raising an error."""
        self.stream_error: Exception | None = None
        """Raised by every open stream in place of its next response."""
        self._given_status: api.StatusResponse | None = None
        self.patch, self.loop = patch or pytest.MonkeyPatch(), asyncio.get_running_loop()
        self.client = Process(self)
        """A client for the code under test."""
        self.admin = Process(self, is_under_test=False)
        """A client for the test's own requests."""
        self.machine = machine = ClusterStateMachine()
        self.engine = engine = _Engine(machine, name="w")
        engine.stores = members
        seed(engine, machine, members)
        self.nodes = nodes = SimulatedNodes(machine, engine, [m.name for m in members if m.runs_groups])
        settings, clock = replace(config(), name="w", members=members), self.loop.time
        controllers = Controllers(settings, machine, engine, nodes.leases)
        nodes.on_lease_change = controllers.wake
        status = StatusBuilder(settings, machine, engine, nodes.leases, AssignmentCache(machine), controllers, clock)
        self.status_builder = status
        writer, streams, registry = (
            CommandWriter(engine, "w"),
            StreamLimiter(),
            MemberRegistry(settings, machine, engine),
        )
        tracker = CommandTracker(machine, writer, lambda: engine.status().leader == "w")
        self.resources = ResourcesService(
            machine, WatchHub(machine), NodeWatches(machine), writer, streams, _Metrics(clock)
        )
        self.status_service = StatusService(machine, self._fill_status, streams)
        services = {
            "Resources": self.resources,
            "Operations": OperationsService(machine, writer, tracker),
            "Status": self.status_service,
            "WhatIf": _WhatIf(machine, status, clock),
            "Differences": DifferencesService(machine, writer, settings.lease_secret),
            "Maintenance": MaintenanceService(
                settings, machine, engine, registry, writer, lambda: status.view(clock())
            ),
        }
        self.methods: dict[str, Any] = {
            m.path: m for name, item in services.items() for m in service_methods(item, name)
        }
        self.answer_diagnostic("Inventory", self._list_interfaces)
        parts = () if is_idle else (controllers.run, tracker.run, nodes.run, self._move_site)
        self._tasks = [asyncio.create_task(run()) for run in parts]

    def connect(self) -> Process:
        """Return a new client for the code under test."""
        return Process(self)

    async def close(self) -> None:
        """Stop a cluster that was created on the test's own event loop."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def run(self, *arguments: str, after_step: Callable[[Process], None] = lambda process: None) -> Process:
        """Run a command until it exits or dies. ``after_step`` is called before each change is acknowledged."""
        process = Process(self, after_step)
        self.patch.setattr("hasys.cli.cluster_connection.connect", lambda: process)
        with redirect_stdout(process.terminal), redirect_stderr(process.terminal):
            try:
                app.main(arguments, "hasys")
            except SystemExit as end:
                process.exit_status = end.code
            except Killed, OSError:  # The last message may find no terminal.
                process.exit_status = "died"
        process.is_dead = True
        return process

    def must_run(self, *arguments: str) -> str:
        process = self.run(*arguments)
        assert process.exit_status == 0, f"hasys {' '.join(arguments)}:\n{process.terminal.getvalue()}"
        return process.terminal.getvalue()

    def sleep(self, seconds: float) -> None:
        self.complete(asyncio.sleep(seconds))

    def complete(self, coroutine: Any) -> Any:
        """Run a coroutine on the cluster's event loop, and fail at once if a part of the cluster does."""
        task = self.loop.create_task(coroutine)
        first = asyncio.wait([task, *self._tasks], timeout=MAX_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        for done in self.loop.run_until_complete(first)[0]:
            return done.result()
        pytest.fail(f"the command hangs; the groups are {self.machine.list('Group')}")

    def after(self, seconds: float, action: Callable[[], object]) -> None:
        """Schedule an action, which then takes place during a command."""
        self.loop.call_later(seconds, action)

    def press_ctrl_c_after(self, seconds: float) -> None:
        self.after(seconds, grpc_event_loop.interrupt)

    # ------------------------------------------------------------ preparing the state
    def apply(self, *manifests: str | pb.Object, prune: bool = False) -> None:
        """Apply manifests, as text or as objects, through the API, and let the cluster settle."""
        texts = [("manifest", item) for item in manifests if isinstance(item, str)]
        objects = [*(load(texts).objects if texts else ()), *(item for item in manifests if not isinstance(item, str))]
        self.complete(self.admin.apply(objects, prune=prune))
        self.sleep(SETTLE_SECONDS)

    @contextmanager
    def editing(self, ref: Ref) -> Iterator[Any]:
        """Yield a stored object, and apply it afterward, as ``hasys config edit`` does."""
        obj = self.complete(self.admin.get(ref.kind, ref.name, ref.group))
        yield unwrap(obj)
        self.apply(obj)

    def operate(self, kind: str, **spec: Any) -> None:
        """Run an operation that must succeed, and let the cluster settle."""
        self.complete(run_operation_or_raise(self.admin, pb.OperationSpec(type=kind, **spec), 60))
        self.sleep(SETTLE_SECONDS)

    def put(self, *messages: Any) -> None:
        """Write objects with their statuses to the store, without the validation of the API. Events are recorded."""
        for obj in map(wrap, messages):
            if obj.HasField("event"):
                self.write({"record": obj.event}, time=obj.event.time if obj.event.HasField("time") else None)
            else:
                self.write({"put_spec": obj}, *([{"put_status": obj}] if _has_status(obj) else []))

    def write(self, *mutations: dict[str, Any], time: Timestamp | None = None) -> None:
        command = store_pb2.Command(time=time or now(), mutations=mutations)
        committed_version_or_raise(self.engine.apply_now(command.SerializeToString()).response)

    def add_member(self, member: Member) -> None:
        self.engine.stores += (member,)
        self.put(pb.Node(metadata={"name": member.name}, spec=member_to_node_spec(member)))
        if member.runs_groups:
            self.nodes.add_server(member.name)
        self.sleep(SETTLE_SECONDS)

    def set_level(self, level: int) -> None:
        """Make it a cluster whose oldest member supports this level."""
        with self.nodes.editing(Ref("Cluster", "", "demo")) as status:
            status.level = level

    def answer_diagnostic(self, method: str, respond: Callable[[Any], Message]) -> None:
        """Answer a method of the Nodes service, which examines a machine."""

        async def serve(request: Any, _call: object) -> Any:
            return respond(request)

        path, messages = f"/hasys.v1.Nodes/{method}", (f"{method}Request", f"{method}Response")
        self.methods[path] = RpcMethod(path, *(getattr(api, name) for name in messages), serve)

    def _list_interfaces(self, request: api.InventoryRequest) -> api.InventoryResponse:
        addresses = [f"{member.addresses[0]}/24" for member in self.engine.stores if member.name == request.node]
        return api.InventoryResponse(interfaces=[api.InterfaceFacts(name="eth0", addresses=addresses)])

    def give_status(self, status: api.StatusResponse) -> None:
        """Let the Status service report ``status``, for a state that only a real guard or agent can observe."""
        self._given_status = status

    def _fill_status(self, response: api.StatusResponse, group: str) -> Iterator[None]:
        if self._given_status is None:
            yield from self.status_builder.fill_status_incrementally(response, group)
        else:
            response.CopyFrom(self._given_status)

    # ------------------------------------------------------------ requests and faults
    def sent[Request: Message](self, kind: type[Request]) -> list[Request]:
        """Return the requests of a type that have reached the server."""
        return [request for request in self.requests if isinstance(request, kind)]

    def fail_requests(self, error: Exception, kind: type[Message] = Message) -> None:
        """Let the client raise ``error`` for the requests of a type, as it does when it has given up on the servers."""

        def fail(request: Message) -> None:
            if isinstance(request, kind):
                raise error

        self.before_request = fail

    def stop_failing_requests(self) -> None:
        self.before_request = lambda request: None

    # ------------------------------------------------------------ reading the store
    def get(self, kind: str, name: str, group: str = "") -> Any:
        """Return a stored object as the message of its kind, or None."""
        obj = self.machine.get(Ref(kind, group, name))
        return None if obj is None else unwrap(obj)

    def group(self, name: str) -> pb.Group:
        """Return a copy of a stored group."""
        return self.objects(name)[Ref("Group", "", name)].group

    def objects(self, group: str) -> dict[Ref, pb.Object]:
        """Return copies of a stored group and of its members."""
        stored = [*self.machine.list("Group", group), *self.machine.members_of(group).values()]
        return {ref_of(obj): copy_object(obj) for obj in stored}

    def names(self, kind: str) -> list[str]:
        return [unwrap(obj).metadata.name for obj in self.machine.list(kind)]

    def operations(self) -> list[pb.Operation]:
        """Return the stored operations, oldest first."""
        stored = (obj.operation for obj in self.machine.list("Operation"))
        return sorted(stored, key=lambda operation: int(operation.metadata.uid.partition("-")[0], 16))

    def status(self) -> api.StatusResponse:
        return self.complete(self.admin.status())

    async def _move_site(self) -> None:
        """Begin the next cluster generation, as the store of the successor does."""
        while True:
            await asyncio.sleep(1)
            if successor := self.machine.next_generation_starter:
                state = build_next_generation_state(self.machine, successor, "busan", (), planned=True)
                self.engine._log.index = state.index
                self.machine.restore(state.index, state.SerializeToString())
                self.engine.elect("w")


@contextmanager
def simulated_cluster(members: tuple[Member, ...] = MEMBERS, *, is_idle: bool = False) -> Iterator[SimulatedCluster]:
    def die(number: int) -> None:
        raise Killed

    async def create() -> SimulatedCluster:
        return SimulatedCluster(members, is_idle=is_idle, patch=patch)

    previous = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests may run under nohup.
    try:
        with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=_Loop) as runner:
            clock = runner.get_loop().time
            patch.setattr("time.time", lambda: START_TIME + clock())
            patch.setattr("time.time_ns", lambda: round((START_TIME + clock()) * 1e9))
            patch.setattr("signal.raise_signal", die)
            patch.setenv("HASYS_DEBUG", "1")
            cluster = runner.run(create())
            patch.setattr("hasys.cli.cluster_connection.connect", cluster.connect)
            patch.setattr("asyncio.run", cluster.complete)
            patch.setattr("hasys.util.waiting.clock.now", clock)
            patch.setattr("hasys.util.waiting.clock.sleep", cluster.sleep)
            cluster.sleep(1)
            yield cluster
    finally:
        signal.signal(signal.SIGHUP, previous)
