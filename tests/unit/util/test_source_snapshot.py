"""Test that a late import gets the version that the process started with, whatever an upgrade does to the files."""

import compileall
import shutil
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from importlib.machinery import SourceFileLoader
from pathlib import Path

import pytest

from hasys.util.source_snapshot import SourceSnapshot


def install(root: Path, version: str) -> None:
    (root / "kinds/disk").mkdir(parents=True, exist_ok=True)
    for package in (".", "kinds", "kinds/disk"):
        (root / package / "__init__.py").touch()
    (root / "kinds/disk/driver.py").write_text(f"VERSION = {version!r}\n")
    compileall.compile_dir(root, quiet=2, force=True)


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    install(tmp_path / "product", "old")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "meta_path", [SourceSnapshot(import_module("product"), ["kinds"]), *sys.meta_path])
    yield tmp_path / "product"
    for name in [name for name in sys.modules if name.partition(".")[0] == "product"]:
        del sys.modules[name]


UPGRADES: dict[str, Callable[[Path], object]] = {
    "replaced": lambda root: install(root, "new"),
    "moved": lambda root: (root / "kinds/disk").rename(root / "kinds/volume"),
    "removed": shutil.rmtree,
    "half written": lambda root: (root / "kinds/disk/driver.py").write_text("VERSION = 'n"),
    "bytecode cut short": lambda root: [path.write_bytes(path.read_bytes()[:20]) for path in root.rglob("*.pyc")],
}


@pytest.mark.parametrize("upgrade", UPGRADES)
def test_late_import_gets_old_version(root: Path, upgrade: str) -> None:
    UPGRADES[upgrade](root)
    assert import_module("product.kinds.disk.driver").VERSION == "old"


def test_late_import_without_snapshot_gets_new_version(root: Path) -> None:
    del sys.meta_path[0]
    install(root, "new")
    assert import_module("product.kinds.disk.driver").VERSION == "new"


def test_unchanged_module_is_not_compiled_again(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SourceFileLoader, "source_to_code", lambda *_: pytest.fail("compiled"))
    assert import_module("product.kinds.disk.driver").__file__ == str(root / "kinds/disk/driver.py")
