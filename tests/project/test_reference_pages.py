"""Test that the generated reference pages match the tables in the code."""

import re
import subprocess
import sys

from hasys.placement.role_table import GroupSituation
from tests import ROOT
from tools import decisions


def test_reference_pages_are_up_to_date() -> None:
    result = subprocess.run(
        [sys.executable, "tools/reference.py", "--check"], cwd=ROOT, capture_output=True, text=True,
        env={"PYTHONPATH": str(ROOT)}, timeout=300,
    )  # fmt: skip
    assert result.returncode == 0, result.stderr


def test_decisions_page_shows_every_situation_of_role_table() -> None:
    assert decisions.classify_situations() == {situation: situation for situation in GroupSituation}


def test_every_move_on_decisions_page_ends_grants_of_old_holder() -> None:
    """Each move states what happens to the old node."""
    page = decisions.render_page("")
    assert len(re.findall(r"\*\*n2\*\*, epoch 4", page)) == len(
        re.findall(r"\*\*n2\*\*, epoch 4; n1 (?:stops it gracefully first|receives no more grants)", page)
    )


def test_every_rpc_has_a_description() -> None:
    services = (ROOT / "docs/reference/rpcs.md").read_text("utf-8").partition("## Messages and enums")[0]
    assert [row for row in services.splitlines() if row.endswith("|  |")] == []
