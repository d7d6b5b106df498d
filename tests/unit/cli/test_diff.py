"""Test ``hasys diff``, and the question before a planned move to a node that differs."""

from __future__ import annotations

import json

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.kinds import Ref
from hasys.api.server.call_context import CallContext
from hasys.api.server.differences_service import DifferencesService
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english

SUMMARY = "n2 differs in file:/etc/a (port 81 on n2, 80 on n1)"
WARNING = english("cli_move.differences", group="web", node="n2", summary=SUMMARY)
MOVES = [("switchover", "web"), ("drain", "n1")]


def report_facts(cluster: SimulatedCluster, node: str, port: str, limit: str) -> None:
    """Send the facts of a node, as its agent does."""
    facts = {
        "file:/etc/a": pb.Fact(attributes={"type": "file", "content": port}, settings={"port": port}),
        "limit:x": pb.Fact(attributes={"value": limit}),
    }
    report = api.GroupFacts(group="web", version="1", facts=facts, discovered={"file:/etc/a": True, "limit:x": False})
    exchange = cluster.methods["/hasys.v1.Differences/Exchange"].serve
    cluster.complete(
        exchange(api.ExchangeFactsRequest(node=node, groups=[report]), CallContext(Caller(NODE, node), None))
    )


@pytest.fixture
def web(simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> SimulatedCluster:
    """Return a cluster in which web runs on n1, and only n1 has reported its facts."""
    monkeypatch.setattr(DifferencesService, "_digest_key", b"key")
    simulated.apply(WEB_MANIFEST)
    report_facts(simulated, "n1", "80", "9")
    return simulated


@pytest.fixture
def differing(hasys: Run, web: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster in which n2 has a breaking difference and an accepted one."""
    report_facts(web, "n2", "81", "5")
    assert hasys("diff", "web", "--accept", "limit:x", "--reason", "small").exit_code == 0
    web.requests.clear()
    return web


def test_table_lists_differences_with_advice(hasys: Run, differing: SimulatedCluster) -> None:
    assert [" ".join(line.split()) for line in hasys("diff", "web").stdout.splitlines()] == [
        "NODE SEVERITY KEY DIFFERENCE",
        "n2 Breaking file:/etc/a port 81 on n2, 80 on n1",
        "n2 Accepted limit:x 5 on n2, 9 on n1; accepted by admin: small",
        english("cli_diff.advice", group="web"),
    ]


def test_json_has_the_documented_fields(hasys: Run, differing: SimulatedCluster) -> None:
    output = json.loads(hasys("diff", "web", "--json").stdout)
    assert output == json.loads(hasys("diff", "web", "-o", "json").stdout)
    assert list(output) == ["group", "active", "compared", "omitted", "unreported", "differences"]
    assert output["differences"][0] == {
        "key": "file:/etc/a", "node": "n2", "severity": "Breaking", "message": "port 81 on n2, 80 on n1",
        "accepted": False, "acceptedBy": "", "acceptedAt": "", "reason": "",
    }  # fmt: skip


def test_node_without_a_report_is_not_called_identical(hasys: Run, web: SimulatedCluster) -> None:
    assert hasys("diff", "web").stdout.strip() == english("cli_diff.unreported", names="n2")


def test_accept_all_accepts_what_was_listed(hasys: Run, differing: SimulatedCluster) -> None:
    listed = differing.complete(differing.connect().differences("web")).differences[0]
    assert hasys("diff", "web", "--accept-all", "--reason", "ok").exit_code == 0
    expected = api.AcceptDifferencesRequest(group="web", keys={"file:/etc/a": listed.fingerprint}, reason="ok")
    assert differing.sent(api.AcceptDifferencesRequest) == [expected]
    stored = differing.get("Group", "web").status.comparison.acceptances
    assert {item.key: item.reason for item in stored} == {"file:/etc/a": "ok", "limit:x": "small"}


def test_accept_and_revoke_cannot_be_combined(hasys: Run, differing: SimulatedCluster) -> None:
    assert (
        hasys("diff", "web", "--accept", "a", "--revoke", "b").exit_code,
        differing.sent(api.AcceptDifferencesRequest),
    ) == (2, [])


@pytest.mark.parametrize("command", MOVES)
def test_move_without_a_terminal_warns_and_proceeds(
    hasys: Run, differing: SimulatedCluster, command: tuple[str]
) -> None:
    result = hasys(*command)
    assert (result.exit_code, result.stderr.strip(), len(differing.operations())) == (0, WARNING, 1)


@pytest.mark.parametrize("command", MOVES)
@pytest.mark.parametrize(("options", "answer", "moves"), [((), "n\n", 0), ((), "y\n", 1), (("--yes",), "", 1)])
def test_move_on_a_terminal_asks_first(
    hasys: Run,
    differing: SimulatedCluster,
    monkeypatch: pytest.MonkeyPatch,
    command: tuple[str],
    options: tuple[str, ...],
    answer: str,
    moves: int,
) -> None:
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    result = hasys(*command, *options, text=answer)
    assert (WARNING in result.stderr, len(differing.operations())) == (True, moves)


@pytest.mark.parametrize("command", MOVES)
def test_move_warns_of_a_failed_proof(hasys: Run, web: SimulatedCluster, command: tuple[str, str]) -> None:
    web.apply(manifest_of("Monitor", "page", 'http: {url: "http://127.0.0.1/"}, proof: {}', "web"))
    with web.nodes.editing(Ref("Monitor", "web", "page")) as status:
        status.proof.results["n2"].MergeFrom(mpb.Proof(node="n2", outcome="Failed", trouble="status 502"))
    assert english("cli_move.failed_proof", group="web", node="n2", cause="status 502") in hasys(*command).stderr
