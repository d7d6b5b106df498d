"""Test ``hasys doctor diff``, and the question before a planned move to a node that differs."""

import asyncio
import json
from typing import Any

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.api.server.call_context import CallContext
from hasys.api.server.differences_service import DifferencesService
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import exited, reply_to_steps
from tests.support.messages import english

SUMMARY = "n2 differs in file:/etc/a (port 81 on n2, 80 on n1)"
WARNING = english("cli_move.differences", group="web", node="n2", summary=SUMMARY)
MOVES = [("switchover", "web"), ("maintenance", "on", "--evacuate", "n1")]


def report_facts(cluster: SimulatedCluster, node: str, port: str, limit: str) -> None:
    cluster.complete(send_facts(cluster, node, port, limit))


async def send_facts(cluster: SimulatedCluster, node: str, port: str, limit: str) -> None:
    """Send the facts of a node, as its agent does."""
    facts = {
        "file:/etc/a": pb.Fact(attributes={"type": "file", "content": port}, settings={"port": port}),
        "limit:x": pb.Fact(attributes={"value": limit}),
    }
    report = api.GroupFacts(group="web", version=port, facts=facts, discovered={"file:/etc/a": True, "limit:x": False})
    exchange = cluster.methods["/hasys.v1.Differences/Exchange"].serve
    await exchange(api.ExchangeFactsRequest(node=node, groups=[report]), CallContext(Caller(NODE, node), None))


def count_moves(cluster: SimulatedCluster) -> int:
    return sum(not is_internal(operation.spec) for operation in cluster.operations())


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
    assert hasys("doctor", "diff", "web", "--accept", "limit:x", "--reason", "small").exit_code == 0
    web.requests.clear()
    return web


def test_table_lists_differences_with_advice(hasys: Run, differing: SimulatedCluster) -> None:
    assert [" ".join(line.split()) for line in hasys("doctor", "diff", "web").stdout.splitlines()] == [
        "NODE SEVERITY KEY DIFFERENCE",
        "n2 Breaking file:/etc/a port 81 on n2, 80 on n1",
        "n2 Accepted limit:x 5 on n2, 9 on n1; accepted by admin: small",
        english("cli_diff.advice", group="web"),
    ]


def test_json_has_the_documented_fields(hasys: Run, differing: SimulatedCluster) -> None:
    output = json.loads(hasys("doctor", "diff", "web", "-o", "json").stdout)
    assert output == json.loads(hasys("doctor", "diff", "web", "-o", "json").stdout)
    assert list(output) == ["group", "active", "compared", "omitted", "unreported", "differences"]
    assert output["differences"][0] == {
        "key": "file:/etc/a", "node": "n2", "severity": "Breaking", "message": "port 81 on n2, 80 on n1",
        "accepted": False, "acceptedBy": "", "acceptedAt": "", "reason": "",
    }  # fmt: skip


def test_node_without_a_report_is_not_called_identical(hasys: Run, web: SimulatedCluster) -> None:
    assert hasys("doctor", "diff", "web").stdout.strip() == english("cli_diff.unreported", names="n2")


def test_accept_all_accepts_what_was_listed(hasys: Run, differing: SimulatedCluster) -> None:
    listed = differing.complete(differing.connect().differences("web")).differences[0]
    assert hasys("doctor", "diff", "web", "--accept-all", "--reason", "ok").exit_code == 0
    expected = api.AcceptDifferencesRequest(group="web", keys={"file:/etc/a": listed.fingerprint}, reason="ok")
    assert differing.sent(api.AcceptDifferencesRequest) == [expected]
    stored = differing.get("Group", "web").status.comparison.acceptances
    assert {item.key: item.reason for item in stored} == {"file:/etc/a": "ok", "limit:x": "small"}


def test_accept_and_revoke_cannot_be_combined(hasys: Run, differing: SimulatedCluster) -> None:
    assert (
        hasys("doctor", "diff", "web", "--accept", "a", "--revoke", "b").exit_code,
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
    assert (WARNING in result.stderr, count_moves(differing)) == (True, moves)


@pytest.mark.parametrize("command", MOVES)
def test_move_warns_of_a_failed_proof(hasys: Run, web: SimulatedCluster, command: tuple[str, str]) -> None:
    web.apply(manifest_of("Monitor", "page", 'http: {url: "http://127.0.0.1/"}, proof: {}', "web"))
    with web.nodes.editing(Ref("Monitor", "web", "page")) as status:
        status.proof.results["n2"].MergeFrom(mpb.Proof(node="n2", outcome="Failed", trouble="status 502"))
    assert english("cli_move.failed_proof", group="web", node="n2", cause="status 502") in hasys(*command).stderr


@pytest.fixture
def outdated(web: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> SimulatedCluster:
    """Return a cluster at whose terminal the nodes look equal, because n1 reports its change only on request."""
    for node in ("n1", "n2"):
        report_facts(web, node, "81", "9")

    async def reply_to(node: str, call: StepCall[Any]) -> bool:
        assert call.step is group_steps.report_facts
        await send_facts(web, node, "80" if node == "n1" else "81", "9")
        return True

    web.nodes.run_command = reply_to_steps(reply_to)
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    monkeypatch.setattr("hasys.cli.commands.diff._is_interactive", lambda: True)
    return web


@pytest.mark.parametrize("command", MOVES)
def test_move_asks_about_a_change_that_was_not_reported_yet(
    hasys: Run, outdated: SimulatedCluster, command: tuple[str]
) -> None:
    history = hasys("events").stdout
    assert (WARNING in hasys(*command, text="n\n").stderr, count_moves(outdated)) == (True, 0)
    assert len(hasys("events").stdout.splitlines()) == len(history.splitlines()) + 1  # StandbyDiffers


def test_list_has_a_change_that_was_not_reported_yet(hasys: Run, outdated: SimulatedCluster) -> None:
    result = hasys("doctor", "diff", "web")
    assert ("port 81 on n2, 80 on n1" in result.stdout, result.stderr) == (True, "")


def test_fix_plans_for_a_change_that_was_not_reported_yet(
    hasys: Run, outdated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(_cluster: object, comparison: api.DifferencesResponse, _node: str) -> None:
        raise Refused(comparison.differences[0].key)

    monkeypatch.setattr("hasys.cli.commands.diff._is_interactive", lambda: False)
    monkeypatch.setattr("hasys.features.protect.commands.diff_fix.plan_repair", refuse)
    assert "file:/etc/a" in hasys("doctor", "diff", "web", "--fix", "--yes").stderr


def test_scripts_do_not_wait_for_a_comparison(
    hasys: Run, outdated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cli.commands.diff._is_interactive", lambda: False)
    assert (hasys("doctor", "diff", "web").exit_code, hasys("switchover", "web", "--yes").exit_code) == (0, 0)
    assert len(outdated.operations()) == 1


def test_group_without_programs_is_not_compared(
    hasys: Run, simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulated.apply(manifest_of("Group", "bare", "nodes: [{name: n1}, {name: n2}]"))
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    assert (hasys("switchover", "bare").exit_code, len(simulated.operations())) == (0, 1)


def test_move_proceeds_with_a_warning_if_the_comparison_hangs(hasys: Run, outdated: SimulatedCluster) -> None:
    outdated.nodes.run_command = lambda node, command: asyncio.sleep(300 if node == "n2" else 0, exited(output="true"))
    result = hasys("switchover", "web")
    expected = [english("comparison.running"), english("comparison.unfinished", names="n2")]
    assert (result.exit_code, result.stderr.splitlines()) == (0, expected)


def test_older_agent_causes_no_message_and_no_event(hasys: Run, outdated: SimulatedCluster) -> None:
    outdated.nodes.run_command = lambda node, command: asyncio.sleep(0, exited(2))
    history = hasys("events").stdout
    result = hasys("doctor", "diff", "web")
    assert (result.exit_code, result.stderr, hasys("events").stdout) == (0, "", history)


def test_missing_permission_causes_no_message(hasys: Run, outdated: SimulatedCluster) -> None:
    outdated.fail_requests(Refused("not allowed"), api.CreateOperationRequest)
    result = hasys("doctor", "diff", "web")
    assert (result.exit_code, result.stderr) == (0, "")
