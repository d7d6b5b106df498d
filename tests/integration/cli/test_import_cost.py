"""Test the settings that make imports cheaper. They apply to a whole interpreter, so each test starts its own."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.cli.commands.status import status
from hasys.cli.import_cost import FIRST_COLLECTION_OBJECTS, is_single_status
from hasys.v1 import api_pb2 as api
from tests.support.cli import degraded_cluster, pair_views

_COLLECTION_SCRIPT = """
import gc
from hasys.cli.import_cost import FIRST_COLLECTION_OBJECTS, reduce_import_cost

usual = gc.get_threshold()
reduce_import_cost(["manager", "run"])
{command}
garbage = [[] for _ in range(2 * FIRST_COLLECTION_OBJECTS)]
print(gc.get_threshold() == usual, gc.get_threshold()[0])
"""
_CLASSES_SCRIPT = """
import dataclasses, importlib, sys
from hasys.cli.import_cost import reduce_import_cost

reduce_import_cost(sys.argv[1:])
pending, seen = ["hasys.cli.commands.status", "hasys.api.client", "hasys.node.recovery.quorum_override"], set()
while pending:
    seen.add(name := pending.pop())
    module = importlib.import_module(name)
    for value in [getattr(module, attribute) for attribute in list(vars(module))]:
        if dataclasses.is_dataclass(value) and value.__module__ == name and isinstance(value, type):
            print(name, value.__name__, *(field.name for field in dataclasses.fields(value)))
    pending = sorted(name for name in sys.modules if name.startswith("hasys.") and name not in seen)
"""
_STATUS_SCRIPT = """
import sys
from hasys.cli.import_cost import reduce_import_cost

reduce_import_cost([sys.argv.pop(1)])
from hasys.api.client import Client
from hasys.cli.main import main
from hasys.v1.api_pb2 import StatusResponse

async def answer(self, group, response=StatusResponse.FromString(bytes.fromhex(sys.argv.pop(1)))):
    return response

Client.status = answer
main()
"""
"""The first argument is the command for which the imports are set up, and the second is the cluster's answer."""


def run_python(script: str, *arguments: str) -> str:
    result = subprocess.run([sys.executable, "-c", script, *arguments], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.parametrize("line", ["status", "status web -o wide", "--context status status --output=wide"])
def test_single_status_is_recognized(line: str) -> None:
    assert is_single_status(line.split())


@pytest.mark.parametrize(
    "line", ["", "--context", "--context status", "node upgrade", "data status", "status -wo json"]
)
def test_other_commands_import_eagerly(line: str) -> None:
    assert not is_single_status(line.split())


def test_status_imports_eagerly_with_every_spelling_of_watch() -> None:
    (watch,) = (parameter for parameter in status.params if parameter.name == "watch")
    assert [is_single_status(["status", "web", option]) for option in watch.opts] == [False, False]


def test_command_that_keeps_running_collects_garbage_as_usual() -> None:
    assert run_python(_COLLECTION_SCRIPT.format(command="")).split()[0] == "True"


def test_threshold_that_a_command_sets_is_kept() -> None:
    own = FIRST_COLLECTION_OBJECTS // 7
    assert run_python(_COLLECTION_SCRIPT.format(command=f"gc.set_threshold({own})")).split() == ["False", str(own)]


def test_lazy_imports_all_resolve_and_change_no_dataclass() -> None:
    lazy, eager = (set(run_python(_CLASSES_SCRIPT, command).splitlines()) for command in ("status", "get"))
    assert any(line.startswith("hasys.api.client.context Context ") for line in lazy)
    assert lazy <= eager


@pytest.mark.slow
@pytest.mark.parametrize(
    ("view", "options", "language"),
    [
        (pair_views.healthy_pair, "crm", "en"),
        (pair_views.survivor, "-o table", "ko"),
        (degraded_cluster.view, "-o wide", "en"),
        (degraded_cluster.view, "-o json", "en"),
    ],
)
def test_status_prints_the_same_with_lazy_imports(
    cluster_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
    view: Callable[[], api.StatusResponse],
    options: str,
    language: str,
) -> None:
    monkeypatch.setenv("HASYS_CONTEXT", str(cluster_dir / "client/client.yaml"))
    monkeypatch.setenv("HASYS_LANG", language)
    arguments = (view().SerializeToString().hex(), "status", *options.split())
    lazy, eager = (run_python(_STATUS_SCRIPT, command, *arguments) for command in ("status", "get"))
    assert view().groups[0].name in lazy
    assert lazy == eager
