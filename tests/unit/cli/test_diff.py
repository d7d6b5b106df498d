"""Test ``hasys diff``, and the question before a planned move to a node that differs."""

from __future__ import annotations

import json

import pytest

from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster, contract_view, operation_ends
from tests.support.cli.fixtures import Run
from tests.support.messages import english

SUMMARY = "n2 differs in file:/etc/a (port differs)"
WARNING = english("cli_move.differences", group="web", node="n2", summary=SUMMARY)
MOVES = [("switchover", "web"), ("drain", "n1")]


@pytest.fixture
def differing(cluster: FakeCluster) -> FakeCluster:
    cluster.comparison = api.DifferencesResponse(group="web", active="n1", compared=9)
    cluster.comparison.differences.add(
        key="file:/etc/a", node="n2", severity="Breaking", message="port differs", fingerprint="f1"
    )
    acceptance = pb.DifferenceAcceptance(actor="kim", reason="small")
    cluster.comparison.differences.add(
        key="limit:x", node="n2", severity="Notable", message="lower", accepted=True, acceptance=acceptance
    )
    cluster.view = contract_view()
    cluster.view.groups[0].differences["n2"] = SUMMARY
    forecast = api.GroupForecast(name="web", node="n1", target="n2", differences=SUMMARY)
    cluster.forecasts[""] = api.WhatIfResponse(groups=[forecast])
    cluster.changes = [operation_ends("Succeeded")]
    return cluster


def test_table_lists_differences_with_advice(hasys: Run, differing: FakeCluster) -> None:
    assert [" ".join(line.split()) for line in hasys("diff", "web").stdout.splitlines()] == [
        "NODE SEVERITY KEY DIFFERENCE",
        "n2 Breaking file:/etc/a port differs",
        "n2 Accepted limit:x lower; accepted by kim: small",
        english("cli_diff.advice", group="web"),
    ]


def test_json_has_the_documented_fields(hasys: Run, differing: FakeCluster) -> None:
    output = json.loads(hasys("diff", "web", "--json").stdout)
    assert output == json.loads(hasys("diff", "web", "-o", "json").stdout)
    assert list(output) == ["group", "active", "compared", "omitted", "unreported", "differences"]
    assert output["differences"][0] == {
        "key": "file:/etc/a", "node": "n2", "severity": "Breaking", "message": "port differs", "accepted": False,
        "acceptedBy": "", "acceptedAt": "", "reason": "",
    }  # fmt: skip


def test_node_without_a_report_is_not_called_identical(hasys: Run, cluster: FakeCluster) -> None:
    cluster.comparison = api.DifferencesResponse(group="web", active="n1", compared=9, unreported=["n2"])
    assert hasys("diff", "web").stdout.strip() == english("cli_diff.unreported", names="n2")


def test_accept_all_accepts_what_was_listed(hasys: Run, differing: FakeCluster) -> None:
    assert hasys("diff", "web", "--accept-all", "--reason", "ok").exit_code == 0
    assert differing.acceptances == [api.AcceptDifferencesRequest(group="web", keys={"file:/etc/a": "f1"}, reason="ok")]


def test_accept_and_revoke_cannot_be_combined(hasys: Run, differing: FakeCluster) -> None:
    assert (hasys("diff", "web", "--accept", "a", "--revoke", "b").exit_code, differing.acceptances) == (2, [])


@pytest.mark.parametrize("command", MOVES)
def test_move_without_a_terminal_warns_and_proceeds(hasys: Run, differing: FakeCluster, command: tuple[str]) -> None:
    result = hasys(*command)
    assert (result.exit_code, result.stderr.strip(), len(differing.operations)) == (0, WARNING, 1)


@pytest.mark.parametrize("command", MOVES)
@pytest.mark.parametrize(("options", "answer", "moves"), [((), "n\n", 0), ((), "y\n", 1), (("--yes",), "", 1)])
def test_move_on_a_terminal_asks_first(
    hasys: Run,
    differing: FakeCluster,
    monkeypatch: pytest.MonkeyPatch,
    command: tuple[str],
    options: tuple[str, ...],
    answer: str,
    moves: int,
) -> None:
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    result = hasys(*command, *options, text=answer)
    assert (WARNING in result.stderr, len(differing.operations)) == (True, moves)


@pytest.mark.parametrize("command", MOVES)
def test_move_warns_of_a_failed_proof(hasys: Run, differing: FakeCluster, command: tuple[str, str]) -> None:
    differing.view.groups[0].differences.clear()
    differing.view.groups[0].proof.results.add(node="n2", outcome="Failed", trouble="status 502")
    assert english("cli_move.failed_proof", group="web", node="n2", cause="status 502") in hasys(*command).stderr
