"""Tests that ``hasys doctor`` prints standard terms for users and keeps the JSON values for scripts."""

import json

import pytest
from click.testing import CliRunner

from hasys.cli.commands import doctor, groups
from hasys.node.doctor.host_checks import WARN, Finding


def test_table_uses_standard_terms_and_json_keeps_its_values(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "run_checks", lambda path: [Finding(WARN, "ways to others", "slow", "check n2")])
    arguments = ["--config", "node.yaml"]
    table = CliRunner().invoke(groups.doctor, arguments).stdout.splitlines()
    assert [line.split() for line in table[1:]] == [
        ["warning", "connectivity", "slow"],
        ["warning:", "connectivity:", "check", "n2"],
    ]
    (finding,) = json.loads(CliRunner().invoke(groups.doctor, [*arguments, "-o", "json"]).stdout)
    assert (finding["state"], finding["check"]) == ("look", "ways to others")
