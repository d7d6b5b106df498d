"""Test the search for locks on other servers."""

import fcntl
import struct
import subprocess
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.guard import remote_locks
from hasys.guard.remote_locks import find_reachable_lock, find_remote_lock

NODE, MEMBER, SERVER = "192.0.2.1", "192.0.2.2", "192.0.2.9"


def row(port: int, peer: str, state: str = "01", inode: int = 1) -> str:
    def encode(address: str) -> str:
        return "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", ip_address(address).packed))

    return f"0: {encode(NODE)}:{port:04X} {encode(peer)}:1538 {state} 0:0 0:0 0 0 0 {inode}\n"


def write_process(proc: Path, connection: str, namespace: Path = Path("net:[1]")) -> None:
    process = proc / "7"
    for name in ("fd", "ns", "net"):
        (process / name).mkdir(parents=True)
    (process / "fd/3").symlink_to("socket:[1]")
    (process / "ns/net").symlink_to(namespace)
    (process / "mountinfo").touch()
    (process / "net/tcp").write_text(row(80, "::", "0A", 9) + connection)


@pytest.mark.parametrize(
    ("connection", "expected"),
    [
        pytest.param(row(40000, SERVER), SERVER, id="outgoing"),
        pytest.param(row(40000, "2001:db8::9"), "2001:db8::9", id="IPv6"),
        pytest.param(row(80, SERVER), "", id="incoming"),
        pytest.param(row(40000, f"::ffff:{MEMBER}"), "", id="member"),
        pytest.param(row(40000, NODE), "", id="this machine"),
        pytest.param(row(40000, SERVER, state="08"), "", id="closed by the server"),
        pytest.param(row(40000, SERVER, inode=2), "", id="another process"),
    ],
)
def test_only_an_outgoing_connection_to_another_server_counts(tmp_path: Path, connection: str, expected: str) -> None:
    write_process(tmp_path, connection)
    assert find_remote_lock([6, 7], [MEMBER], tmp_path) == expected


def test_file_counts_only_while_it_is_locked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        (tmp_path / "lock").open("w") as file,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[file.fileno()]) as holder,
    ):
        fcntl.flock(file, fcntl.LOCK_EX)
        assert not find_remote_lock([holder.pid], [])
        monkeypatch.setattr(
            remote_locks.mount_table, "NETWORK_FILE_SYSTEMS", Path("/proc/filesystems").read_text().split()
        )
        assert find_remote_lock([holder.pid], []) == str(tmp_path / "lock")
        fcntl.flock(file, fcntl.LOCK_UN)
        assert not find_remote_lock([holder.pid], [])


@pytest.mark.parametrize(("error", "expected"), [(None, SERVER), (ConnectionRefusedError, SERVER), (TimeoutError, "")])
def test_server_is_reachable_if_it_answers_at_all(tmp_path, monkeypatch, error, expected) -> None:
    monkeypatch.setattr("socket.create_connection", connect := Mock(side_effect=error))
    write_process(tmp_path, row(40000, SERVER) + row(40001, SERVER), Path("/proc/self/ns/net").readlink())
    assert find_reachable_lock([7], [], tmp_path) == expected
    assert [call.args[0] for call in connect.call_args_list] == [(SERVER, 5432)]


def test_server_of_another_network_namespace_counts_as_reachable(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("socket.create_connection", Mock(side_effect=TimeoutError))
    write_process(tmp_path, row(40000, SERVER))
    assert find_reachable_lock([7], [], tmp_path) == SERVER
