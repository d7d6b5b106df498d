"""Tests that the disk cache keeps monitors for fencing, and that they do not run from it."""

from pathlib import Path
from unittest.mock import MagicMock

import pytest

from hasys.api.schema.kinds import wrap
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.persistent_object_cache import DiskCache, read
from hasys.reconciler.groups.fence_plan_builder import restart_command_entries
from hasys.reconciler.monitoring.monitor_manager import MonitorManager
from hasys.v1 import objects_pb2 as pb


@pytest.fixture
def cache() -> ObjectCache:
    group, monitor = pb.Group(), pb.Monitor()
    group.metadata.name = "web"
    group.spec.nodes.add(name="n1")
    monitor.metadata.group, monitor.metadata.name = "web", "page"
    monitor.spec.restart.command.append("/usr/local/bin/restart-web")
    cache = ObjectCache()
    cache.apply(WatchBatch([(wrap(group), False), (wrap(monitor), False)], synced=True))
    return cache


def test_plan_from_the_disk_cache_covers_restart_commands(tmp_path: Path, cache: ObjectCache) -> None:
    path, cleaner, restored = tmp_path / "last-known", MagicMock(), ObjectCache()
    path.write_bytes(DiskCache(path, cache)._serialize())
    batch = read(path)
    assert batch is not None
    restored.apply(batch)
    assert restart_command_entries(restored, cleaner, "web") == restart_command_entries(cache, cleaner, "web") != ()


@pytest.mark.parametrize("serving_epoch", [0, 1])
def test_monitors_from_the_disk_cache_run_only_where_their_group_serves(
    cache: ObjectCache, serving_epoch: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache.stale = True
    for monitor in cache.monitors("web").values():
        monitor.spec.on = monitor.spec.All
    monkeypatch.setattr("hasys.reconciler.monitoring.monitor_manager.HostMetrics", MagicMock())
    monkeypatch.setattr(MonitorManager, "_start", start := MagicMock())
    MonitorManager(MagicMock(node="n1", cache=cache), MagicMock(), MagicMock()).reconcile("web", serving_epoch)
    assert start.called is bool(serving_epoch)
