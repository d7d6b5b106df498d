"""Check what the drivers do when a program that may run for a long time never ends."""

import os
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.resources.postgresql import hung_disk_probe, unlogged_table_preservation
from hasys.resources.postgresql.upgrade import catalog_facts
from hasys.util.commands import CommandTimeout, IdleTimeout

pytestmark = pytest.mark.anyio
SHORT_TIMEOUT = IdleTimeout(0.05)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def stalled_program(tmp_path: Path) -> str:
    os.mkfifo(tmp_path / "input")
    program = tmp_path / "program"
    program.write_text(f"#!/bin/sh\nread line <{tmp_path}/input\n")
    program.chmod(0o755)
    return str(program)


async def test_promotion_continues_after_stalled_reindex(
    stalled_program: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(unlogged_table_preservation, "REINDEX_TIMEOUT_SECONDS", SHORT_TIMEOUT)
    cluster = Mock(version=17, program=lambda _: stalled_program, threads=Mock(run=AsyncMock(return_value=[1, 2])))
    session = Mock(query_value=AsyncMock(side_effect=["shop", "maps"]))
    server = Mock(cluster=cluster, session=session, login_role="postgres")
    await unlogged_table_preservation.restore_unlogged_after_promotion(server)
    assert "database shop; run REINDEX" in caplog.text
    assert "database maps; run REINDEX" in caplog.text


async def test_stalled_client_of_major_upgrade_fails(stalled_program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog_facts, "CLIENT_TIMEOUT", SHORT_TIMEOUT)
    cluster = Mock(version=17, threads=Mock(run=AsyncMock(return_value=[stalled_program])))
    with pytest.raises(CommandTimeout, match="made no progress"):
        await catalog_facts.run_client(Mock(cluster=cluster, password=""), "127.0.0.1", "vacuumdb")


async def test_timeout_of_disk_probe_is_no_response(monkeypatch: pytest.MonkeyPatch) -> None:
    run = AsyncMock(side_effect=[(None, ""), (0, "")])
    monkeypatch.setattr("hasys.util.async_commands.CommandRunner.run", run)
    await hung_disk_probe.WriteProbe(Mock())._write_to_disk("/data")
    assert run.await_count == 2
