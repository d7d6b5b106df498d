"""Run API servers on loopback that share one in-memory state. One is the leader; the others forward to it."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from hasys.api.client import Client, Context
from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.api.server import ApiServer
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_to_node_spec
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.api.pki import CertificateAuthority, TlsFiles, node_config
from tests.support.memory_engine import MemoryEngine
from tests.support.ports import free_port

NAMES = ("n1", "n2", "n3")


def second_address(address: str) -> str:
    """Return the address that the member with ``address`` has on the second network."""
    return address.replace("127.0.0.", "127.0.1.")


@dataclass
class TestMember:
    """An API server and its in-memory engine."""

    __test__ = False
    server: ApiServer
    engine: MemoryEngine
    config: NodeConfig
    task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self.task = asyncio.get_running_loop().create_task(self.server.run())
        await self.server.listening.wait()

    async def stop(self) -> None:
        if self.task is not None:
            self.task.cancel()
            await asyncio.gather(self.task, return_exceptions=True)
            self.task = None


@dataclass
class Cluster:
    """Several members that share one state machine, as if replication were instant."""

    authority: CertificateAuthority
    machine: ClusterStateMachine
    hub: WatchHub
    members: dict[str, TestMember]
    specs: tuple[Member, ...]
    stack: AsyncExitStack = field(default_factory=AsyncExitStack)

    def context(self, files: TlsFiles, *names: str, follow_leader: bool = True) -> Context:
        by_name = {member.name: member for member in self.specs}
        chosen = [by_name[name] for name in names or by_name]
        servers = tuple(f"{member.addresses[0]}:{member.api_port}" for member in chosen)
        return Context("demo", servers, files.ca, files.certificate, files.key, follow_leader)

    async def client(
        self, role: str = "admin", name: str = "admin", *servers: str, follow_leader: bool = True
    ) -> Client:
        files = self.authority.issue(name, role)
        return await self.stack.enter_async_context(Client(self.context(files, *servers, follow_leader=follow_leader)))

    def set_feature_level(self, level: int) -> None:
        """Store ``level`` as the feature level that every member of the cluster supports."""
        stored = self.machine.get(Ref("Cluster", "", "demo"))
        assert stored is not None
        updated = copy_object(stored)
        updated.cluster.status.level = level
        command = store_pb2.Command(mutations=[store_pb2.Mutation(put_status=updated)])
        next(iter(self.members.values())).engine.apply_now(command.SerializeToString())

    def elect(self, leader: str | None) -> None:
        for member in self.members.values():
            member.engine.elect(leader)


@asynccontextmanager
async def running_cluster(directory: Path, names: tuple[str, ...] = NAMES) -> AsyncIterator[Cluster]:
    """Start an API server for each name and yield the cluster. The first member is the leader."""
    authority = CertificateAuthority(directory)
    addresses = [f"127.0.0.{number + 1}" for number in range(len(names))]
    specs = tuple(
        Member(name, "Voter", (address, second_address(address)), api_port=free_port(), raft_port=free_port())
        for name, address in zip(names, addresses, strict=True)
    )
    machine = ClusterStateMachine()
    hub = WatchHub(machine)
    members = {}
    shared = MemoryEngine(machine, name=names[0])
    for spec in specs:
        engine = shared if spec.name == names[0] else MemoryEngine(machine, name=spec.name)
        engine.share_log(shared)
        engine.elect(names[0])
        config = node_config(directory, spec.name, specs, authority.issue(spec.name, "node"))
        server = ApiServer(config, engine, machine, hub, partial(_fill_status, engine))
        members[spec.name] = TestMember(server, engine, config)
    cluster = Cluster(authority, machine, hub, members, specs)
    seed(shared, machine, tuple(replace(m, addresses=(*m.addresses, f"10.77.0.{i}")) for i, m in enumerate(specs, 1)))
    async with cluster.stack:
        for member in members.values():
            await member.start()
        try:
            yield cluster
        finally:
            await asyncio.gather(*(member.stop() for member in members.values()))


def seed(engine: MemoryEngine, machine: ClusterStateMachine, members: tuple[Member, ...]) -> None:
    """Write the Node and Cluster objects, as the first leader does."""
    mutations = []
    for member in members:
        obj = pb.Object()
        obj.node.metadata.name = member.name
        obj.node.spec.CopyFrom(member_to_node_spec(member))
        mutations.append(store_pb2.Mutation(put_spec=obj))
    obj = pb.Object()
    obj.cluster.metadata.name = "demo"
    obj.cluster.spec.profile = "default"
    obj.cluster.status.level = LEVEL
    mutations.append(store_pb2.Mutation(put_spec=obj))
    engine.apply_now(store_pb2.Command(id="seed", actor="test", mutations=mutations).SerializeToString())


def _fill_status(engine: MemoryEngine, response: api_pb2.StatusResponse, group: str) -> Iterator[None]:
    response.cluster.name, response.cluster.leader = "demo", engine.status().leader or ""
    if engine.leadership_proof() is not None:
        response.cluster.commits.SetInParent()
    yield
