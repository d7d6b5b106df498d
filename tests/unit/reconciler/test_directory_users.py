"""The programs that use a replicated directory stop before it, and restart with it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.api.schema.kinds import Resource
from hasys.directories import talk
from hasys.model.copyset import Notes
from hasys.reconciler.cache import Cache
from hasys.reconciler.copyworker import Kept
from hasys.reconciler.directories import DirectoriesHere
from hasys.resources import served
from hasys.resources.cgroup import Cgroup
from hasys.resources.elsewhere import Elsewhere
from hasys.resources.output import Outputs
from hasys.resources.port import Driver, Surroundings
from hasys.resources.replicated_directory import ReplicatedDirectory
from hasys.resources.service import Home
from hasys.v1 import objects_pb2 as pb
from tests.unit.reconciler.fakes import NODE, World, app, deleting, group, world

pytestmark = pytest.mark.anyio


class FakeWorker:
    """Mounts the directory at once, unless ``refusal`` is set."""

    cgroup = Path("/cg/worker")

    def __init__(self, w: World) -> None:
        self.mounted = False
        self.refusal = ""
        self.died = anyio.Event()
        self._world = w
        w.machine = replace(w.machine, driver=self._driver)

    def _driver(self, resource: Resource, around: Surroundings) -> Driver:
        if resource.metadata.name == "remote":
            return Elsewhere(around, ["dr1"])
        if not isinstance(resource, pb.ReplicatedDirectory):
            return self._world.driver(resource, around)
        home = Home(around.place, Cgroup(Path("/cg")), Cgroup(Path("/cg")), self._world.records, Outputs(Path("/o")))
        return ReplicatedDirectory(around, resource.spec, home, self)

    def serves(self, path: str) -> bool:
        return self.mounted

    async def serve(self, name: str, epoch: int, show: Callable[[talk.State | None, str], None]) -> str:
        if self.refusal:
            return self.refusal
        self.mounted, self.died = True, anyio.Event()
        self._world.log.append("mount")
        show(talk.State(talk.Role.WRITING), "")
        await self.died.wait()
        return "the worker has ended"

    async def close(self, name: str, *, force: bool) -> None:
        self.mounted = False
        self._world.log.append("unmount")


def directory() -> pb.ReplicatedDirectory:
    spec = pb.ReplicatedDirectorySpec(path="/srv")
    return pb.ReplicatedDirectory(metadata=pb.Metadata(name="data", group="web"), spec=spec)


def resources() -> list[Resource]:
    return [directory(), app("db", after=["data"]), app("site", after=["db"])]


async def actions(w: World) -> list[str]:
    await anyio.sleep(10)
    return [line for line in w.take_log() if line.split()[0] in ("start", "stop", "kill", "mount", "unmount")]


async def start(w: World, *more: Resource) -> list[str]:
    w.put(group(), *resources(), *more)
    w.permit("web", 1)
    return await actions(w)


@pytest.mark.parametrize("whole_group", [True, False])
async def test_deleted_resources_stop_in_reverse_order(tmp_path: Path, whole_group: bool) -> None:
    async with world(tmp_path) as w:
        FakeWorker(w)
        await start(w)
        changed = group(version=2)
        if whole_group:
            changed.metadata.deleting.GetCurrentTime()
        w.put(changed, *map(deleting, resources()))
        assert await actions(w) == ["stop site", "stop db", "unmount"]


async def test_a_retry_after_the_worker_died_restarts_the_programs_with_the_directory(tmp_path: Path) -> None:
    async with world(tmp_path) as w:
        worker = FakeWorker(w)
        await start(w)
        worker.died.set()
        assert await actions(w) == []
        w.cluster.reports.clear()
        w.put(group(attempt=1))
        assert await actions(w) == ["stop site", "stop db", "unmount", "mount", "start db", "start site"]
        assert not [said for said in w.cluster.said("data") if said.startswith("Failed")], "it would count again"


async def test_a_resource_of_another_node_does_not_hold_up_the_restart(tmp_path: Path) -> None:
    """Such a resource is always found running, like the virtual IP of a DR site."""
    async with world(tmp_path) as w:
        worker = FakeWorker(w)
        await start(w, app("remote", after=["site"]))
        worker.died.set()
        await actions(w)
        w.put(group(attempt=1))
        assert await actions(w) == ["stop site", "stop db", "unmount", "mount", "start db", "start site"]


async def test_a_retry_of_a_directory_that_was_never_mounted_leaves_other_programs_running(tmp_path: Path) -> None:
    async with world(tmp_path) as w:
        worker = FakeWorker(w)
        worker.refusal = "the replica may lack changes"
        assert await start(w, app("other")) == ["start other"]
        worker.refusal = ""
        w.put(group(attempt=1))
        assert await actions(w) == ["mount", "start db", "start site"]


def agent_side(monkeypatch: pytest.MonkeyPatch, state: talk.State) -> Kept:
    here = SimpleNamespace(takes_over=False, keeps=False, node=NODE)
    around: Any = SimpleNamespace(here=here, cache=Cache(), won=lambda _: False, sworn=lambda _: False)
    kept = Kept(around, "web")
    monkeypatch.setattr(kept, "follow", lambda: None)
    monkeypatch.setattr(kept, "_settings", lambda: SimpleNamespace(directories=()))
    monkeypatch.setattr(served, "cut", lambda _: None)
    monkeypatch.setattr(kept, "_talk", SimpleNamespace())
    kept.state, kept._paths = state, {"/srv"}
    return kept


@pytest.mark.parametrize("dead_mount", [True, False])
async def test_a_new_agent_fails_the_directory_if_programs_hold_the_mount_of_a_dead_worker(
    monkeypatch: pytest.MonkeyPatch, dead_mount: bool
) -> None:
    kept, why = agent_side(monkeypatch, talk.State(talk.Role.IDLE, trouble="in use")), ""
    monkeypatch.setattr(kept, "serves", lambda _: dead_mount)
    with anyio.move_on_after(60):
        why = await kept.serve("data", 1, lambda *_: None)
    assert why == ("in use" if dead_mount else "")


async def test_a_modified_replica_fails_the_start_so_that_the_group_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    kept = agent_side(monkeypatch, talk.State(talk.Role.RECEIVING, "life", Notes(modified=True), "a file changed"))
    with anyio.fail_after(1):
        assert await kept.serve("data", 1, lambda *_: None) == "a file changed"


def test_a_standby_receives_until_the_deleted_group_has_stopped() -> None:
    started, cache = list[Any](), Cache()
    around: Any = SimpleNamespace(
        here=SimpleNamespace(takes_over=False, node=NODE),
        cache=cache,
        tasks=SimpleNamespace(start_soon=lambda function, *_: started.append(function)),
    )
    here = DirectoriesHere(around)
    here._kept["web"] = SimpleNamespace()  # type: ignore[assignment]
    cache.groups["web"] = group("n2")
    cache.groups["web"].metadata.deleting.GetCurrentTime()
    here.stand_by("web")
    assert not started
    del cache.groups["web"]
    here.stand_by("web")
    assert started == [here._end]


async def test_without_a_leader_the_agent_itself_restarts_a_group_whose_worker_died(tmp_path: Path) -> None:
    """Of two nodes one is down. Nobody else can order a new attempt, or learn that the group has failed."""
    states: list[str] = []
    async with world(tmp_path) as w:
        w.machine = replace(w.machine, has_leader=lambda: False, record_state=lambda _, state: not states.append(state))
        worker = FakeWorker(w)
        await start(w)
        worker.died.set()
        assert await actions(w) == ["stop site", "stop db", "unmount", "mount", "start db", "start site"]
    assert states[states.index("serving") :] == ["serving", "failed", "serving"]
