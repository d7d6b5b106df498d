"""Tests that the manager keeps its stored notification state about its clusters when it starts."""

import asyncio
from pathlib import Path

import pytest

from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.notifications.state import NotificationState
from hasys.manager.server import Manager, ManagerSettings
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.cluster_directory import write_client_dir
from tests.support.manager.notifications.event_builders import MONDAY, event
from tests.support.ports import free_port

pytestmark = pytest.mark.anyio


async def test_open_alerts_and_event_cursor_survive_startup(database: Database, tmp_path: Path) -> None:
    data_dir, vault, ca = (
        DataDirectory(tmp_path / "home"),
        SecretCipher(tmp_path / "key"),
        CertificateAuthority.create("shop", "1"),
    )
    data_dir.create()
    servers = [f"127.0.0.1:{free_port()}"]
    write_client_dir(data_dir.clusters_dir / "shop", ca, ca.issue_manager_certificate("office"), "shop", servers)
    before = NotificationState(database, vault)
    before.add_events("shop", "shop", [event("GroupFailed")], MONDAY, 0.0)
    await before.flush()

    async with Manager(ManagerSettings(data_dir), database, vault, {}).running():
        await asyncio.sleep(0)  # Let the notification loop run its first pass.

    after = NotificationState(database, vault)
    await after.load()
    assert after.cursors == before.cursors
    assert list(after.open_problems("shop", "web")) == ["GroupFailed Group/web"]
