"""Test that docs/development/architecture/apply.md describes the call path that an apply really takes."""

import re
from collections.abc import Iterable
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests import ROOT
from tests.support.lab import tracing
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.tracing import TracedCall

pytestmark = pytest.mark.lab

PAGE_TEXT = (ROOT / "docs/development/architecture/apply.md").read_text("utf-8")
CALL_PATH = tuple(
    f"{file}:{name}" for file, name in re.findall(r"^\| \d+ \| \[`(\S+)`\]\(\S+\) \| `(\S+)` \|", PAGE_TEXT, re.M)
)
STORE_STEPS, DECISION_STEPS, PERMIT_STEPS, PREPARE_STEPS, SERVE_STEPS = (
    CALL_PATH[:5],
    CALL_PATH[5:10],
    CALL_PATH[10:13],
    CALL_PATH[13:16],
    CALL_PATH[16:],
)
PASS_THROUGH_FILES = re.findall(r"`(hasys/\S+)`", PAGE_TEXT[PAGE_TEXT.index("## Pass-through code") :])
ENTRY_POINT_FILES = (
    "hasys/__main__.py",
    "hasys/util/cancellation.py",
    "hasys/util/grpc_event_loop.py",
    "hasys/cli/main.py",
    "hasys/cli/lazy_group.py",
    "hasys/cli/commands/processes.py",
    "hasys/node/process_entry.py",
    "hasys/store/main.py",
    "hasys/portable/server.py",
    "hasys/guard/main.py",
    "hasys/guard/event_loop.py",
)
"""The files of a process's entry point and main loop, which are on its stack whatever it does."""


def _reached_in_order(calls: Iterable[TracedCall], functions: Iterable[str], since: float) -> float:
    """Assert that the functions were called in this order after ``since``, and return the time of the last call."""
    for function in functions:
        since = next((call.at for call in calls if call.location == function and call.at >= since), float("nan"))
        assert since == since, f"{function} was not called, or not in this order"
    return since


@pytest.fixture
def calls(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[TracedCall]:
    """Return the traced calls of the functions on the page, from the apply until the address is announced."""
    for name, value in tracing.tracing_environment(tmp_path, CALL_PATH).items():
        monkeypatch.setenv(name, value)
    cluster = Cluster(lab, nodes=("n1",), witness=None)
    cluster.start(prefix=("env",))  # Only newly executed processes are traced.
    cluster.wait_ready()
    manifest = group_manifest(nodes={"n1": 100}) + address_manifest("10.77.0.100/24")
    super(Cluster, cluster).hasys("apply", "-f", "-", "--wait", feed=manifest)  # Only a new process is traced.
    return tracing.read_calls(tmp_path)


def test_apply_follows_documented_call_path_and_no_other(calls: list[TracedCall]) -> None:
    assert len({function.split(":")[0] for function in CALL_PATH}) <= 20
    decided = _reached_in_order(calls, STORE_STEPS + DECISION_STEPS, 0.0)
    permitted, prepared = (
        _reached_in_order(calls, PERMIT_STEPS, decided),
        _reached_in_order(calls, PREPARE_STEPS, decided),
    )
    hold, run, address, announce = SERVE_STEPS
    announced = _reached_in_order(calls, (hold, run, announce), max(permitted, prepared))
    assert prepared < _reached_in_order(calls, [address], prepared) < announced

    documented = (*(function.split(":")[0] for function in CALL_PATH), *PASS_THROUGH_FILES, *ENTRY_POINT_FILES)
    began = _reached_in_order(calls, CALL_PATH[:1], 0.0)
    caller_files = {caller.split(":")[0] for call in calls if call.at >= began for caller in call.callers}
    assert sorted(file for file in caller_files if not file.startswith(documented)) == []
