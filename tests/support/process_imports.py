"""Start the long-running processes of a member, and list the modules that each has loaded when it begins its work."""

import os
import subprocess
import sys
from functools import cache
from pathlib import Path

from tests import ROOT

_SCRIPT = """
import os, runpy, sys

def print_modules_and_exit(*_):
    print(*sys.modules, flush=True)
    os._exit(0)

{stop}
sys.argv = ["hasys", sys.argv[1], "run", "--config", sys.argv[2]]
runpy.run_module("hasys", run_name="__main__")
"""
AT_LOCK = """
from hasys.util.role_lock import RoleLock
RoleLock.acquire = print_modules_and_exit
"""
"""Ends a process when it has loaded its code and is about to take its lock."""
AT_WORK = """
from hasys.node import process_entry
run_role = process_entry.run_role
process_entry.run_role = lambda role, config, run: run_role(role, config, print_modules_and_exit)
"""
"""Ends a guard, a store or an agent after the checks that follow its lock, which import more."""
WITH_KINDS = """
from hasys.node import process_entry
from hasys.reconciler.kind_loader import import_all_kinds
run_role = process_entry.run_role
process_entry.run_role = lambda role, config, run: run_role(
    role, config, lambda _: print_modules_and_exit(import_all_kinds())
)
"""
"""Ends an agent when it has also loaded the code of every kind."""


def create_members(parent: Path) -> Path:
    """Create the directories of the nodes n1 and n2 and of the witness w, and return the directory that has them."""
    directory = parent / "shop"
    members = ("--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--witness", "w=127.0.0.3")
    _python("-m", "hasys", "init", "--cluster", "shop", *members, "--save-to", str(directory))
    for config in directory.glob("*/node.yaml"):
        config.write_text(f"{config.read_text('utf-8')}\nrunDir: {parent}/run-{config.parent.name}\n", "utf-8")
    return directory


@cache
def modules_at_start(command: str, directory: Path, stop: str = AT_LOCK) -> frozenset[str]:
    """Return the modules of ``hasys COMMAND run`` for the member in ``directory``."""
    return frozenset(_python("-c", _SCRIPT.format(stop=stop), command, str(directory / "node.yaml")).split())


@cache
def modules_of_worker() -> frozenset[str]:
    """Return the modules of a directory worker."""
    return frozenset(_python("-c", "import sys, hasys.directories.__main__; print(*sys.modules)").split())


def _python(*arguments: str) -> str:
    # Each process is a new interpreter, which none of the caller's settings for hasys reach.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HASYS_")}
    environment["HASYS_FIRST"] = "1"  # The guard needs no real-time priority here.
    command = [sys.executable, *arguments]
    result = subprocess.run(command, capture_output=True, text=True, check=False, env=environment, cwd=ROOT, timeout=90)
    assert result.returncode == 0, result.stderr
    return result.stdout
