"""Test the search for the libraries that PostgreSQL's settings name."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.resources.postgresql.configuration import validation


def test_long_lists_are_not_multiplied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "lib").mkdir()
    (tmp_path / "lib/plpgsql.so").touch()
    cluster, checked, is_file = Mock(data=tmp_path, bin_dir=tmp_path / "bin"), [], Path.is_file
    monkeypatch.setattr(Path, "is_file", lambda path: checked.append(path) or is_file(path))
    values = {
        "dynamic_library_path": "".join(f"missing{number}:{'./' * number}:" for number in range(50)) + "$libdir",
        "shared_preload_libraries": "plpgsql," * 50 + "$libdir/plpgsql",
    }
    assert validation._find_missing_file(cluster, values) == ""
    assert len(checked) <= 6
    assert "absent" in validation._find_missing_file(cluster, {**values, "archive_library": "absent"})
