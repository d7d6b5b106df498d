"""docs/path.md is the way that an apply really takes."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests.lab import tracing
from tests.lab.tracing import ROOT, Call
from tests.lab.watched import Cluster, Lab

pytestmark = pytest.mark.lab

PAGE = (ROOT / "docs" / "path.md").read_text("utf-8")
PATH = tuple(f"{file}:{name}" for file, name in re.findall(r"^\| \d+ \| \[`(\S+)`\]\(\S+\) \| `(\S+)` \|", PAGE, re.M))
STORED, DECIDED, MAY, PREPARED, SPEAKS = PATH[:5], PATH[5:10], PATH[10:13], PATH[13:16], PATH[16:]
HANDS_ON = re.findall(r"`(hasys/\S+)`", PAGE[PAGE.index("hands on what it gets") :])
PROCESS = ("hasys/__main__.py", "hasys/cancelled.py", "hasys/cli/main.py", "hasys/cli/lazy.py", "hasys/cli/run.py",
           "hasys/cli/serving.py", "hasys/api/server/main.py", "hasys/guard/main.py",
           "hasys/guard/loop.py")  # fmt: skip
"""What a process is made of: on every stack of it, whatever it does."""


def _through(calls: Iterable[Call], places: Iterable[str], since: float) -> float:
    """When the last of these places was reached, each after the one before."""
    for place in places:
        since = next((call.at for call in calls if call.place == place and call.at >= since), float("nan"))
        assert since == since, f"{place} was not called, or not in this order"
    return since


@pytest.fixture
def calls(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Call]:
    """Of the places on the page, from an apply to the address on the wire."""
    for name, value in tracing.settings(tmp_path, PATH).items():
        monkeypatch.setenv(name, value)
    cluster = Cluster(lab, nodes=("n1",), witness=None)
    cluster.start(prefix=("env",))  # processes anew: only those are traced
    cluster.wait_ready()
    manifest = group_manifest(nodes={"n1": 100}) + address_manifest("10.77.0.100/24")
    super(Cluster, cluster).hasys("apply", "-f", "-", "--wait", feed=manifest)  # a process anew: only that is traced
    return tracing.calls(tmp_path)


def test_an_apply_goes_the_way_of_the_page_and_no_other(calls: list[Call]) -> None:
    assert len({place.split(":")[0] for place in PATH}) <= 20
    decided = _through(calls, STORED + DECIDED, 0.0)
    allowed, prepared = _through(calls, MAY, decided), _through(calls, PREPARED, decided)
    hold, run, address, announce = SPEAKS
    spoke = _through(calls, (hold, run, announce), max(allowed, prepared))
    assert prepared < _through(calls, [address], prepared) < spoke

    named = (*(place.split(":")[0] for place in PATH), *HANDS_ON, *PROCESS)
    began = _through(calls, PATH[:1], 0.0)
    passed = {caller.split(":")[0] for call in calls if call.at >= began for caller in call.callers}
    assert sorted(file for file in passed if not file.startswith(named)) == []
