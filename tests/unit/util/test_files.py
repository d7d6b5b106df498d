"""Tests for atomic file replacement and for reading settings files."""

import fcntl
import os
import signal
import stat
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from hasys.linux import selinux
from hasys.util.files import (
    read_or_empty,
    read_regular,
    read_text,
    replace_file,
    replace_files,
    replace_symlink,
    replacing,
)
from tests.support.fake_selinux import FakeSelinux, label
from tests.support.full_disk import limit_file_size
from tests.support.messages import pattern


@pytest.mark.parametrize("read", [read_regular, read_text])
def test_pipe_and_device_are_refused_without_blocking(tmp_path: Path, read: Callable[[Path], object]) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    for path in (pipe, Path("/dev/zero")):
        with pytest.raises(OSError, match=pattern("files.not_regular")) as error:
            read(path)
        assert error.value.filename == str(path)
        assert read_or_empty(path) == b""
    (link := tmp_path / "masked").symlink_to(os.devnull)
    assert not read(link)


def test_file_above_the_limit_is_not_returned_in_part(tmp_path: Path) -> None:
    (path := tmp_path / "file").write_bytes(b"abc")
    assert (read_regular(path, 3), read_or_empty(path), read_or_empty(path, 2)) == (b"abc", b"abc", b"")
    with pytest.raises(OSError, match=pattern("files.too_large")):
        read_regular(path, 2)


def test_file_under_a_lease_is_read_once_its_holder_gives_way(tmp_path: Path) -> None:
    (path := tmp_path / "file").write_bytes(b"abc")
    with path.open("r+b") as holder:
        previous = signal.signal(signal.SIGIO, lambda *_: fcntl.fcntl(holder, fcntl.F_SETLEASE, fcntl.F_UNLCK))
        try:
            fcntl.fcntl(holder, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            assert read_or_empty(path) == b"abc"
        finally:
            signal.signal(signal.SIGIO, previous)


def test_replace_file_sets_content_and_mode(tmp_path: Path) -> None:
    path = tmp_path / "state"
    replace_file(path, b"old", 0o644)
    replace_file(path, b"new")
    assert (path.read_bytes(), stat.S_IMODE(path.stat().st_mode)) == (b"new", 0o600)
    assert [p.name for p in tmp_path.iterdir()] == ["state"]


def test_replace_files_changes_nothing_when_one_file_does_not_fit(tmp_path: Path) -> None:
    paths = [tmp_path / name for name in ("key", "certificate")]
    replace_files(dict.fromkeys(paths, (b"old", 0o600)))
    with limit_file_size(8), pytest.raises(OSError, match="File too large"):
        replace_files({paths[0]: (b"new", 0o600), paths[1]: (b"new and long", 0o600)})
    assert [path.read_bytes() for path in paths] == [b"old", b"old"]
    assert len(list(tmp_path.iterdir())) == 2


def test_symlink_at_temporary_path_is_not_followed(tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.write_text("precious")
    (tmp_path / ".state.hasys-new").symlink_to(victim)
    replace_file(tmp_path / "state", b"x")
    assert victim.read_text() == "precious"


@pytest.mark.parametrize("durable", [True, False])
def test_file_is_complete_when_it_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, durable: bool) -> None:
    path, synced = tmp_path / "state", []
    owner = (12, 34) if os.geteuid() == 0 else (os.geteuid(), os.getegid())

    def describe(target: int | Path) -> tuple[int, ...]:
        status = os.stat(target)
        return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode), status.st_size

    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append((describe(descriptor), path.exists())))
    replace_file(path, b"new", 0o664, owner=owner, durable=durable)
    assert describe(path) == (*owner, 0o664, 3)
    assert synced == ([(describe(path), False), (describe(tmp_path), True)] if durable else [])


def test_interrupted_replacement_leaves_only_old_file(tmp_path: Path) -> None:
    replace_file(tmp_path / "state", b"old")
    with pytest.raises(KeyboardInterrupt), replacing(tmp_path / "state"):
        raise KeyboardInterrupt
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"old"]


def test_writer_does_not_publish_incomplete_file_of_another(tmp_path: Path) -> None:
    path, first = tmp_path / "state", ExitStack()
    replace_file(path, b"old")
    first.enter_context(replacing(path)).write(b"first")
    with replacing(path) as second:
        with pytest.raises(OSError, match="busy"):
            first.close()
        assert path.read_bytes() == b"old"
        second.write(b"second")
    assert path.read_bytes() == b"second"


def test_file_with_longest_possible_name_is_replaced(tmp_path: Path) -> None:
    replace_file(tmp_path / ("가" * 85), b"new")
    assert (tmp_path / ("가" * 85)).read_bytes() == b"new"


def test_replace_symlink_does_not_follow_old_link(tmp_path: Path) -> None:
    replace_symlink(tmp_path / "link", tmp_path)
    replace_symlink(tmp_path / "link", Path("missing"), owner=(os.geteuid(), os.getegid()))
    assert [path.readlink() for path in tmp_path.iterdir()] == [Path("missing")]


def test_replacement_keeps_selinux_label(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    system, path = FakeSelinux(monkeypatch, tmp_path), tmp_path / ".my.cnf"
    system.policy[str(path)] = label("mysqld_home_t")
    replace_file(path, b"1", policy_label=True)
    system.policy[str(path)] = label("etc_t")
    replace_file(path, b"2")
    replace_files({path: (b"3", 0o600)})
    replace_file(path, b"4", policy_label=True)
    assert selinux.label_of(path) == label("mysqld_home_t")


def test_read_text_ignores_byte_order_mark(tmp_path: Path) -> None:
    (tmp_path / "node.yaml").write_bytes("cluster: demo\r\n".encode("utf-8-sig"))
    assert read_text(tmp_path / "node.yaml") == "cluster: demo\n"
