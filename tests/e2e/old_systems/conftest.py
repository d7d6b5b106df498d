"""A copy of the source whose C extension and libraries need nothing newer than glibc 2.28."""

import compileall
import shutil
import subprocess
import sysconfig
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests import ROOT
from tests.e2e.vm.vmlab.bullseye import PYTHON, PYTHON_PREFIX

SYSROOT = Path("/opt/hasys-tests/glibc/2.28/x86_64-conda-linux-gnu/sysroot")
"""tools/glibc.sh installs it."""
LIBRARIES = Path(sysconfig.get_path("purelib"))


@dataclass(frozen=True)
class PortableSource:
    """The copy. The Python in ``PYTHON_PREFIX`` runs it."""

    directory: Path

    @property
    def python_path(self) -> str:
        return f"{self.directory}:{PYTHON_PREFIX}/portable:{LIBRARIES}"


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> PortableSource:
    if not SYSROOT.is_dir() or not PYTHON_PREFIX.is_dir():
        pytest.skip("needs what 'make old-systems' installs")
    directory = tmp_path_factory.mktemp("source")
    for name in ("hasys", "witness", "tests"):
        shutil.copytree(ROOT / name, directory / name, ignore=shutil.ignore_patterns("*.so", "__pycache__", "e2e"))
    shutil.copy(ROOT / "pyproject.toml", directory)
    for name in ("hasys", "tests/support"):  # A guest mounts the copy read-only, and compiles slowly.
        compileall.compile_dir(directory / name, quiet=2)
    native = directory / "hasys/directories/native"
    compiler = ["cc", f"--sysroot={SYSROOT}", f"-B{SYSROOT}/usr/lib64", f"-L{SYSROOT}/lib64", f"-L{SYSROOT}/usr/lib64"]
    options = ["-shared", "-fPIC", "-O1", "-pthread", "-Wall", "-Werror", f"-I{PYTHON_PREFIX}/include/{PYTHON.name}"]
    subprocess.run([*compiler, *options, *native.glob("*.c"), "-o", native / "_native.abi3.so"], check=True)
    return PortableSource(directory)
