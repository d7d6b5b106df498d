"""Test when the agent loads each kind, and what its cache holds in the meantime."""

import json
import math
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import anyio
import pytest
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import RESOURCES, wrap
from hasys.api.schema.node_steps import group_steps
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.reconciler import components, kind_loader
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.cluster.in_memory_object_cache import WatchBatch
from hasys.reconciler.components import Runnable
from hasys.reconciler.main import Agent
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import DriverContext, ResourceInstance
from hasys.resources.ocf.pending_stops import StopMarker
from hasys.resources.ocf_promotable.service import RECORD_GROUP
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.api.pki import CLUSTER_ID
from tests.support.lab.agent_objects import make_group, make_vip
from tests.support.resources.examples import example_resource

pytestmark = pytest.mark.anyio

DATABASE = pb.PostgreSQL(metadata=pb.Metadata(group="db", name="main", uid="1"))


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"  # Virtual time does not wait for threads.


@pytest.fixture(autouse=True)
def no_netlink_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AddressTable", "NetworkWatcher"):
        monkeypatch.setattr(components, name, lambda *_: MagicMock(refresh_with_retry=AsyncMock()))


@pytest.fixture
def config(tmp_path: Path) -> NodeConfig:
    secret, path = tmp_path / "secret", tmp_path / "node.yaml"
    secret.write_text("00" * 32)
    secret.chmod(0o600)
    settings = {
        "cluster": "shop",
        "clusterId": CLUSTER_ID,
        "node": "n1",
        "members": [{"name": f"n{i}", "addresses": [f"127.0.0.{i}"], "role": "Voter"} for i in (1, 2, 3)],
        "tls": dict.fromkeys(("ca", "certificate", "key"), str(secret)),
        **dict.fromkeys(("nodeSecret", "leaseSecret"), str(secret)),
        "runDir": str(tmp_path / "run"),
        "dataDir": str(tmp_path / "data"),
    }
    path.write_text(json.dumps(settings))
    return load(path)


class Imports:
    """Records the imports of kinds. Each waits for ``gate``, and the first ``failures`` of them fail."""

    def __init__(self) -> None:
        self.fields: list[str] = []
        self.failures = 0
        self.gate = threading.Event()
        self.gate.set()
        self._import_kind = kind_loader.import_kind

    def __call__(self, field: str) -> Any:
        assert threading.current_thread() is not threading.main_thread()
        assert self.gate.wait(60)
        self.fields.append(field)
        if len(self.fields) <= self.failures:
            raise ModuleNotFoundError("No module named 'xml'")
        return self._import_kind(field)


@pytest.fixture
def imports(monkeypatch: pytest.MonkeyPatch) -> Imports:
    monkeypatch.setattr(kind_loader, "import_kind", imports := Imports())
    return imports


class IdleAgent(Agent):
    """An agent that follows a fake store. Its components are created but do not run, so the machine stays as it is."""

    def __init__(self, config: NodeConfig, tasks: TaskGroup, store: Mock) -> None:
        super().__init__(config, store, Cgroup(config.run_dir / "cgroup"), tasks)
        self.port, self.fake_store = Mock(acceptors={}), store
        self.started: list[str] = []
        self._changes = anyio.Semaphore(0)
        self.cache_listeners.append(self._changes.release)

    def start(self, *components: Runnable) -> None:
        self.started += [type(component).__name__ for component in components]

    def receive(self, *messages: Any, synced: bool = False, deleted: bool = False) -> None:
        self.fake_store.send(WatchBatch([(wrap(message), deleted) for message in messages], synced))

    async def next_change(self) -> None:
        await self._changes.acquire()


async def no_operations() -> AsyncIterator[pb.Operation]:
    await anyio.sleep_forever()
    yield pb.Operation()


@asynccontextmanager
async def running_agent(config: NodeConfig) -> AsyncIterator[IdleAgent]:
    sender, batches = anyio.create_memory_object_stream[WatchBatch](math.inf)
    is_watching = anyio.Event()

    def watch() -> AsyncIterator[WatchBatch]:
        is_watching.set()
        return batches

    store = Mock(watch=watch, watch_operations=no_operations, send=sender.send_nowait)
    async with sender, batches, anyio.create_task_group() as tasks:
        agent = IdleAgent(config, tasks, store)
        await agent.start_all()
        assert "GuardConnection" in agent.started
        assert not agent.replicas.managers, "the guard must not wait for the disk cache or an import"
        await is_watching.wait()
        yield agent
        tasks.cancel_scope.cancel()


def write_disk_cache(config: NodeConfig, *messages: Any) -> None:
    config.object_cache_file.parent.mkdir(parents=True)
    config.object_cache_file.write_bytes(api_pb2.ListResponse(objects=map(wrap, messages)).SerializeToString())


@pytest.mark.parametrize("kind", RESOURCES)
async def test_kind_has_all_services_for_its_driver_without_any_other_kind(
    config: NodeConfig, imports: Imports, kind: str
) -> None:
    resource = example_resource(kind)
    group, name = resource.metadata.group, resource.metadata.name
    async with running_agent(config) as agent:
        agent.receive(make_group(group), resource, synced=True)
        await agent.next_change()
        assert agent.cache.resources(group) == {name: resource}
        context = DriverContext(ResourceInstance("n1", group, name, 1), Mock(), Mock(), Mock())
        assert agent.context.create_driver(resource, context).context is context
    assert imports.fields == [RESOURCES[kind].field]


async def test_import_delays_only_the_group_that_needs_it(config: NodeConfig, imports: Imports) -> None:
    async with running_agent(config) as agent:
        agent.receive(make_group(node="n2"), make_vip(), synced=True)
        await agent.next_change()
        imports.gate.clear()
        agent.receive(make_group("db", node="n2"), DATABASE)
        await agent.next_change()
        agent.receive(make_group("db", epoch=2), make_group(epoch=2))
        await agent.next_change()
        assert {name: group.status.assignment.node for name, group in agent.cache.groups.items()} == {"web": "n1"}
        assert not agent.cache.resources("db")
        imports.gate.set()
        await agent.next_change()
        assert agent.cache.groups["db"].status.assignment.epoch == 2
        assert agent.cache.resources("db") == {"main": DATABASE}


async def test_group_with_held_changes_is_not_taken_over_and_its_requests_wait(
    config: NodeConfig, imports: Imports
) -> None:
    async with running_agent(config) as agent:
        agent.receive(make_group(node="n2"), synced=True)
        await agent.next_change()
        imports.gate.clear()
        agent.receive(make_vip())
        await agent.next_change()
        assert not agent.standby_sender.is_in_sync("web")
        assert "web" in agent.policy.find_obstacle()
        imports.gate.set()
        await agent._kinds.prepare_request()
        assert list(agent.cache.resources("web")) == ["ip"]
        assert agent.standby_sender.is_in_sync("web")
        assert not agent.policy.find_obstacle()


async def test_changes_that_arrive_during_an_import_keep_their_order(config: NodeConfig, imports: Imports) -> None:
    async with running_agent(config) as agent:
        agent.receive(make_group("db"), synced=True)
        await agent.next_change()
        imports.gate.clear()
        for resource, deleted in ((DATABASE, False), (make_vip(group="db"), False), (DATABASE, True)):
            agent.receive(resource, deleted=deleted)
            await agent.next_change()
        imports.gate.set()
        await agent.next_change()
        assert list(agent.cache.resources("db")) == ["ip"]
    assert imports.fields == ["postgresql", "virtual_ip"]


async def test_replica_of_database_that_was_deleted_without_an_agent_is_tracked(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(persistent_object_cache, "STORE_TIMEOUT_SECONDS", math.inf)
    write_disk_cache(config, make_group("db"), DATABASE)
    async with running_agent(config) as agent:
        agent.receive(synced=True)
        await agent.next_change()
        assert agent.services[DATABASE_REPLICAS].find_replica("db", "main") is not None


async def test_disk_cache_is_served_without_a_store_and_then_replaced_whole(
    config: NodeConfig, imports: Imports, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(persistent_object_cache, "STORE_TIMEOUT_SECONDS", 0)
    write_disk_cache(config, make_group("db"), make_vip(group="db"))
    async with running_agent(config) as agent:
        await agent.next_change()
        assert (agent.cache.stale, imports.fields) == (True, ["virtual_ip"])
        agent.receive(make_group("db"), DATABASE, synced=True)
        await agent.next_change()
        assert (agent.cache.stale, list(agent.cache.resources("db"))) == (False, ["main"])


@pytest.mark.parametrize("leftover", ["nothing", "stop request", "promotable instance"])
async def test_ocf_leftovers_are_served_without_store_and_disk_cache(config: NodeConfig, leftover: str) -> None:
    records = RuntimeRecords(config.run_dir / "resources")
    records.write(RECORD_GROUP if leftover == "promotable instance" else "web", "it", {})
    if leftover == "stop request":
        path = StopMarker(records, "web", "it").request_path
        path.parent.mkdir(parents=True)
        path.touch()
    async with running_agent(config) as agent:
        assert ("PendingStops" in agent.started) == (leftover != "nothing")


async def test_concurrent_requests_for_an_unused_kind_are_refused(config: NodeConfig, imports: Imports) -> None:
    async def compare() -> None:
        with pytest.raises(Refused, match="web"):
            await (await agent._get_step_handler(group_steps.compare_directories))("web")

    async with running_agent(config) as agent, anyio.create_task_group() as tasks:
        tasks.start_soon(compare)
        tasks.start_soon(compare)
    assert imports.fields == ["replicated_directory"]


async def receive_address(config: NodeConfig) -> list[str]:
    async with running_agent(config) as agent:
        agent.receive(make_group(), make_vip(), synced=True)
        await agent.next_change()
    return list(agent.cache.resources("web"))


async def test_failed_import_ends_the_agent(config: NodeConfig, imports: Imports) -> None:
    imports.failures = 1
    with pytest.raises(ExceptionGroup) as caught:
        await receive_address(config)
    assert caught.group_contains(ModuleNotFoundError)
