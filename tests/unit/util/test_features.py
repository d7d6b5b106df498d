"""Test that a missing feature is told from a broken one."""

import sys
from pathlib import Path

import pytest

import hasys.features
from hasys.model.errors import Refused
from hasys.util.features import Hook, find_all
from tests.support.messages import pattern


def test_missing_feature_is_left_out_or_refused() -> None:
    missing: Hook[object] = Hook("hasys.features.absent.commands:run")
    assert list(find_all([missing, Hook("hasys.util.features:Hook")])) == [Hook]
    with pytest.raises(Refused, match=pattern("features.missing", name="absent")):
        missing.require()


@pytest.mark.parametrize(
    ("module", "source"),
    [
        ("other_part", ""),
        ("part", "import absent_library"),
        ("part", "import hasys.features.absent"),
        ("part", "import hasys.features.broken.other_part"),
        ("part", "from hasys.util import absent_name"),
    ],
)
def test_import_error_in_a_feature_is_raised(
    module: str, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "broken").mkdir()
    (tmp_path / "broken/__init__.py").touch()
    (tmp_path / "broken/part.py").write_text(source)
    monkeypatch.setattr(hasys.features, "__path__", [str(tmp_path)])
    try:
        with pytest.raises(ImportError):
            Hook(f"hasys.features.broken.{module}:run").find()
    finally:
        del sys.modules["hasys.features.broken"], hasys.features.broken


def test_missing_module_of_the_base_is_raised() -> None:
    with pytest.raises(ModuleNotFoundError):
        Hook("hasys.cli.absent:run").find()
