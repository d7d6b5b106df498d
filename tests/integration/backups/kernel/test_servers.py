"""Test repositories on real SFTP, S3 and append-only servers."""

import os
import socket
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import anyio
import pytest

from hasys.features.backups.restic import errors
from hasys.features.backups.restic import repository as repository_module
from hasys.features.backups.restic.jobs import View
from hasys.model.snapshots import Snapshot
from tests.support.backups.repositories import connect, create_repository
from tests.support.backups.servers import PASSWORD, Access, append_only_server, s3_server, sftp_server

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.deep,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]


@pytest.mark.parametrize("server", [sftp_server, append_only_server, s3_server])
async def test_backup_and_errors(server: Callable[[Path], AbstractContextManager[Access]], tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.mkdir()
    (data / "file").write_text("content")
    with server(tmp_path) as (location, files):
        repository = connect(location, tmp_path / "the, secrets", files, tmp_path / "cache")
        assert await repository.initialize() == (server is s3_server)
        snapshot = await repository.back_up(Snapshot("", 1e9, "lab", "web"), View({str(data): str(data)}))
        if server is append_only_server:
            with pytest.raises(errors.AccessDenied):
                await repository.forget([snapshot.id])
            assert not os.listdir(tmp_path / "served/locks")
        await repository.check()
        assert await repository.dump(snapshot.id, f"{data}/file") == b"content"
        with pytest.raises(errors.RepositoryMissing) as missing:
            await connect(f"{location.rstrip('/')}/absent/", tmp_path / "absent", files).read_id()
        wrong = {name: text.replace(PASSWORD, "mistyped") for name, text in files.items()} | {"known-hosts": ""}
        with pytest.raises(errors.AccessDenied) as denied:
            await connect(location, tmp_path / "wrong", wrong).initialize()
    with pytest.raises(errors.RepositoryUnreachable) as unreachable:
        await repository.initialize()
    for caught in (missing, denied, unreachable):
        assert "of-the-server" not in str(caught.value)
        assert "mistyped" not in str(caught.value)


async def test_silent_server_holds_up_no_other_repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repository_module, "QUERY_STALL_SECONDS", 5.0)

    async def use_silent(port: int) -> None:
        with pytest.raises(errors.RepositoryUnreachable):
            await connect(f"rest:http://127.0.0.1:{port}/", tmp_path / "secrets").snapshots()

    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(use_silent, silent.getsockname()[1])
            await anyio.wait_readable(silent)
            assert await connect(create_repository(tmp_path / "other"), tmp_path / "secrets").snapshots() == []
