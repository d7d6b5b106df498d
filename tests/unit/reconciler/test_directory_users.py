"""Tests that the applications that use a replicated directory stop before it and restart with it."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.api.schema.kinds import Resource
from hasys.directories import control_protocol
from hasys.model.in_sync_set import ReplicaMetadata
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.replicas.directory.manager import DirectoryReplicaManager
from hasys.reconciler.replicas.directory.worker_supervisor import WorkerSupervisor
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.noop_driver import NoopDriver
from hasys.resources.replicated_directory import mount_points
from hasys.resources.replicated_directory.driver import ReplicatedDirectoryDriver
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import NODE, AgentHarness, app, deleting, group, running_agent

pytestmark = pytest.mark.anyio
DIRECTORIES = {"data_dir": Path("/dev/null/data"), "run_dir": Path("/dev/null/run")}
"""Nothing can be written there."""


class FakeWorker:
    """A directory worker that mounts immediately, unless ``refusal`` is set."""

    cgroup = Path("/cg/worker")

    def __init__(self, agent: AgentHarness) -> None:
        self.mounted = False
        self.refusal = ""
        self.died = anyio.Event()
        self._agent = agent
        agent.context = replace(agent.context, create_driver=self._create_driver)

    def _create_driver(self, resource: Resource, context: DriverContext) -> Driver:
        if resource.metadata.name == "remote":
            return NoopDriver(context, ["dr1"])
        if not isinstance(resource, pb.ReplicatedDirectory):
            return self._agent.create_driver(resource, context)
        paths = ServicePaths(
            context.instance, Cgroup(Path("/cg")), Cgroup(Path("/cg")), self._agent.records, OutputFiles(Path("/o"))
        )
        return ReplicatedDirectoryDriver(context, resource.spec, paths, self)

    def is_serving(self, path: str) -> bool:
        return self.mounted

    async def serve(
        self, name: str, epoch: int, on_status: Callable[[control_protocol.State | None, str], None]
    ) -> str:
        if self.refusal:
            return self.refusal
        self.mounted, self.died = True, anyio.Event()
        self._agent.log.append("mount")
        on_status(control_protocol.State(control_protocol.Role.WRITING), "")
        await self.died.wait()
        return "the worker has ended"

    async def close(self, name: str, *, force: bool, on_progress: object, on_wait: object) -> None:
        self.mounted = False
        self._agent.log.append("unmount")


def directory() -> pb.ReplicatedDirectory:
    spec = pb.ReplicatedDirectorySpec(path="/srv")
    return pb.ReplicatedDirectory(metadata=pb.Metadata(name="data", group="web"), spec=spec)


def resources() -> list[Resource]:
    return [directory(), app("db", after=["data"]), app("site", after=["db"])]


async def settled_actions(agent: AgentHarness) -> list[str]:
    """Let the agent settle, and return the starts, stops and mounts that it logged."""
    await anyio.sleep(10)
    return [line for line in agent.take_log() if line.split()[0] in ("start", "stop", "kill", "mount", "unmount")]


async def start_group(agent: AgentHarness, *extra: Resource) -> list[str]:
    agent.put(group(), *resources(), *extra)
    agent.permit("web", 1)
    return await settled_actions(agent)


@pytest.mark.parametrize("whole_group", [True, False])
async def test_deleted_resources_stop_in_reverse_order(tmp_path: Path, whole_group: bool) -> None:
    async with running_agent(tmp_path) as agent:
        FakeWorker(agent)
        await start_group(agent)
        changed = group(version=2)
        if whole_group:
            changed.metadata.deleting.GetCurrentTime()
        agent.put(changed, *map(deleting, resources()))
        assert await settled_actions(agent) == ["stop site", "stop db", "unmount"]


async def test_retry_after_worker_died_restarts_applications_with_directory(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        worker = FakeWorker(agent)
        await start_group(agent)
        worker.died.set()
        assert await settled_actions(agent) == []
        agent.store.reports.clear()
        agent.put(group(attempt=1))
        assert await settled_actions(agent) == ["stop site", "stop db", "unmount", "mount", "start db", "start site"]
        assert not [state for state in agent.store.reported_states("data") if state.startswith("Failed")], (
            "it would count again"
        )


async def test_resource_of_another_node_does_not_block_restart(tmp_path: Path) -> None:
    """Such a resource always appears to be running, like the virtual IP of a DR site."""
    async with running_agent(tmp_path) as agent:
        worker = FakeWorker(agent)
        await start_group(agent, app("remote", after=["site"]))
        worker.died.set()
        await settled_actions(agent)
        agent.put(group(attempt=1))
        assert await settled_actions(agent) == ["stop site", "stop db", "unmount", "mount", "start db", "start site"]


async def test_retry_of_never_mounted_directory_leaves_other_applications_running(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        worker = FakeWorker(agent)
        worker.refusal = "the replica may lack changes"
        assert await start_group(agent, app("other")) == ["start other"]
        worker.refusal = ""
        agent.put(group(attempt=1))
        assert await settled_actions(agent) == ["mount", "start db", "start site"]


def make_supervisor(monkeypatch: pytest.MonkeyPatch, state: control_protocol.State) -> WorkerSupervisor:
    local = SimpleNamespace(can_take_over=False, is_two_node=False, node=NODE, shutdown_boot_id="", **DIRECTORIES)
    context: Any = SimpleNamespace(
        local=local, cache=ObjectCache(), has_won_takeover=lambda _: False, is_overridden=lambda _: False
    )
    supervisor = WorkerSupervisor(context, "web")
    monkeypatch.setattr(supervisor, "ensure_running", lambda: None)
    monkeypatch.setattr(supervisor, "_build_settings", lambda: SimpleNamespace(directories=()))
    monkeypatch.setattr(mount_points, "disconnect", lambda _: None)
    monkeypatch.setattr(supervisor, "_connection", SimpleNamespace())
    supervisor.state, supervisor._paths = state, {"/srv"}
    return supervisor


@pytest.mark.parametrize("dead_mount", [True, False])
async def test_new_agent_fails_directory_when_dead_worker_mount_is_in_use(
    monkeypatch: pytest.MonkeyPatch, dead_mount: bool
) -> None:
    supervisor, reason = (
        make_supervisor(monkeypatch, control_protocol.State(control_protocol.Role.IDLE, trouble="in use")),
        "",
    )
    monkeypatch.setattr(supervisor, "is_serving", lambda _: dead_mount)
    with anyio.move_on_after(60):
        reason = await supervisor.serve("data", 1, lambda *_: None)
    assert reason == ("in use" if dead_mount else "")


async def test_modified_replica_fails_start_so_that_group_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    supervisor = make_supervisor(
        monkeypatch,
        control_protocol.State(
            control_protocol.Role.RECEIVING, "life", ReplicaMetadata(modified=True), "a file changed"
        ),
    )
    with anyio.fail_after(1):
        assert await supervisor.serve("data", 1, lambda *_: None) == "a file changed"


def test_standby_receives_until_deleted_group_has_stopped() -> None:
    started, cache = list[Any](), ObjectCache()
    context: Any = SimpleNamespace(
        local=SimpleNamespace(can_take_over=False, node=NODE, run_dir=None),
        cache=cache,
        tasks=SimpleNamespace(start_soon=lambda function, *_: started.append(function)),
    )
    manager = DirectoryReplicaManager(context, lambda: None)
    manager._workers["web"] = SimpleNamespace()  # type: ignore[assignment]
    cache.groups["web"] = group("n2")
    cache.groups["web"].metadata.deleting.GetCurrentTime()
    manager.reconcile_standby("web")
    assert not started
    del cache.groups["web"]
    manager.reconcile_standby("web")
    assert started == [manager._remove_worker]


async def test_agent_restarts_group_itself_when_worker_dies_without_leader(tmp_path: Path) -> None:
    """One of two nodes is down, so no leader can order a new attempt or learn that the group has failed."""
    states: list[str] = []
    async with running_agent(tmp_path) as agent:
        agent.context = replace(
            agent.context, has_leader=lambda: False, record_state=lambda _, state: not states.append(state)
        )
        worker = FakeWorker(agent)
        await start_group(agent)
        worker.died.set()
        assert await settled_actions(agent) == ["stop site", "stop db", "unmount", "mount", "start db", "start site"]
    assert states[states.index("serving") :] == ["serving", "failed", "serving"]


async def test_freeze_waits_for_the_report_of_a_replica_that_the_store_already_calls_in_sync(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    supervisor = make_supervisor(monkeypatch, control_protocol.State(control_protocol.Role.RECEIVING))
    supervisor._context.cache.groups["web"] = pb.Group(status={"directories": {"members": {NODE: "a"}}})
    monkeypatch.setattr(supervisor._freezer, "freeze", lambda _, age: nullcontext(age))

    async def report() -> None:
        notes: Any = SimpleNamespace(joining=False)
        supervisor.state = control_protocol.State(control_protocol.Role.RECEIVING, notes=notes)
        supervisor._notify_and_report_status()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(report)
        async with supervisor.freeze_replica() as age:
            assert age == 0
