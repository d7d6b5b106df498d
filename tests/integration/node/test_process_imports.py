"""Test that the long-running processes of a member do not load large libraries that they have no use for."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.process_imports import create_members, modules_at_start

LATE_IMPORT_SCRIPT = """
import os, sys
import hasys.__main__
from hasys.util.role_lock import RoleLock

def import_each_part(lock):
    from hasys.api.schema.kinds import RESOURCES
    from hasys.model.adoption import PRODUCT_NAMES
    from hasys.reconciler.kind_loader import BACKUPS, COMPARISON, RUN_ADOPTION_STEP, import_kind

    def load_product(name):
        RUN_ADOPTION_STEP.require().__globals__["load_product"](name)

    before = set(sys.modules)
    loads = [(import_kind, kind.field) for kind in RESOURCES.values()] + [(load_product, p) for p in PRODUCT_NAMES]
    loads += (import_kind, COMPARISON), (import_kind, BACKUPS)
    for load, name in loads:  # An import cycle may show only if its module comes first.
        if not os.fork():
            load(name)
            print(*sys.modules.keys() - before, flush=True)
            os._exit(0)
        assert not os.wait()[1], name
    os._exit(0)

RoleLock.acquire = import_each_part
sys.argv = ["hasys", "agent", "run", "--config", sys.argv[1]]
hasys.__main__.main()
"""
"""Starts an agent and then imports each late part on its own."""
UNUSED_BY_ALL = {"asyncpg", "click", "cryptography", "opentelemetry", "pyroute2", "rich", "sqlite3", "unittest"}
UNUSED_BY_SUPERVISORS = {"_hashlib", "_ssl", "asyncio", "google.protobuf", "grpc"}


@pytest.fixture(scope="module")
def cluster_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return create_members(tmp_path_factory.mktemp("imports"))


@pytest.mark.parametrize(("command", "budget"), [("guard", 155), ("agent", 416)])
def test_process_stays_within_its_budget_of_modules(cluster_dir: Path, command: str, budget: int) -> None:
    """A guard must be back within a lease. Run ``bench.startup`` before you raise a budget."""
    own = sorted(name for name in modules_at_start(command, cluster_dir / "n1") if name.startswith("hasys."))
    assert len(own) <= budget, own


def test_agent_starts_without_the_code_of_any_kind(cluster_dir: Path) -> None:
    late = re.compile(
        r"hasys\.(reconciler\.(kinds|replicas\.(postgresql|directory))\.|resources\.\w+\.kind_registration"
        r"|resources\.postgresql\.(?!interfaces)|resources\.ocf_promotable|directories\.control_protocol)"
    )
    assert sorted(filter(late.match, modules_at_start("agent", cluster_dir / "n1"))) == []


def test_directory_kind_loads_no_code_of_postgresql() -> None:
    script = "import sys, hasys.reconciler.kinds.replicated_directory; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert sorted(filter(re.compile(r"hasys\.resources\.postgresql\.(?!interfaces)").match, loaded)) == []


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
    loaded = modules_at_start(command, cluster_dir / member)
    assert main_module in loaded
    assert not loaded & (UNUSED_BY_ALL | unused)


def test_running_agent_can_load_each_kind_first(cluster_dir: Path) -> None:
    arguments = [sys.executable, "-c", LATE_IMPORT_SCRIPT, cluster_dir / "n1/node.yaml"]
    result = subprocess.run(arguments, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    late = set(result.stdout.split())
    assert "hasys.resources.postgresql.replica" in late
    assert not late & UNUSED_BY_ALL
