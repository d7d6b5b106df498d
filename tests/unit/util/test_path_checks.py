"""Test that the code which manages data does not take an I/O error for a missing file."""

import errno
import re
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from hasys.guard.socket_server import SocketServer
from hasys.util.files import is_directory, is_regular_file, nearest_existing, path_exists
from tests import ROOT

CHECKS = (path_exists, is_directory, is_regular_file)
PACKAGES = ("store", "guard", "directories", "resources/postgresql", "reconciler/replicas", "config/state")


def test_kinds_of_paths(tmp_path: Path) -> None:
    (file := tmp_path / "file").touch()
    results = [[check(path) for check in CHECKS] for path in (tmp_path, file, file / "below", tmp_path / "missing")]
    assert results == [[True, True, False], [True, False, True], [False] * 3, [False] * 3]


@pytest.mark.parametrize("check", [*CHECKS, nearest_existing])
def test_io_error_is_raised(tmp_path: Path, check: Callable[[Path], object]) -> None:
    with patch("os.stat", side_effect=OSError(errno.EIO, "broken")), pytest.raises(OSError, match="broken"):
        check(tmp_path)


@pytest.mark.parametrize("package", PACKAGES)
def test_methods_that_hide_errors_are_not_used(package: str) -> None:
    """The guard's ``StateFile`` has a method of the same name."""
    files = (ROOT / "hasys" / package).rglob("*.py")
    call = re.compile(rb"(?<!state_file)(?<!guard)\.(exists|is_dir|is_file)\(\)")
    assert [file.name for file in files if call.search(file.read_bytes())] == []


def test_io_error_does_not_end_the_checks_of_the_guard_socket(tmp_path: Path) -> None:
    server = Mock(_path=tmp_path, **{"loop.now.return_value": 0.0, "_listen.side_effect": OSError(errno.EIO, "broken")})
    with patch("os.stat", side_effect=OSError(errno.EIO, "broken")):
        SocketServer._rebind_if_socket_removed(server)
    server.loop.call_at.assert_called_once()
