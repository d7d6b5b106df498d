"""Fixtures that select the Debian releases and the packages for ``make install-test``."""

import os
import platform
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests import ROOT
from tests.e2e.install import root_filesystems
from tools.packages.deb import ARCHITECTURES


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", action="append", choices=root_filesystems.SUITES, help="Debian release; default: each")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "suite" in metafunc.fixturenames:
        metafunc.parametrize(
            "suite", metafunc.config.getoption("--suite", None) or root_filesystems.SUITES, scope="module"
        )


@pytest.fixture(scope="session")
def packages() -> Sequence[Path]:
    """Return the packages that ``make packages`` built."""
    directory = Path(os.environ.get("HASYS_PACKAGES", ROOT / "dist"))
    debs = sorted(directory.glob(f"hasys_*_{ARCHITECTURES[platform.machine()]}.deb"))
    if not debs:
        pytest.skip(f"no package in {directory}: make packages")
    return debs


@pytest.fixture(scope="session")
def newer_package(packages: Sequence[Path], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the same package rebuilt with a higher version."""
    directory = tmp_path_factory.mktemp("newer")
    subprocess.run(["dpkg-deb", "--raw-extract", str(packages[0]), str(directory / "tree")], check=True)
    control = directory / "tree/DEBIAN/control"
    control.write_text(re.sub(r"^(Version: .*)$", r"\1+next", control.read_text("utf-8"), flags=re.MULTILINE), "utf-8")
    subprocess.run(["dpkg-deb", "-Zgzip", "-z1", "--build", str(directory / "tree"), str(directory)], check=True)
    return next(directory.glob("*.deb"))


@pytest.fixture(scope="module")
def rootfs(suite: str, packages: Sequence[Path]) -> Path:
    """Return the root file system of a bare machine of the selected release."""
    return root_filesystems.ensure_rootfs(suite, packages)
