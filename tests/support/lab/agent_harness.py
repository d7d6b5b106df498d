"""A harness that runs a real agent process against a fake store and a fake guard.

The store is the real API over an in-memory engine. The guard permits the groups that the test specifies.
"""

import asyncio
import contextlib
import json
import os
import signal
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import IO, Any

from hasys.api.schema import kinds
from hasys.config import LEASE_PORT
from hasys.guard import protocol
from hasys.guard.protocol import FilterAddresses, Hello, Permit, PingReply, Plan, Release, ReportNetworkFaults, Stores
from hasys.lease import connectivity_probe, wire
from hasys.lease.grantor import Grantor
from hasys.model.timing import PROFILES
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.store.interfaces import LeadershipProof
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.api.cluster import Cluster, running_cluster
from tests.support.api.pki import CLUSTER_ID
from tests.support.fork_server import ForkedProcess, shared_fork_server

NODE = "n1"


class FakeGuard:
    """Implements the guard's protocol on a socket. ``allowed`` holds the groups and epochs that a grant would name."""

    def __init__(self) -> None:
        self.allowed: dict[str, int] = {}
        self.plans: dict[str, Plan] = {}
        self.released: dict[str, tuple[int, float]] = {}
        self.filtered: set[str] = set()
        """The addresses that the agent has reported, which shows that it knows their groups."""
        self.agent_pids: list[int] = []
        self.changed = asyncio.Event()
        self._writer: asyncio.StreamWriter | None = None

    def permit(self, group: str, epoch: int) -> None:
        self.allowed[group] = epoch
        self._push({"event": "permitted", "group": group, "epoch": epoch})

    def _push(self, message: dict[str, Any]) -> None:
        if self._writer is not None:
            self._writer.write(json.dumps(message).encode() + b"\n")

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        with contextlib.suppress(ConnectionResetError):  # The agent exited with unread replies.
            while line := await reader.readline():
                self._handle_line(line)
        writer.close()

    def _handle_line(self, line: bytes) -> None:
        id, request = protocol.parse_request(line)
        if not isinstance(request, PingReply):
            self._push({"id": id, "ok": True, **self._build_reply(request)})
            self.changed.set()

    def _build_reply(self, request: protocol.Request) -> dict[str, Any]:
        match request:
            case Hello(pid, _):
                self.agent_pids.append(pid)
                return {
                    "instance": "demo-n1",
                    "lease": {"valid": True, "epoch": 1, "remaining_ms": 900},
                    "plans": [protocol.plan_to_json(p) for p in self.plans.values()],
                    "permitted": [[g, e] for g, e in self.allowed.items()],
                    "released": [[g, e] for g, (e, _) in self.released.items()],
                    "oaths": [],
                    "reports": [],
                }
            case Plan():
                self.plans[request.group] = request
                return {"state": self._state(request.group, request.epoch)}
            case Permit(group, epoch):
                return {"state": self._state(group, epoch)}
            case Release(group, epoch):
                self.released[group] = (epoch, time.monotonic())
                self.plans.pop(group, None)
                return {}
            case FilterAddresses(addresses):
                self.filtered = {entry.address for entry in addresses}
                return {}
            case Stores() | ReportNetworkFaults():
                return {}
            case _:
                raise AssertionError(request)

    def _state(self, group: str, epoch: int) -> str:
        return protocol.PERMITTED if self.allowed.get(group) == epoch else protocol.PENDING


class NodeCgroup(Cgroup):
    """The root of the node's cgroups."""

    def pids_of(self, group: str, resource: str) -> list[int]:
        return Cgroup(self.path / "groups" / group / resource).pids()


class FakeLeaseServer(asyncio.DatagramProtocol):
    """Grants the groups that the state machine assigns, like a leader with a long-standing, stable majority.

    While ``silent`` is set, it sends nothing, like a store that has been lost.
    """

    KEY = bytes(32)

    def __init__(self, cluster: Cluster) -> None:
        self.silent = False
        self._assignments = AssignmentCache(cluster.machine)
        self._grantor = Grantor(CLUSTER_ID, "n2", ["n1", "n2"], PROFILES["default"])
        self._machine = cluster.machine
        self._started_at = time.monotonic()
        self._peers: dict[str, Any] = {}
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        self._machine.subscribe(lambda index, changes: self._push())

    def datagram_received(self, data: bytes, addr: Any) -> None:
        if data.startswith(connectivity_probe.MAGIC):
            return  # The guard must tolerate unanswered probes.
        message = wire.decode(data, CLUSTER_ID, lambda node: self.KEY)
        if self.silent or not isinstance(message, wire.KeepAlive):
            return
        self._peers[message.node] = addr
        now = time.monotonic()
        grant = self._grantor.on_keepalive(message, now, self._leadership_proof(now), self._assignments())
        if grant is not None:
            self._send(grant)
        self._push()

    def _push(self) -> None:
        now = time.monotonic()
        for grant in self._grantor.due_grants(now, self._leadership_proof(now), self._assignments()):
            self._send(grant)

    def _send(self, grant: wire.Grant) -> None:
        if self._transport is not None and not self.silent:
            self._transport.sendto(wire.encode(grant, self.KEY), self._peers[grant.node])

    def _leadership_proof(self, now: float) -> LeadershipProof:
        return LeadershipProof(term=1, applied=self._machine.revision, t_q=now, silent_since=self._started_at - 60)


class HasysProcess:
    """A hasys process that runs in the network namespace of its creator."""

    def __init__(self, argv: Sequence[str], log: IO[bytes]) -> None:
        self._status_fd, child_fd = os.pipe()
        self._exit_status = ""
        with open(os.devnull) as devnull, open(child_fd, "wb") as status:
            files = [devnull.fileno(), log.fileno(), log.fileno()]
            self._process = ForkedProcess(shared_fork_server().fork(argv, files, status_fd=status.fileno()))
        self.send_signal = self._process.send_signal
        self.kill = self._process.kill

    def __del__(self) -> None:
        os.close(self._status_fd)

    @property
    def has_exited(self) -> bool:
        return self._process.poll() is not None

    async def wait(self) -> str:
        """Wait for the process to exit. Return its exit status, or an empty string if it was killed."""
        await asyncio.to_thread(self._process.wait)
        self._exit_status = self._exit_status or os.read(self._status_fd, 8).decode()
        return self._exit_status


class AgentNode:
    """One node that runs the real agent process against fakes."""

    def __init__(self, directory: Path, cluster: Cluster, guard: FakeGuard) -> None:
        self.directory = directory
        self.cluster = cluster
        self.guard = guard
        self.processes: dict[str, HasysProcess] = {}
        self.agent: HasysProcess | None = None
        self._command_count = 0
        self._config = self._write_config()

    def put(self, *messages: Any) -> None:
        """Store objects as the leader would: their specs, and for groups also the status."""
        self._command_count += 1
        mutations = []
        for message in messages:
            mutations.append(store_pb2.Mutation(put_spec=kinds.wrap(message)))
            if isinstance(message, pb.Group):
                mutations.append(store_pb2.Mutation(put_status=kinds.wrap(message)))
        command = store_pb2.Command(id=f"put-{self._command_count}", actor="test", mutations=mutations)
        answer = self.cluster.members[NODE].engine.apply_now(command.SerializeToString())
        outcome = store_pb2.Outcome.FromString(answer.response)
        assert outcome.done, outcome.message

    def start_agent(self) -> None:
        self.agent = self.start_process("agent")

    def start_process(self, role: str) -> HasysProcess:
        """Start ``hasys ROLE run``, with its output in ROLE.log."""
        with (self.directory / f"{role}.log").open("ab") as log:
            process = self.processes[role] = HasysProcess([role, "run", "--config", str(self._config)], log)
        return process

    async def kill_all(self) -> None:
        """Kill every process that this node has started."""
        for process in self.processes.values():
            process.kill()
            await process.wait()

    async def stop_agent(self, signum: int = signal.SIGTERM) -> None:
        if self.agent is not None and not self.agent.has_exited:
            self.agent.send_signal(signum)
            await self.agent.wait()
        self.agent = None

    def status(self, kind: str, name: str, group: str = "web") -> pb.ResourceStatus:
        obj = self.cluster.machine.get(kinds.Ref(kind, group, name))
        resource = kinds.unwrap_resource(obj) if obj is not None else None
        return resource.status if resource is not None else pb.ResourceStatus()

    async def until(self, condition: Callable[[], object], description: str, timeout: float = 10) -> float:
        """Wait until the condition holds, and return the elapsed seconds.

        The condition is checked every 2 ms and after each request to the guard.
        """
        started_at = time.monotonic()
        try:
            async with asyncio.timeout(timeout):
                while not condition():
                    changed = asyncio.ensure_future(self.guard.changed.wait())
                    await asyncio.wait([changed], timeout=0.002)
                    changed.cancel()
                    self.guard.changed.clear()
        except TimeoutError:
            raise AssertionError(f"not within {timeout:g} s: {description}\n{self.log()}") from None
        return time.monotonic() - started_at

    async def until_state(self, kind: str, name: str, state: str, group: str = "web", timeout: float = 10) -> float:
        return await self.until(lambda: self.status(kind, name, group).state == state, f"{name} {state}", timeout)

    def log(self) -> str:
        files = [self.directory / f"{role}.log" for role in self.processes]
        return "\n".join(f"{file.stem}: {file.read_text()[-4000:]}" for file in files)

    def _write_config(self) -> Path:
        members = [
            {"name": m.name, "addresses": list(m.addresses), "apiPort": m.api_port, "role": "Voter"}
            for m in self.cluster.specs
        ]
        files = self.cluster.authority.issue(NODE, "node")
        for file in (files.key, secret := self.directory / "node.secret"):
            if file == secret:
                file.write_text("00" * 32)
            file.chmod(0o600)
        config = {
            "cluster": f"t{os.getpid()}",
            "clusterId": CLUSTER_ID,
            "node": NODE,
            "members": members,
            "tls": {"ca": str(files.ca), "certificate": str(files.certificate), "key": str(files.key)},
            "nodeSecret": str(secret),
            "leaseSecret": str(secret),
            "runDir": str(self.directory / "run"),
        }
        path = self.directory / "node.yaml"
        path.write_text(json.dumps(config))  # JSON is valid YAML.
        return path

    @property
    def base_cgroup(self) -> NodeCgroup:
        return NodeCgroup(node_cgroup_path(f"t{os.getpid()}-{NODE}"))

    @staticmethod
    def ref(kind: str, name: str, group: str = "web") -> kinds.Ref:
        return kinds.Ref(kind, group, name)


@asynccontextmanager
async def agent_node(directory: Path) -> AsyncIterator[AgentNode]:
    """Yield a node whose agent has not been started. Its processes and cgroups are removed afterwards."""
    (directory / "run").mkdir()
    guard = FakeGuard()
    async with running_cluster(directory / "pki", ("n1", "n2")) as cluster:
        server = await asyncio.start_unix_server(guard.serve, directory / "run" / "guard.sock")
        node = AgentNode(directory, cluster, guard)
        try:
            yield node
        finally:
            await node.kill_all()
            server.close()
            await node.base_cgroup.destroy()


@asynccontextmanager
async def guarded_node(directory: Path) -> AsyncIterator[tuple[AgentNode, FakeLeaseServer]]:
    """Yield a node whose real guard has been started, and the lease server that sends grants to it."""
    (directory / "run").mkdir()
    async with running_cluster(directory / "pki", ("n1", "n2")) as cluster:
        node = AgentNode(directory, cluster, FakeGuard())
        loop = asyncio.get_running_loop()
        transport, lease_server = await loop.create_datagram_endpoint(
            lambda: FakeLeaseServer(cluster), local_addr=("127.0.0.2", LEASE_PORT)
        )
        try:
            node.start_process("guard")
            yield node, lease_server
        finally:
            await node.kill_all()
            transport.close()
            await node.base_cgroup.destroy()
