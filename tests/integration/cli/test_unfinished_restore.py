"""Tests for the status after ``hasys cluster restore --all-members`` has stopped a member and died."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused, Unavailable
from hasys.node.recovery import running_cluster_restore
from hasys.store.backup_restore import restore
from hasys.store.main import Store
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.store.backups import config, make_backup

__all__ = ["config"]

REMEDY = "hasys cluster restore /root/demo.backup"
ADVICE = "hasys cluster restore /root/demo.backup"


@pytest.fixture
def member(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch) -> NodeConfig:
    """Return the member n1, during whose stop the command has died."""
    config = replace(load(cluster_dir / "n1"), cluster_id="test-cluster", run_dir=cluster_dir)
    config.data_dir.mkdir(exist_ok=True)
    monkeypatch.setenv("HASYS_CONTEXT", str(cluster_dir / "client" / "client.yaml"))
    monkeypatch.setattr(running_cluster_restore, "_inspect_cluster", AsyncMock(return_value=([], [], ())))
    monkeypatch.setattr(running_cluster_restore.systemd_unit_installer, "stop_service", Mock(side_effect=SystemExit))
    with pytest.raises(SystemExit):
        running_cluster_restore.restore_all_members(make_backup(config), config, REMEDY, print, print, print)
    return config


@pytest.mark.usefixtures("member")
def test_status_names_the_remedy_unless_the_cluster_has_a_quorum(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.engine.elect(None)
    assert ADVICE in hasys("status").output
    assert json.loads(hasys("status", "-o", "json").stdout)["cluster"]["unfinishedCommands"][0]["remedy"] == REMEDY
    simulated.engine.elect("w")
    assert ADVICE not in hasys("status").output
    simulated.fail_requests(Unavailable("no server"))
    assert ADVICE in hasys("status").output


def test_failed_stop_leaves_no_record(member: NodeConfig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.util.role_lock.RoleLock.is_held", lambda lock: True)
    running_cluster_restore.systemd_unit_installer.stop_service.side_effect = Refused("denied")
    with pytest.raises(Refused):
        running_cluster_restore.restore_all_members(make_backup(member), member, REMEDY, print, print, print)
    assert not member.restore_remedy_file.exists()


def test_store_removes_the_record_once_it_has_a_quorum(member: NodeConfig, config: NodeConfig) -> None:
    async def lead() -> None:
        engine, changed = Store(member).engine, asyncio.Event()
        assert member.restore_remedy_file.exists()
        engine.on_change(changed.set)
        task = asyncio.create_task(engine.run())
        while engine.leadership_proof() is None:
            changed.clear()
            await changed.wait()
        task.cancel()

    member = replace(config, data_dir=member.data_dir, lease_secret=member.lease_secret, node_secret=member.node_secret)
    restore(member, make_backup(member))
    asyncio.run(lead())
    assert not member.restore_remedy_file.exists()
