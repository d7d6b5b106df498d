"""Test that a spare directory worker does nothing until it is activated, and never outlives its use."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.directories.paths import control_socket_path
from hasys.reconciler.replicas.directory import spare_worker
from hasys.reconciler.replicas.directory.spare_worker import SpareWorker
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@asynccontextmanager
async def spare_in_cgroup(run_dir: Path) -> AsyncIterator[tuple[SpareWorker, Cgroup]]:
    base = Cgroup(node_cgroup_path(f"spare-{os.getpid()}"))
    (run_dir / "directories").mkdir()
    async with anyio.create_task_group() as tasks:
        context: Any = SimpleNamespace(
            local=SimpleNamespace(run_dir=run_dir), tasks=tasks, base_cgroup=base, outputs=OutputFiles(run_dir / "o")
        )
        spare = SpareWorker(context, "shop", "directories")
        try:
            with anyio.fail_after(60):
                yield spare, base
        finally:
            spare.discard()
            await base.destroy()


async def test_spare_becomes_the_worker_only_when_activated(tmp_path: Path) -> None:
    async with spare_in_cgroup(tmp_path) as (spare, base):
        await spare.load()
        await spare.load()
        loaded, worker_cgroup = base.pids(), Cgroup(base.path / "worker")
        assert not (tmp_path / "directories/shop.lock").exists()
        process = await spare.activate(worker_cgroup)
        assert process is not None
        assert worker_cgroup.pids() == loaded == [process.pid]
        while not control_socket_path(tmp_path, "shop").exists():  # noqa: ASYNC110
            await anyio.sleep(0.01)


async def test_spare_exits_when_the_agent_closes_its_connection(tmp_path: Path) -> None:
    async with spare_in_cgroup(tmp_path) as (spare, base):
        await spare.load()
        assert base.is_populated()
        spare.discard()
        while base.is_populated():  # noqa: ASYNC110
            await anyio.sleep(0.01)
        assert not (tmp_path / "directories/shop.lock").exists()
        assert await spare.activate(Cgroup(base.path / "worker")) is None


async def test_spare_that_fails_to_load_is_not_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spare_worker, "worker_command", lambda run_dir, group: ("false",))
    monkeypatch.setattr(spare_worker, "LOAD_TIMEOUT_SECONDS", 3600)
    async with spare_in_cgroup(tmp_path) as (spare, base):
        await spare.load()
        assert await spare.activate(Cgroup(base.path / "worker")) is None
