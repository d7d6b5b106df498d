"""The state with which the store starts after standalone mode, wherever the command was interrupted."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.config import NodeConfig
from hasys.node.standalone import generation, mode
from hasys.resources.ocf_promotable.divergence import DivergedData
from hasys.store.backup_restore import list_groups
from hasys.store.cluster_and_node_object_updates import build_object_sync_command
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership, pack_snapshot
from hasys.store.sites import generations
from hasys.v1 import histories_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.store.backups import config
from tests.support.store.lost_peer import ON_N2, build_machine

__all__ = ["config"]


@pytest.fixture
def log(config: NodeConfig) -> Iterator[LogDirectory]:
    config.data_dir.mkdir()
    with closing(LogDirectory(config.data_dir)) as directory:
        yield directory


def write_log(config: NodeConfig, log: LogDirectory) -> None:
    machine, members = build_machine(ON_N2), Membership(config.members)
    command = build_object_sync_command(config, machine)
    assert command is not None
    machine.apply(21, command.SerializeToString())
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    status = next(obj.cluster.status for obj in state.objects if obj.HasField("cluster"))
    status.home = ""
    state.objects.add(replicated_directory={"metadata": {"name": "files", "group": "web"}})
    snapshot = pack_snapshot(members, state.SerializeToString())
    generations.schedule_generation(log, members, histories_pb2.History(index=21, term=1, snapshot=snapshot))
    generations.run_pending_transition(log)


def start_store(config: NodeConfig, log: LogDirectory) -> tuple[int, list[str]]:
    """Return the generation, and the nodes whose directories count."""
    generations.run_pending_transition(log)
    machine, _, members = generations.replay_log(log, config)
    ((_, group, _),) = list_groups(store_pb2.Snapshot.FromString(machine.snapshot()))
    return members.current.generation, sorted(group.record.directories.members)


def test_data_prevails_before_hasys_can_start(
    config: NodeConfig, log: LogDirectory, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    write_log(config, log)
    monkeypatch.setattr(mode, "systemd", Mock(UNIT_DIR=tmp_path))
    monkeypatch.setattr(mode, "is_service_installed", lambda _: True)
    monkeypatch.setattr(mode.shutdown, "list_node_units", Mock(side_effect=InterruptedError))
    with pytest.raises(InterruptedError):
        mode.leave(config, mode.Record(groups=("web",)), ["web"])
    assert (config.standalone_marker.exists(), start_store(config, log)) == (False, (1, ["n1"]))


@pytest.mark.parametrize(("groups", "expected"), [([], (0, ["n1", "n2"])), (["web"], (1, ["n1"]))])
def test_repeated_command_replaces_the_decision(
    config: NodeConfig, log: LogDirectory, groups: list[str], expected: tuple[int, list[str]]
) -> None:
    write_log(config, log)
    assert generation.schedule(config, ["web"])
    generation.schedule(config, groups)
    assert start_store(config, log) == expected


def test_remote_site_takes_over(config: NodeConfig, log: LogDirectory) -> None:
    config = replace(config, members=(replace(config.members[0], site="dr", copies=True), config.members[1]))
    write_log(config, log)
    assert generation.schedule(config, ["web"])
    assert start_store(config, log) == (1, ["n1"])


def test_missing_log_leaves_the_decision_to_the_recovery(config: NodeConfig, log: LogDirectory) -> None:
    assert not generation.schedule(config, ["web"])


def test_redis_is_quarantined_before_it_follows_another_primary(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    obj = pb.Object(
        ocf_resource={
            "metadata": {"group": "web", "uid": "u"},
            "spec": {"agent": "ocf:heartbeat:redis", "promotable": True},
        }
    )
    services, state = (
        Mock(node="n1", data_directory=config.data_dir / "promotable"),
        Mock(instance=lambda _: Mock(term=0), record=Mock(primary="n2")),
    )
    data = DivergedData(services, Mock(resource=obj.ocf_resource), state)
    assert not asyncio.run(data.is_at_risk())
    monkeypatch.setattr(mode, "systemd", Mock(UNIT_DIR=tmp_path))
    monkeypatch.setattr(mode, "is_service_installed", lambda _: True)
    monkeypatch.setattr(mode.shutdown, "list_node_units", lambda _: [])
    monkeypatch.setattr(mode.persistent_object_cache, "read_objects", lambda _: [obj])
    mode.leave(config, mode.Record(groups=("web",)), [])
    assert asyncio.run(data.is_at_risk())
