"""Build a client-only wheel for programs on machines that are not cluster nodes.

The wheel contains the same modules under the same names as the full package.
"""

import platform
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from tools.packages import ROOT, Release, remove_earlier_builds
from tools.version import build_version, write_version

DEPENDENCIES = ("grpcio", "grpcio-health-checking", "protobuf", "PyYAML")
_LIST_MODULES_SCRIPT = """
import glob, importlib, pkgutil, sys
parts = [path.removesuffix(".py").replace("/", ".") for path in sorted(glob.glob("hasys/features/*/workflow*"))]
for package in map(importlib.import_module, ("hasys.api.client", "hasys.workflows", *parts)):
    for module in pkgutil.walk_packages(getattr(package, "__path__", []), f"{package.__name__}."): __import__(module.name)
print(*(m.__file__ for name, m in sorted(sys.modules.items()) if name.partition(".")[0] == "hasys"), sep="\\n")
"""
_PYPROJECT_TEMPLATE = """
[build-system]
requires = ["setuptools"]
build-backend = "setuptools.build_meta"
[project]
name = "hasys-client"
version = "{version}"
description = "Client of hasys clusters: groups, nodes, failovers, events. Not beside the package hasys, which has it."
requires-python = "{python}"
license = "{license}"
dependencies = {needs}
[tool.setuptools.packages.find]
include = ["hasys*"]
[tool.setuptools.package-data]
hasys = ["py.typed"]
"""


def copy_modules(directory: Path) -> None:
    """Copy exactly the hasys modules that the client and the workflows import into ``directory``."""
    module_files = subprocess.check_output([sys.executable, "-c", _LIST_MODULES_SCRIPT], cwd=ROOT, text=True)
    portable = (ROOT / "hasys/portable").rglob("*.py")  # Windows imports other modules than this machine does.
    for path in [*map(Path, module_files.splitlines()), *portable, ROOT / "hasys/py.typed"]:
        target = directory / path.relative_to(ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, target)


def build(release: Release, work: Path, dist: Path) -> Path:
    """Build the client wheel and return its path."""
    directory = work / "client"
    shutil.rmtree(directory, ignore_errors=True)
    copy_modules(directory)
    write_version(directory, release.version)
    remove_earlier_builds(dist, "hasys_client-*.whl")
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    requirements = [
        requirement
        for requirement in project["dependencies"]
        if requirement.split(">")[0].split("=")[0] in DEPENDENCIES
    ]
    text = _PYPROJECT_TEMPLATE.format(
        version=release.version, python=project["requires-python"], license=project["license"], needs=requirements
    )
    (directory / "pyproject.toml").write_text(text, "utf-8")
    command = ["pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", str(dist), str(directory)]
    subprocess.run([sys.executable, "-m", *command], check=True)
    return dist / f"hasys_client-{release.version}-py3-none-any.whl"


if __name__ == "__main__":
    build(Release(str(build_version()), platform.machine(), epoch=0), ROOT / "build", ROOT / "dist")
