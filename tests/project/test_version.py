"""Check that the two places that declare the version agree."""

from __future__ import annotations

import tomllib

import hasys
from tests import ROOT


def test_package_version_matches_pyproject() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert hasys.__version__ == project["version"]
