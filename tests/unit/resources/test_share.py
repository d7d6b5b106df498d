"""Test what happens to the client state of the kernel's NFS server when a share stops.

tests/e2e/vm/test_share.py uses a real server.
"""

from pathlib import Path

import pytest

from hasys.model import mount_table
from hasys.model.errors import Refused
from hasys.resources import share
from hasys.resources.driver import PermanentError
from hasys.resources.share import NfsExporter
from hasys.util.files import exclusive_lock, replace_file
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
OPEN_STATE = '- 0x01: {{ type: open, access: rw, deny: --, superblock: "{}:12", filename: "plan" }}\n'
MOUNTINFO = """1 0 0:20 / / rw - overlay root rw
2 1 8:16 / /srv/data rw - ext4 /dev/sdb rw
3 1 0:59 / /srv/data rw - fuse hasys rw
"""


@pytest.fixture
def anyio_backend() -> str:
    """Use real time, because the kernel is queried in a thread."""
    return "asyncio"


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> NfsExporter:
    """Return an exporter with two clients.

    Client 1 has a file of the share open, and client 2 a file of the disk below.
    """
    monkeypatch.setattr(NfsExporter, "NFSD_DIR", tmp_path)
    monkeypatch.setattr(NfsExporter, "FLOATING_SERVER_FILE", tmp_path / "moves")
    monkeypatch.setattr("hasys.resources.share.mount_table", lambda: mount_table.parse_mountinfo(MOUNTINFO))
    (tmp_path / "threads").write_text("8\n")
    for client, device in (("1", "00:3b"), ("2", "08:10")):
        (tmp_path / "clients" / client).mkdir(parents=True)
        (tmp_path / "clients" / client / "states").write_text(OPEN_STATE.format(device))
    return NfsExporter(pb.ShareSpec(path="/srv/data/plans"), "uid")


def expired_clients(directory: Path) -> list[str]:
    return [ctl.parent.name for ctl in directory.glob("clients/*/ctl") if ctl.read_text() == "expire\n"]


async def test_stationary_server_expires_clients_with_open_files_on_share(server: NfsExporter, tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server, "_run", _missing_program)
        await server.close(force=False)
    assert (expired_clients(tmp_path), (tmp_path / "threads").read_text()) == (["1"], "8\n")


@pytest.mark.parametrize(("force", "threads"), [(False, "8\n"), (True, "0\n")])
async def test_server_that_moves_with_share_expires_no_clients(
    server: NfsExporter, tmp_path: Path, force: bool, threads: str
) -> None:
    (tmp_path / "moves").write_text("/srv/data/plans\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server, "_run", _missing_program)
        await server.close(force=force)
    assert (expired_clients(tmp_path), (tmp_path / "threads").read_text()) == ([], threads)


async def _missing_program(*_argv: str) -> str:
    raise PermanentError("not installed")


def test_smb_shares_do_not_rewrite_their_index_concurrently(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def replace_if_locked(path: Path, content: bytes, mode: int) -> None:
        if path.name == "smb.conf":
            with pytest.raises(Refused), exclusive_lock(tmp_path / "smb", "another share holds the lock"):
                pass
        replace_file(path, content, mode)

    monkeypatch.setattr(share, "replace_file", replace_if_locked)
    first, second = (share.SmbExporter(pb.ShareSpec(path="/srv"), group, "files", tmp_path) for group in "ab")
    first._write_config()
    second._write_config()
    first._remove_config()
    assert (tmp_path / "smb.conf").read_text() == f"include = {tmp_path}/smb/b.files.conf\n"
