"""Test that a guard starts fast enough to return before its lease expires, even on a busy machine."""

import os
import subprocess
import sys

import pytest

PRIORITY_SCRIPT = """
import os, runpy, sys
os.sched_setscheduler = lambda *given: print("click" in sys.modules)
sys.argv = ["hasys", *sys.argv[1:], "--help"]
runpy.run_module("hasys", run_name="__main__")
"""


@pytest.mark.parametrize(
    ("role", "env", "expected"),
    [("guard", {}, ["False"]), ("guard", {"HASYS_FIRST": "1"}, []), ("agent", {}, [])],
)
def test_guard_raises_priority_before_imports_except_on_first_start_after_boot(
    role: str, env: dict[str, str], expected: list[str]
) -> None:
    result = subprocess.run(
        [sys.executable, "-c", PRIORITY_SCRIPT, role, "run"],
        capture_output=True,
        text=True,
        check=True,
        env={**os.environ, **env},
    )
    assert [line for line in result.stdout.splitlines() if line in ("True", "False")] == expected


IMPORTS_SCRIPT = """
import atexit, runpy, sys
import hasys.guard.main
hasys.guard.main.run = lambda config: print(config.name)
atexit.register(lambda: print(*sorted({"click", "ssl", "grpc", "asyncio"} & set(sys.modules))))
sys.argv = ["hasys", "guard", "run", "--config", sys.argv[1]]
runpy.run_module("hasys", run_name="__main__")
"""


def run_hasys(*args):
    return subprocess.run([sys.executable, "-m", "hasys", *args], capture_output=True, text=True, check=False)


@pytest.fixture
def config(tmp_path):
    members = ("--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--witness", "w=127.0.0.3")
    assert run_hasys("init", "--cluster", "shop", *members, "--save-to", str(tmp_path / "shop")).returncode == 0
    config = tmp_path / "shop" / "n1" / "node.yaml"
    config.write_text(f"{config.read_text()}\nrunDir: {tmp_path}/run\n")
    return config


def test_guard_starts_without_libraries_that_it_does_not_need(config) -> None:
    result = subprocess.run([sys.executable, "-c", IMPORTS_SCRIPT, config], capture_output=True, text=True, check=True)
    assert result.stdout.split() == ["n1"]


MODULES_SCRIPT = """
import runpy, sys
before = set(sys.modules)
import hasys.guard.main
hasys.guard.main.run = lambda config: print(*(name for name in set(sys.modules) - before if has_file(name)))
has_file = lambda name: getattr(sys.modules[name], "__file__", None)
sys.argv = ["hasys", "guard", "run", "--config", sys.argv[1]]
runpy.run_module("hasys", run_name="__main__")
"""
ALLOWED_PACKAGES = ("hasys.guard", "hasys.lease", "hasys.linux", "hasys.model", "hasys.config", "yaml")
"""The packages from which the guard's process may import any module, besides the standard library."""
ALLOWED_MODULES = {
    "hasys",
    "hasys.directories",
    "hasys.directories.fuse",
    "hasys.directories.fuse.mount",
    "hasys.directories.fuse.protocol",
    "hasys.node",
    "hasys.node.process_entry",
    "hasys.portable",
    "hasys.portable.files",
    "hasys.portable.host",
    "hasys.util",
    "hasys.util.certificate_validity",
    "hasys.util.disk_reserve",
    "hasys.util.files",
    "hasys.util.role_lock",
    "hasys.util.stop_markers",
}
"""The single modules of other packages that it may import."""


def test_guard_imports_only_listed_packages(config) -> None:
    """Everything that the guard imports must be trusted. The architecture guide states how much that is."""
    result = subprocess.run([sys.executable, "-c", MODULES_SCRIPT, config], capture_output=True, text=True, check=True)
    imported = result.stdout.split()
    assert "hasys.guard.core" in imported
    standard = (*sys.stdlib_module_names, "_missing_stdlib_info")  # Python 3.15 generates this one when it is built.
    packages = tuple(f"{package}." for package in (*ALLOWED_PACKAGES, *standard))
    assert {name for name in imported if not f"{name}.".startswith(packages)} <= ALLOWED_MODULES


def test_guard_reports_a_missing_configuration_like_any_other_command(tmp_path) -> None:
    guard, agent = (run_hasys(role, "run", "--config", str(tmp_path / "node.yaml")) for role in ("guard", "agent"))
    assert (guard.returncode, guard.stderr) == (agent.returncode, agent.stderr)
    assert guard.returncode == 1
