"""The names of static files come from anonymous requests."""

from pathlib import Path

import pytest

from hasys.manager.routes import _find_file


@pytest.mark.parametrize("name", [r"\\server\share\a.js", "C:a.js", "\0C:a.js"])
def test_name_with_a_windows_drive_or_server_is_not_looked_up(tmp_path: Path, name: str) -> None:
    (tmp_path / name.replace("\0", "")).touch()
    assert _find_file(tmp_path, name) is None
