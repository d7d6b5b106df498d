"""Check that hasys/workflows/node_calls.py stays the only way to call a node."""

import re

import pytest

from tests import ROOT

CALLERS = {"workflows/node_calls.py", "cli/commands/run_command.py"}
"""``hasys node exec`` passes a user's own command and its output through."""
RULES = {
    "builds a Run operation": (
        r'(?<![=!])= ?[\w.]*OperationSpec\.(Type\.)?Run\b|\btype(=|": )("Run"|[\w.]+\.Run\b)|Value\("Run"\)',
        CALLERS,
    ),
    "reads the result of a command": (
        r"\bstatus\.run\b(?!\.(outcome|codes)\b)",
        {
            *CALLERS,
            "api/server/agent_reports.py",
            "node/support_bundle.py",
            "conversion/placement_input.py",
            "store/state_machine.py",
            "reconciler/host/local_operations.py",  # It calls no node, but answers a call in place of the leader.
        },
    ),
    "takes a command apart": (r"\bspec\.command\[(?!0\])", set()),
}


@pytest.mark.parametrize("rule", RULES)
def test_no_other_module(rule: str) -> None:
    (expression, allowed), package = RULES[rule], ROOT / "hasys"
    found = (path for path in package.rglob("*.py") if re.search(expression, path.read_text("utf-8")))
    assert {str(path.relative_to(package)) for path in found} == allowed, (
        "declare a step in hasys/api/schema/node_steps and use call_step, or use run_on_node"
    )
