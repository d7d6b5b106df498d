"""Test that an Application is frozen for a backup on either node, and that it is thawed whatever happens."""

import os
import socket
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import anyio
import pytest
from anyio.abc import TaskGroup

from hasys.config import Member
from hasys.directories.replication_listener import ReplicationListener
from hasys.guard.fence import LinuxMachine
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.network.migration_tunnels import TunnelService
from hasys.reconciler.network.quiescing import QuiescingService
from hasys.resources.application import process, quiescer
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import State, TemporaryError
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from tests.support.api.pki import CertificateAuthority, node_config
from tests.support.lab.application_harness import FAST_RESTART, ApplicationHarness, create_harness
from tests.support.messages import pattern
from tests.support.ports import free_port

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]
NODES = ("n1", "n2", "n3")
on_either_node = pytest.mark.parametrize("node", ["n1", "n2"])


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ApplicationHarness]:
    yield from create_harness(tmp_path)


async def until(condition: Callable[[], bool]) -> None:
    async for _ in Attempts(30, 0.01):
        if condition():
            return
    raise TimeoutError


class Scene:
    """An application that runs on n1, and is frozen while a file exists. n3 is no node of its group."""

    def __init__(self, harness: ApplicationHarness, run_dir: Path, tasks: TaskGroup, spec: pb.ApplicationSpec) -> None:
        self._directory, self.spec = harness.directory, spec
        port, cache, ca = free_port(), ObjectCache(), CertificateAuthority(harness.directory / "pki")
        cache.groups["web"] = pb.Group(
            spec={"nodes": [{"name": "n1"}, {"name": "n2"}]}, status={"assignment": {"node": "n1"}}
        )
        cache.nodes["n1"] = pb.Node(spec=pb.NodeSpec(addresses=["127.0.0.1"], lease_port=port))
        members = tuple(Member(name, "node", ("127.0.0.1",)) for name in NODES)
        (run_dir / "run").mkdir()

        def listen(accept: Callable[[socket.socket, str], None]) -> None:
            tasks.start_soon(ReplicationListener(run_dir, accept).serve, ["127.0.0.1"], port)

        self._services = {}
        for name in NODES:
            tunnels = TunnelService(
                node_config(run_dir, name, members, ca.issue(name, "node")), cache, {}, tasks, listen
            )
            self._services[name] = QuiescingService(name, cache, tunnels, tasks)
        self.app = harness.new_agent(spec, quiescing=self._services["n1"])
        self.processes = Cgroup(self.app.cgroup.path / "quiesce")
        self.supervision = anyio.CancelScope()

    async def supervise(self) -> None:
        with self.supervision:
            await self.app.driver.run()

    def hold(self, node: str) -> AbstractAsyncContextManager[None]:
        return self._services[node].hold(pb.Application(metadata={"name": "app", "group": "web"}, spec=self.spec))

    def has(self, name: str) -> bool:
        return (self._directory / name).exists()

    async def wait_thawed(self) -> None:
        await until(lambda: not self.has("frozen") and not self.processes.is_populated())


@asynccontextmanager
async def running(
    harness: ApplicationHarness, freeze: str = "", thaw: str = "", stop: str = "", **durations: int
) -> AsyncIterator[Scene]:
    """``freeze`` follows the creation of the file, and ``thaw`` precedes its removal. Durations are in milliseconds."""

    def shell(script: str) -> list[str]:
        return ["sh", "-ec", f"cd {harness.directory}; {script}"]

    spec = pb.ApplicationSpec(
        start={"command": shell("touch frozen")},  # As if it had migrated while it was frozen.
        stop={"command": shell(stop or "test -e frozen || touch stopped")},
        status={"command": shell("test ! -e stopped")},
        restart=FAST_RESTART,
        quiesce={"freeze": shell(f"touch frozen; {freeze}"), "thaw": shell(f"{thaw}\nrm -f frozen")},
    )
    for name, milliseconds in {"limit": 60_000, **durations}.items():
        getattr(spec.quiesce, name).FromMilliseconds(milliseconds)
    with tempfile.TemporaryDirectory() as run_dir:  # The path of a Unix socket must be short.
        async with anyio.create_task_group() as tasks:
            scene = Scene(harness, Path(run_dir), tasks, spec)
            tasks.start_soon(scene.supervise)
            await scene.app.wait_for_state(State.RUNNING)
            await scene.wait_thawed()
            yield scene
            tasks.cancel_scope.cancel()


@on_either_node
async def test_program_is_frozen_for_one_backup_at_a_time(harness: ApplicationHarness, node: str) -> None:
    async with running(harness) as scene:
        async with scene.hold(node):
            with pytest.raises(HasysError, match=pattern("quiesce.busy")):
                async with scene.hold("n2"):
                    pass
            assert scene.has("frozen")
        assert not scene.has("frozen")


async def test_node_outside_the_group_cannot_freeze(harness: ApplicationHarness) -> None:
    async with running(harness, freeze="touch asked") as scene:
        with pytest.raises(HasysError):
            async with scene.hold("n3"):
                pass
        assert not scene.has("asked")


@on_either_node
async def test_freeze_ends_at_its_limit(harness: ApplicationHarness, node: str) -> None:
    async with running(harness, limit=100) as scene:
        with pytest.raises(HasysError, match=pattern("quiesce.expired", seconds=0.1)):
            async with scene.hold(node):
                await scene.wait_thawed()


@on_either_node
async def test_abandoned_backup_ends_the_freeze(harness: ApplicationHarness, node: str) -> None:
    async with running(harness) as scene:
        with anyio.CancelScope() as scope:
            async with scene.hold(node):
                scope.cancel()
                await anyio.sleep_forever()
        await scene.wait_thawed()


@pytest.mark.parametrize(
    ("freeze", "timeout", "cause"), [("echo no agent; false", 60_000, "no agent"), ("sleep 600", 1000, "1 s")]
)
async def test_failed_freeze_is_thawed(harness: ApplicationHarness, freeze: str, timeout: int, cause: str) -> None:
    async with running(harness, freeze=freeze, timeout=timeout) as scene:
        with pytest.raises(HasysError, match=f"freeze.*{cause}"):
            async with scene.hold("n2"):
                pass
        await scene.wait_thawed()


async def test_failed_thaw_spoils_the_backup_and_is_repeated(harness: ApplicationHarness) -> None:
    async with running(harness, thaw='test -z "$HASYS_FROZEN"') as scene:
        with pytest.raises(HasysError, match="thaw"):
            async with scene.hold("n2"):
                pass
        await scene.wait_thawed()


async def test_killed_process_is_replaced_by_one_that_thaws(harness: ApplicationHarness) -> None:
    async with running(harness) as scene:
        with pytest.raises(HasysError, match=pattern("quiesce.process_failed")):  # noqa: PT012
            async with scene.hold("n2"):
                scene.processes.kill()
                await scene.wait_thawed()


async def test_process_that_only_thaws_is_replaced_too(harness: ApplicationHarness) -> None:
    async with running(harness, thaw="test ! -e deadly || { rm deadly; kill -9 $PPID; exit 1; }") as scene:
        (harness.directory / "deadly").touch()
        with pytest.raises(HasysError, match=pattern("quiesce.process_failed")):
            async with scene.hold("n1"):
                scene.processes.kill()
        await scene.wait_thawed()


async def test_thaw_follows_a_process_that_cannot_be_started(
    harness: ApplicationHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = process.start

    async def fail_once(command: process.CommandSpec, cgroup: Cgroup, output: Path) -> process.Process:
        if cgroup.path != scene.processes.path:
            return await start(command, cgroup, output)
        monkeypatch.undo()
        raise TemporaryError("no memory")

    async with running(harness) as scene:
        (harness.directory / "frozen").touch()  # The process that the next one replaces had not thawed it yet.
        monkeypatch.setattr(process, "start", fail_once)
        with pytest.raises(HasysError, match="no memory"):
            async with scene.hold("n1"):
                pass
        await scene.wait_thawed()


async def test_guard_does_not_take_the_process_for_the_program(harness: ApplicationHarness) -> None:
    """Otherwise its exit would be a crash, for which the guard fences a healthy guest while the agent is away."""
    async with running(harness) as scene, scene.hold("n1"):
        assert not LinuxMachine(Mock()).has_program(str(scene.app.cgroup.path))


async def test_process_does_not_hide_that_a_program_cannot_be_stopped(harness: ApplicationHarness) -> None:
    async with running(harness, freeze="touch stuck; false", thaw="test ! -e stuck", stop="false") as scene:
        with pytest.raises(HasysError):
            async with scene.hold("n1"):
                pass
        scene.supervision.cancel()
        with pytest.raises(HasysError, match=pattern("application.no_other_stop_method")):
            await harness.new_agent(scene.spec).driver.stop(force=False)


async def test_stop_comes_after_the_thaw(harness: ApplicationHarness) -> None:
    async with running(harness) as scene:
        with pytest.raises(HasysError, match=pattern("quiesce.not_running")):  # noqa: PT012
            async with scene.hold("n2"):
                scene.supervision.cancel()
                await scene.app.driver.stop(force=False)
        assert scene.has("stopped")
        with pytest.raises(HasysError, match=pattern("quiesce.not_running")):
            async with scene.hold("n2"):
                pass


async def test_thaw_that_hangs_does_not_block_a_stop(
    harness: ApplicationHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quiescer, "THAW_WAIT_SECONDS", 0.01)
    async with running(harness, freeze="touch hung stopped; false", thaw="test ! -e hung || sleep 600") as scene:
        with pytest.raises(HasysError):
            async with scene.hold("n2"):
                pass
        scene.supervision.cancel()
        await scene.app.driver.stop(force=False)
        assert not scene.app.cgroup.is_populated()
