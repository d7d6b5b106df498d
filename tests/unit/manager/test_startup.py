"""A manager that starts keeps what it knew about its clusters."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from hasys.cli.folders import write_client_folder
from hasys.cli.pki import Authority
from hasys.manager.database import Database
from hasys.manager.home import Home
from hasys.manager.serving import Manager, Settings
from hasys.manager.telling.book import Book
from hasys.manager.telling.contacts import Vault
from tests.ports import free_port
from tests.unit.manager.telling.happenings import MONDAY, event

pytestmark = pytest.mark.anyio


async def test_open_alerts_and_the_position_in_the_events_survive_a_start(database: Database, tmp_path: Path) -> None:
    home, vault, authority = Home(tmp_path / "home"), Vault(tmp_path / "key"), Authority.create("shop", "1")
    home.make()
    servers = [f"127.0.0.1:{free_port()}"]
    write_client_folder(home.clusters / "shop", authority, authority.issue_manager("office"), "shop", servers)
    before = Book(database, vault)
    before.learn("shop", "shop", [event("GroupFailed")], MONDAY, 0.0)
    await before.write()

    async with Manager(Settings(home), database, vault, {}).running():
        await asyncio.sleep(0)  # the notification loop takes its first turn

    after = Book(database, vault)
    await after.load()
    assert after.followed == before.followed
    assert list(after.troubles("shop", "web")) == ["GroupFailed Group/web"]
