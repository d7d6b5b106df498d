"""``hasys what-if`` and ``--dry-run``: what would happen, in words, and nothing done."""

from __future__ import annotations

import json

import pytest

from hasys.api.schema.convert import duration
from hasys.model.errors import NoMajority
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.unit.cli.conftest import Run
from tests.unit.cli.fake import FakeCluster, contract_view


def moved() -> api.WhatIfResponse:
    answer = api.WhatIfResponse()
    web = answer.groups.add(name="web", node="n1", target="n2", alone="n1: Lost, no keep-alive")
    web.expected.CopyFrom(duration(0.9))
    web.longest.CopyFrom(duration(1.4))
    web.obstacles["n3"] = web.gates["n3"] = "gate replica: 87 is less than 95"
    return answer


def test_each_node_is_asked_about_in_turn(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.nodes.add(name="w", role="Witness")
    cluster.forecasts["n1"] = moved()
    result = hasys("what-if")
    assert result.exit_code == 0, result.output
    assert result.stdout.splitlines() == [
        "LOST  GROUP  NOW  THEN  EXPECTED  AT MOST  REASON",
        "n1    web    n1   n2    900ms     1.4s     n3: gate replica: 87 is less than 95;"
        " not redundant then: n1: Lost, no keep-alive",
        "w     -      -    -     -         -        nothing would change",
    ]


def test_scripts_get_every_part_of_the_answer(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts["n1"] = moved()
    (told,) = json.loads(hasys("what-if", "node/n1", "-o", "json").stdout)
    assert told["lost"] == "n1"
    gate = {"n3": "gate replica: 87 is less than 95"}
    assert told["groups"] == [
        {"name": "web", "node": "n1", "target": "n2", "reason": "", "alone": "n1: Lost, no keep-alive",
         "obstacles": gate, "gates": gate, "expected": "900ms", "longest": "1.4s"},
    ]  # fmt: skip


def test_one_interface_of_a_node_can_be_asked_about(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts["n1"] = moved()
    assert "\nn1 eth0  web    n1   n2 " in hasys("what-if", "n1", "--interface", "eth0").stdout
    assert cluster.wondered[0].unplugged == api.NodeInterface(node="n1", interface="eth0")
    assert hasys("what-if", "--interface", "eth0").exit_code == 2


@pytest.mark.parametrize(
    "words",
    ["switchover web", "failover web --force --to n2", "resolve web --node n2 --role active", "fence-confirm n1",
     "pause web", "retry web", "drain n1"],
)  # fmt: skip
def test_a_dry_run_asks_for_no_operation_and_no_yes(hasys: Run, cluster: FakeCluster, words: str) -> None:
    cluster.forecasts[""] = moved()
    result = hasys(*words.split(), "--dry-run")
    assert result.exit_code == 0, result.output
    assert result.stdout.startswith("dry run, nothing was changed: ")
    assert "web    n1   n2" in result.stdout
    assert (len(cluster.wondered), cluster.asked) == (1, [])


def test_a_dry_run_shows_the_warning_of_a_database_that_would_move(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts[""], cluster.view = moved(), contract_view()
    cluster.view.groups[0].resources.add(kind="PostgreSQL", name="db", message="a move loses slots")
    cluster.view.groups.add(name="other").resources.add(kind="PostgreSQL", name="stays", message="not concerned")
    assert hasys("switchover", "web", "--dry-run").stdout.endswith("\ndb: a move loses slots\n")


def test_a_dry_run_of_what_would_be_refused_is_status_1_with_the_reason(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts[""] = api.WhatIfResponse(refused=True, message="web is already on n1")
    result = hasys("switchover", "web", "--to", "n1", "--dry-run")
    assert result.exit_code == 1
    assert result.stderr == "hasys: switchover of web to n1 is refused: web is already on n1\n"
    assert cluster.wondered[0].operation == pb.OperationSpec(type=pb.OperationSpec.Switchover, group="web", node="n1")


def test_without_a_majority_a_dry_run_never_acts_on_this_node(hasys: Run, cluster: FakeCluster) -> None:
    cluster.fails = NoMajority("no majority: n2 is alone")
    result = hasys("failover", "web", "--force", "--to", "n2", "--yes", "--dry-run")
    assert result.exit_code == 1
    assert result.stderr.startswith("hasys: no majority: failover of web to n2 needs one")
