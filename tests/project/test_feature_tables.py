"""Check the names by which the base reaches the features. Neither the import contracts nor mypy can see them."""

import re
from importlib import import_module
from pkgutil import resolve_name

import pytest

from hasys.util import features
from tests import ROOT

TABLES = re.findall(r"^- :mod:`([\w.]+)`", features.__doc__ or "", re.M)
FEATURE_NAME = re.compile(r'"(hasys\.(?:features|manager)\.[\w.:]+)"')
STUB = re.compile(r'"""(Former name of|Run) :mod:')


def _names_by_module() -> dict[str, list[str]]:
    """Return the names of features' code in each module of the base, except in those that only keep a former name."""
    paths = (path for path in (ROOT / "hasys").rglob("*.py") if "_pb2" not in path.name)
    sources = {".".join(path.relative_to(ROOT).with_suffix("").parts): path.read_text("utf-8") for path in paths}
    return {
        module: names
        for module, source in sources.items()
        if not features.package_of(module) and not STUB.match(source) and (names := FEATURE_NAME.findall(source))
    }


def test_only_the_tables_name_a_feature() -> None:
    assert sorted(_names_by_module()) == sorted(TABLES)


@pytest.mark.parametrize("table", TABLES)
def test_every_entry_exists(table: str) -> None:
    with open(str(import_module(table).__file__), encoding="utf-8") as file:
        names = FEATURE_NAME.findall(file.read())
    assert names
    assert [name for name in names if resolve_name(name) is None] == []
