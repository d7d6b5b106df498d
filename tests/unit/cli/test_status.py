"""Tests for ``hasys status``: JSON that matches docs/reference/json.md, and human-readable output."""

from __future__ import annotations

import json
import re
from enum import StrEnum
from typing import Any
from unittest.mock import Mock

import pytest
from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed
from hasys.config import TAKEOVER_POLICIES
from hasys.model.coded_messages import msg
from hasys.model.placement_records import NodeState, Phase, ResourceState
from tests import ROOT
from tests.proofs import proves
from tests.support.cli.fake_cluster import FakeCluster, contract_view
from tests.support.cli.fixtures import Run
from tests.support.messages import english, has_message

JSON_REFERENCE = (ROOT / "docs/reference/json.md").read_text("utf-8")
CONTRACT = JSON_REFERENCE[
    JSON_REFERENCE.index("```json") + 7 : JSON_REFERENCE.index("```", JSON_REFERENCE.index("```json") + 7)
]


def _contains(actual: Any, expected: Any) -> bool:
    """Return whether ``actual`` has every field of ``expected`` with the same value. Additional fields are allowed."""
    if isinstance(expected, dict):
        return isinstance(actual, dict) and all(k in actual and _contains(actual[k], v) for k, v in expected.items())
    if isinstance(expected, list):
        return len(actual) == len(expected) and all(map(_contains, actual, expected))
    return type(actual) is type(expected) and bool(actual == expected)


@proves("A1")
def test_json_matches_documented_contract(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    result = hasys("status", "-o", "json")
    assert result.exit_code == 0
    assert _contains(json.loads(result.stdout), json.loads(CONTRACT)), result.stdout


@pytest.mark.parametrize(
    ("field", "states"),
    [("nodes[].state", NodeState), ("groups[].phase", Phase), ("groups[].resources[].state", ResourceState)],
)
def test_json_reference_lists_every_state(field: str, states: type[StrEnum]) -> None:
    row = next(line for line in JSON_REFERENCE.splitlines() if line.startswith(f"| `{field}` |"))
    assert set(re.findall(r"`([A-Z]\w+)`", row)) == set(states)


def test_piped_output_has_key_facts_and_no_control_characters(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    output = hasys("status", "-o", "wide").stdout
    leader = english("status_view.leader", leader="n1", term=4)
    bound = english("status_view.failover_bound", bound="1.4s")
    for text in ("cluster demo", leader, "quorum", bound, "n1", "Ready", "armed", "web", "Running", "VirtualIP/web-ip"):
        assert text in output
    assert "\x1b" not in output
    assert all(line == line.rstrip() for line in output.splitlines())


def test_status_without_quorum_needs_no_root(hasys: Run, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("asyncio.open_unix_connection", Mock(side_effect=PermissionError))
    cluster.view = contract_view()
    cluster.view.cluster.quorum = False
    assert has_message(hasys("status").stdout, "status_view.no_quorum_leases_expire")


def test_pending_comparison_is_shown(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.groups[0].uncompared.append("n2")
    assert json.loads(hasys("status", "-o", "json").stdout)["groups"][0]["uncompared"] == ["n2"]
    assert has_message(hasys("status").stdout, "status_view.uncompared", nodes="n2")


def test_two_node_policy_is_shown(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.cluster.policy = "safe"
    assert json.loads(hasys("status", "-o", "json").stdout)["cluster"]["policy"] == "safe"
    assert has_message(hasys("status").stdout, "status_view.policy", policy="safe")
    cluster.view.cluster.quorum = False
    assert has_message(hasys("status").stdout, "status_view.no_quorum_groups_kept")


@pytest.mark.parametrize("policy", TAKEOVER_POLICIES)
def test_assumption_of_two_node_policy_is_shown(hasys: Run, cluster: FakeCluster, policy: str) -> None:
    cluster.view = contract_view()
    assert json.loads(hasys("status", "-o", "json").stdout)["cluster"]["assumption"] == ""
    cluster.view.cluster.policy = policy
    assumption = json.loads(hasys("status", "-o", "json").stdout)["cluster"]["assumption"]
    assert assumption
    assert has_message(" ".join(hasys("status", "-o", "wide").stdout.split()), "assumption.line", assumption=assumption)


@pytest.mark.parametrize("kind", ["disk", "nfs", "smb", "s3"])
def test_assumption_of_arbiter_depends_on_its_storage(hasys: Run, cluster: FakeCluster, kind: str) -> None:
    cluster.view = contract_view()
    cluster.view.cluster.policy, cluster.view.cluster.arbiter = "arbiter", kind
    assert has_message(" ".join(hasys("status", "-o", "wide").stdout.split()), f"arbiter_assumption.{kind}")


@proves("A30")
def test_lost_safety_and_redundancy_are_spelled_out(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.cluster.quorum = False
    cluster.view.nodes[0].guard.armed = False
    cluster.view.groups[0].redundant = False
    cluster.view.groups[0].reason = "n2 is lost"
    output = hasys("status").stdout
    for text in (
        english("status_view.no_quorum_leases_expire"),
        english("status_view.guard_not_armed"),
        english("status_view.not_redundant"),
        "n2 is lost",
    ):
        assert text in output


def test_reason_for_missing_standby_is_shown_exactly_once(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    group = cluster.view.groups[0]
    group.nodes["n2"], group.hindered["n2"] = "Failed", "web-app failed on n2: exit code 7"
    assert hasys("status", "-o", "wide").stdout.count("n2: web-app failed on n2: exit code 7") == 1
    not_redundant = english("status_view.not_redundant")
    group.redundant, group.alone, group.hindered["n2"] = False, "n2: Lost, no keep-alive", "Lost, no keep-alive"
    assert f"  {not_redundant}: n2: Lost, no keep-alive\n" in hasys("status", "-o", "wide").stdout
    group.reason = "n1 is full; no node is better: n2: Lost, no keep-alive"
    assert f"  {group.reason}; {not_redundant}\n" in hasys("status", "-o", "wide").stdout
    parsed = json.loads(hasys("status", "-o", "json").stdout)["groups"][0]
    assert (parsed["alone"], parsed["hindered"]) == ("n2: Lost, no keep-alive", {"n2": "Lost, no keep-alive"})


def test_stopped_group_shows_user_time_and_start_command(hasys: Run, cluster: FakeCluster) -> None:
    group = cluster.view.groups.add(name="web", phase="Stopped", reason="stop by kim: new disk", stopped=True)
    group.since.FromJsonString("2026-12-23T22:10:00Z")
    output = hasys("status").stdout
    assert "web: stop by kim: new disk\n" in output
    assert has_message(output, "status_view.stopped_since", time="2026-12-23T22:10:00.000Z", group="web")
    parsed = json.loads(hasys("status", "-o", "json").stdout)["groups"][0]
    assert (parsed["stopped"], parsed["since"]) == (True, "2026-12-23T22:10:00.000Z")


def test_unknown_group_is_refused(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    result = hasys("status", "mail")
    assert result.exit_code == 1
    assert result.stderr == "hasys: " + english("cli_status.group_not_found", group="mail") + "\n"


@pytest.mark.parametrize(
    ("nanoseconds", "text"),
    [(0, ""), (420, "0s"), (35_081_170, "35ms"), (1_499_600_000, "1.5s"), (250_400, "0.25ms"), (61 * 10**9, "61s")],
)
def test_elapsed_time_is_rounded_for_display(nanoseconds: int, text: str) -> None:
    span = Duration()
    span.FromNanoseconds(nanoseconds)
    assert format_elapsed(span) == text


def test_json_watch_prints_one_object_per_line(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    lines = hasys("status", "-w", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["cluster"]["name"] for line in lines] == ["demo"]


def test_json_watch_prints_nothing_when_only_time_and_metrics_change(hasys: Run, cluster: FakeCluster) -> None:
    later, changed = contract_view(), contract_view()
    later.cluster.time.seconds = 1
    later.nodes[0].figures.cpu = 50.0  # Changes constantly; shown with the next change.
    changed.groups[0].phase = "Degraded"
    cluster.view, cluster.later_views = contract_view(), [later, changed]
    lines = hasys("status", "-w", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["groups"][0]["phase"] for line in lines] == ["Running", "Degraded"]


def test_monitors_are_shown_with_their_group_and_metrics_with_their_node(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.groups[0].monitors.add(name="page", watches="http", node="n1", state="Failed", message="status 404")
    cluster.view.nodes[0].figures.cpu = 51.26
    cluster.view.nodes[0].figures.own.add(role="guard", pid=7, restarts=1, memory=4096)
    output = hasys("status").stdout
    assert "Monitor/page" in output
    assert "status 404" in output
    parsed = json.loads(hasys("status", "-o", "json").stdout)
    assert parsed["nodes"][0]["figures"]["cpu"] == 51.3
    assert parsed["nodes"][0]["figures"]["own"] == [
        {"role": "guard", "pid": 7, "uptime": "0s", "restarts": 1, "memory": 4096}
    ]
    assert parsed["groups"][0]["monitors"] == [
        {"name": "page", "watches": "http", "node": "n1", "state": "Failed", "message": "status 404", "action": ""}
    ]


def test_piped_watch_prints_one_line_per_change(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    assert hasys("status", "-w").stdout == "leader=n1 n1=Ready web=Running@n1\n"


def test_repeat_is_accepted_only_for_json_watch(cluster: FakeCluster, hasys: Run) -> None:
    cluster.view, cluster.later_views = contract_view(), [contract_view()]
    assert len(hasys("status", "-w", "-o", "json", "--repeat").stdout.splitlines()) == 2
    refused = hasys("status", "--repeat")
    assert (refused.exit_code, has_message(refused.stderr, "cli_status.repeat_needs_watch")) == (2, True)


def test_status_without_leader_omits_facts_that_member_cannot_know(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    cluster.view.cluster.quorum = False
    cluster.view.cluster.leader = ""
    cluster.view.cluster.ClearField("failover_bound")
    cluster.view.groups[0].ClearField("failover_bound")
    cluster.view.nodes[0].guard.armed = False
    output = hasys("status", "-o", "wide").stdout
    assert has_message(output, "status_view.no_quorum_leases_expire")
    assert not has_message(output, "status_view.guard_not_armed")
    assert "0s" not in output
    parsed = json.loads(hasys("status", "-o", "json").stdout)
    assert (parsed["cluster"]["failoverBound"], parsed["groups"][0]["failoverBound"]) == ("", "")


def test_empty_cluster_suggests_a_module_only_when_it_has_quorum(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view.Clear()
    assert has_message(hasys("status").stdout, "status_view.no_groups_known")
    cluster.view.cluster.quorum = True
    assert has_message(hasys("status").stdout, "status_view.no_groups_yet")


def test_long_failover_bound_is_rounded_and_explained(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = contract_view()
    assert not has_message(hasys("status", "-o", "wide").stdout, "status_view.bound_note")
    cluster.view.groups[0].failover_bound.FromMilliseconds(606_201)
    output = hasys("status", "-o", "wide").stdout
    assert ("10m7s" in output, has_message(output, "status_view.bound_note")) == (True, True)
    assert json.loads(hasys("status", "-o", "json").stdout)["groups"][0]["failoverBound"] == "606.201s"


def test_maintenance_status_and_doctor_answer_without_a_majority(
    hasys: Run, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.view = contract_view()
    cluster.view.cluster.quorum = False
    monkeypatch.setattr(cluster, "list", listing := Mock(wraps=cluster.list))
    assert hasys("maintenance", "status").exit_code == 0
    listing.assert_called_once_with("Node", stale=True)
    result = hasys("doctor", "web")
    assert (result.exit_code, has_message(result.stdout, "status_view.no_quorum_leases_expire")) == (1, True)


@pytest.mark.parametrize(("policy", "is_advised"), [("safe", True), ("", False)])
def test_policy_safe_names_the_way_to_a_failover(
    hasys: Run, cluster: FakeCluster, policy: str, is_advised: bool
) -> None:
    cluster.view = contract_view()
    cluster.view.cluster.policy = policy
    for node in cluster.view.nodes:
        node.state = "Ready"
    assert not has_message(hasys("status").stdout, "overview.policy_safe")
    group = cluster.view.groups[0]
    group.redundant = False
    set_prose(group, alone=msg("placement.quorum_depends_on_node", "quorum would be lost without {node}", node="n1"))
    assert has_message(hasys("status").stdout, "overview.policy_safe") == is_advised
