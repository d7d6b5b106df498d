"""Test which node may back up a group."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from hasys.features.backups.agent.backups.host import AgentHost
from hasys.features.backups.agent.backups.interfaces import BackupRequest, Duty
from hasys.model.errors import Refused, Unavailable
from hasys.model.placement_records import Phase
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern
from tests.support.stored_data import reported_directory

NODES = ("n1", "n2")


def host_on(
    node: str, *, has_leader: bool = True, holder: str = "n1", lives: str = "1,1", lost: str = "", **status: Any
) -> AgentHost:
    """``lives`` has the incarnation that each node reports. The in-sync set names "1" for both."""
    in_sync_set = {"members": dict.fromkeys(NODES, "1"), "writer": "n1"}
    group = pb.Group(
        metadata={"name": "web"},
        spec={"nodes": [{"name": name} for name in NODES], "backup": {"repository": "/backups", "secrets": "a"}},
        status={"assignment": {"node": "n1"}, "directories": in_sync_set, **status},
    )
    states = {name: "Lost" if name == lost else "Ready" for name in NODES}
    objects = [pb.Object(node={"metadata": {"name": name}, "status": {"state": states[name]}}) for name in NODES]
    directory = reported_directory("web", **dict(zip(NODES, lives.split(","), strict=True)))
    objects += pb.Object(group=group), pb.Object(replicated_directory=directory)
    cache, nowhere = ObjectCache(node), SimpleNamespace(path=Path("/dev/null/a"), data_dir=Path("/dev/null"))
    cache.apply(WatchBatch([(obj, False) for obj in objects], synced=True))
    groups = {"web": SimpleNamespace(local_phase=Phase.RUNNING if node == holder else None)}
    guard = SimpleNamespace(has_leader=has_leader)
    agent: Any = SimpleNamespace(node=node, cache=cache, config=nowhere, cgroup=nowhere, guard=guard, groups=groups)
    return AgentHost(agent, group)


@pytest.mark.parametrize(
    ("state", "duties"),
    [
        ({}, [Duty.FALLBACK, Duty.FIRST]),
        ({"directories": {"members": {"n1": "1"}}}, [Duty.FIRST, Duty.NONE]),
        ({"directories": {}}, [Duty.FIRST, Duty.NONE]),
        ({"lives": "1,rebooted"}, [Duty.FIRST, Duty.NONE]),
        ({"lives": "1,rebooted", "lost": "n1"}, [Duty.FALLBACK, Duty.FIRST]),
        ({"lives": "rebooted,rebooted"}, [Duty.FALLBACK, Duty.FIRST]),
        ({"lives": ","}, [Duty.FALLBACK, Duty.FIRST]),
        ({"has_leader": False}, [Duty.FIRST, Duty.NONE]),
        ({"has_leader": False, "holder": "n2"}, [Duty.NONE, Duty.FIRST]),
        ({"assignment": {}, "holder": ""}, [Duty.WATCH, Duty.NONE]),
        ({"assignment": {"stopped": True}, "holder": ""}, [Duty.NONE, Duty.NONE]),
    ],
)
def test_duties(state: dict[str, Any], duties: list[Duty]) -> None:
    assert [host_on(node, **state).find_duty() for node in NODES] == duties


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("state", "code"),
    [
        ({"directories": {"members": {"n1": "1"}}}, "group_backup.replica_not_current"),
        ({"directories": {}}, "group_backup.replica_not_current"),
        ({"lives": "1,rebooted"}, "group_backup.replica_not_current"),
        ({"has_leader": False}, "group_backup.replica_not_current"),
        ({"restore": {"unfinished": True}}, "group_backup.restore_unfinished"),
    ],
)
async def test_doubtful_replica_is_not_backed_up(state: dict[str, Any], code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)):
        await host_on("n2", **state).take_snapshot(BackupRequest(), [], lambda *_: None)


@pytest.mark.anyio
async def test_status_has_what_cannot_be_reported(tmp_path: Path) -> None:
    host, store = host_on("n1", has_leader=False), AsyncMock()
    agent: Any = host._agent
    agent.config.run_dir, agent.store, agent.reporter = tmp_path, store, Reporter(store, "n1")
    store.report_backups.side_effect = [Unavailable(), None]
    host.record_event("GroupBackupFailed", "full")
    with pytest.raises(Unavailable):
        await host.report(pb.GroupBackupStatus(failure="full"))
    assert agent.reporter.unsent_backups == {"web": pb.GroupBackupStatus(failure="full", node="n1")}
    assert [event.reason for event in agent.reporter.outbox.list_events()] == ["GroupBackupFailed"]

    await host.report(pb.GroupBackupStatus(failure="full"))
    assert not agent.reporter.unsent_backups
