"""Test that the long-running processes of a member do not load large libraries that they have no use for."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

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
