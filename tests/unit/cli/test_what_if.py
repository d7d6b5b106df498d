"""Tests for ``hasys what-if`` and ``--dry-run``, which describe what would happen and change nothing."""

from __future__ import annotations

import json

import pytest

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.errors import NoMajority
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster, contract_view
from tests.support.cli.fixtures import Run
from tests.support.messages import english, starts_with_message


def move_forecast() -> api.WhatIfResponse:
    response = api.WhatIfResponse()
    web = response.groups.add(name="web", node="n1", target="n2", alone="n1: Lost, no keep-alive")
    web.expected.CopyFrom(duration(0.9))
    web.longest.CopyFrom(duration(1.4))
    web.obstacles["n3"] = web.gates["n3"] = "gate replica: 87 is less than 95"
    return response


def test_what_if_simulates_loss_of_each_node(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.nodes.add(name="w", role="Witness")
    cluster.forecasts["n1"] = move_forecast()
    result = hasys("what-if")
    assert result.exit_code == 0, result.output
    assert result.stdout.splitlines() == [
        "LOST  GROUP  NOW  THEN  EXPECTED  AT MOST  REASON",
        "n1    web    n1   n2    900ms     1.4s     n3: gate replica: 87 is less than 95; "
        + english("cli_what_if.not_redundant", cause="n1: Lost, no keep-alive"),
        "w     -      -    -     -         -        " + english("cli_what_if.no_change"),
    ]


def test_json_contains_every_field_of_forecast(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts["n1"] = move_forecast()
    (forecast,) = json.loads(hasys("what-if", "node/n1", "-o", "json").stdout)
    assert forecast["lost"] == "n1"
    preconditions = {"n3": "gate replica: 87 is less than 95"}
    assert forecast["groups"] == [
        {"name": "web", "node": "n1", "target": "n2", "reason": "", "alone": "n1: Lost, no keep-alive",
         "obstacles": preconditions, "gates": preconditions, "expected": "900ms", "longest": "1.4s"},
    ]  # fmt: skip


def test_what_if_simulates_loss_of_one_interface(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts["n1"] = move_forecast()
    assert "\nn1 eth0  web    n1   n2 " in hasys("what-if", "n1", "--interface", "eth0").stdout
    assert cluster.what_if_requests[0].unplugged == api.NodeInterface(node="n1", interface="eth0")
    assert hasys("what-if", "--interface", "eth0").exit_code == 2


@pytest.mark.parametrize(
    "command",
    ["switchover web", "failover web --force --to n2", "resolve web --node n2 --role active", "fence-confirm n1",
     "pause web", "retry web", "drain n1"],
)  # fmt: skip
def test_dry_run_creates_no_operation_and_needs_no_confirmation(hasys: Run, cluster: FakeCluster, command: str) -> None:
    cluster.forecasts[""] = move_forecast()
    result = hasys(*command.split(), "--dry-run")
    assert result.exit_code == 0, result.output
    assert starts_with_message(result.stdout, "cli_operation.dry_run")
    assert "web    n1   n2" in result.stdout
    assert (len(cluster.what_if_requests), cluster.operations) == (1, [])


def test_dry_run_shows_warning_of_database_that_would_move(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts[""], cluster.view = move_forecast(), contract_view()
    cluster.view.groups[0].resources.add(kind="PostgreSQL", name="db", message="a move loses slots")
    cluster.view.groups.add(name="other").resources.add(kind="PostgreSQL", name="stays", message="not concerned")
    assert hasys("switchover", "web", "--dry-run").stdout.endswith("\ndb: a move loses slots\n")


def test_dry_run_of_refused_operation_exits_with_1_and_reason(hasys: Run, cluster: FakeCluster) -> None:
    cluster.forecasts[""] = api.WhatIfResponse(refused=True, message="web is already on n1")
    result = hasys("switchover", "web", "--to", "n1", "--dry-run")
    assert result.exit_code == 1
    assert (
        result.stderr
        == "hasys: "
        + english("cli_operation.refused", operation="switchover of web to n1", reason="web is already on n1")
        + "\n"
    )
    assert cluster.what_if_requests[0].operation == pb.OperationSpec(
        type=pb.OperationSpec.Switchover, group="web", node="n1"
    )


def test_dry_run_without_quorum_never_starts_override(hasys: Run, cluster: FakeCluster) -> None:
    cluster.connect_error = NoMajority("no majority: n2 is alone")
    result = hasys("failover", "web", "--force", "--to", "n2", "--yes", "--dry-run")
    assert result.exit_code == 1
    assert result.stderr.startswith(
        "hasys: "
        + english("cli_operation.no_majority", en_phrase="no majority: ", operation="failover of web to n2", error="")
    )
