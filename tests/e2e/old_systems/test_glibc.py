"""Test hasys against a real glibc 2.28, which every Python process of these tests gets through that glibc's loader."""

import re
import subprocess
from pathlib import Path

import pytest

from tests import ROOT
from tests.e2e.old_systems.conftest import SYSROOT, PortableSource
from tests.e2e.vm.vmlab.bullseye import PYTHON, PYTHON_PREFIX

pytestmark = pytest.mark.timeout(900)

_IMPORT_ALL = """
import importlib, os, pkgutil, hasys
from hasys.directories import native
assert os.confstr("CS_GNU_LIBC_VERSION") == "glibc 2.28"
assert not native.DISABLED_REASON
for module in pkgutil.walk_packages(hasys.__path__, "hasys."):
    if not module.name.endswith("__main__") and ".migrations." not in module.name and "windows" not in module.name:
        importlib.import_module(module.name)
"""
_SYMBOL = re.compile(r'(?:libc\w*|DLL\([^)]*\))(?:\.|[\[(]\s*")(\w+)')
_PRINT_SYMBOLS = "import ctypes, sys; libc = ctypes.CDLL(None); print(*(n for n in sys.argv[1:] if hasattr(libc, n)))"


@pytest.fixture(scope="module")
def python(source: PortableSource) -> Path:
    """Return a program that runs Python with the old glibc, and is also its ``sys.executable``."""
    program = source.directory / "python"
    program.write_text(
        f"#!/bin/sh\nexport PYTHONEXECUTABLE={program} PYTHONHOME={PYTHON_PREFIX} PYTHONPATH={source.python_path}\n"
        f"exec {SYSROOT}/lib64/ld-linux-x86-64.so.2 --inhibit-cache"
        f" --library-path {SYSROOT}/lib64:{PYTHON_PREFIX}/lib:{SYSROOT.parents[1]}/lib"
        f' {PYTHON} "$@"\n'
    )
    program.chmod(0o755)
    return program


def test_every_module_imports(python: Path) -> None:
    subprocess.run([python, "-c", _IMPORT_ALL], cwd=python.parent, check=True)


def test_code_that_uses_ctypes_names_no_newer_symbol(python: Path) -> None:
    """Most symbols are looked up only when they are called, so an import does not reveal them."""
    names = {name for file in (ROOT / "hasys").rglob("*.py") for name in _SYMBOL.findall(file.read_text())}
    new, old = (
        set(subprocess.check_output([program, "-c", _PRINT_SYMBOLS, *names], text=True).split())
        for program in (PYTHON, python)
    )
    assert {"statx", "renameat2", "memfd_create"} <= old
    assert new - old <= {"getdents64"}  # hasys/directories/fs/syscalls.py probes for it.


@pytest.mark.parametrize("fast_path", ["on", "off"])
def test_workers_replicate(python: Path, fast_path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fast_path)
    files = [f"tests/integration/directories/kernel/test_{name}.py" for name in ("two_workers", "fidelity", "handles")]
    subprocess.run([python, "-m", "pytest", "-q", *files], cwd=python.parent, check=True)
