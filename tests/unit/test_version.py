"""Check that the two places that declare the version agree."""

from __future__ import annotations

import tomllib
from pathlib import Path

import hasys


def test_package_version_matches_pyproject() -> None:
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    assert hasys.__version__ == project["version"]
