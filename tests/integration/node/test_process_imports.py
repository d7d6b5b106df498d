"""Test that the long-running processes of a member do not load large libraries that they have no use for."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT

SCRIPT = """
import os, runpy, sys
from hasys.util.role_lock import RoleLock

def print_modules_and_exit(lock):
    print(*sys.modules, flush=True)
    os._exit(0)

RoleLock.acquire = print_modules_and_exit
sys.argv = ["hasys", sys.argv[1], "run", "--config", sys.argv[2]]
runpy.run_module("hasys", run_name="__main__")
"""
"""Starts a process, and ends it when it has loaded its code and is about to take its lock."""
UPGRADE_SCRIPT = """
import os, sys
import hasys.__main__
from hasys.util.role_lock import RoleLock

def remove_package_and_import(lock):
    from hasys.adoption.registry import load_product
    from hasys.model.adoption import PRODUCT_NAMES
    from hasys.reconciler.kind_loader import import_all_kinds

    assert hasys.__path__ == [os.path.abspath("hasys")]
    os.unlink("hasys")
    before = set(sys.modules)
    import_all_kinds()
    for name in PRODUCT_NAMES:
        load_product(name)
    print(*sys.modules.keys() - before, flush=True)
    os._exit(0)

RoleLock.acquire = remove_package_and_import
sys.argv = ["hasys", "agent", "run", "--config", sys.argv[1]]
hasys.__main__.main()
"""
"""Starts an agent from a link to the package, removes the link, and then imports all that an agent imports late."""
UNUSED_BY_ALL = {"asyncpg", "click", "cryptography", "opentelemetry", "pyroute2", "rich", "sqlite3", "unittest"}
UNUSED_BY_SUPERVISORS = {"_hashlib", "_ssl", "asyncio", "google.protobuf", "grpc"}


@pytest.fixture(scope="module")
def cluster_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("imports") / "shop"
    members = ("--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--witness", "w=127.0.0.3")
    command = [sys.executable, "-m", "hasys", "init", "--cluster", "shop", *members, "--out", directory]
    subprocess.run(command, capture_output=True, check=True)
    return directory


@pytest.mark.parametrize(
    ("command", "member", "main_module", "unused"),
    [
        ("node", "n1", "hasys.node.supervision.supervisor", UNUSED_BY_SUPERVISORS),
        ("witness", "w", "hasys.node.supervision.supervisor", UNUSED_BY_SUPERVISORS),
        ("store", "n1", "hasys.store.main", {"psutil", "hasys.resources", "hasys.monitors"}),
        ("agent", "n1", "hasys.reconciler.main", {"pysyncobj", "hasys.api.server", "hasys.store.raft"}),
    ],
    ids=["node", "witness", "store", "agent"],
)
def test_process_starts_without_unused_libraries(
    cluster_dir: Path, command: str, member: str, main_module: str, unused: set[str]
) -> None:
    arguments = [sys.executable, "-c", SCRIPT, command, cluster_dir / member / "node.yaml"]
    loaded = set(subprocess.run(arguments, capture_output=True, text=True, check=True).stdout.split())
    assert main_module in loaded
    assert not loaded & (UNUSED_BY_ALL | unused)


def test_agent_loads_every_kind_after_an_upgrade_has_removed_its_files(cluster_dir: Path, tmp_path: Path) -> None:
    (tmp_path / "hasys").symlink_to(ROOT / "hasys")
    arguments = [sys.executable, "-c", UPGRADE_SCRIPT, cluster_dir / "n1/node.yaml"]
    result = subprocess.run(arguments, capture_output=True, text=True, check=False, cwd=tmp_path)
    assert result.returncode == 0, f"{result.stderr}\nextend LATE_PACKAGES in hasys/reconciler/kind_loader.py"
    late = set(result.stdout.split())
    assert "hasys.resources.postgresql.replica" in late
    libraries = {name for name in late if name.partition(".")[0] not in ("hasys", *sys.stdlib_module_names)}
    assert not libraries, "extend _EARLY_MODULES in hasys/reconciler/kind_loader.py"
