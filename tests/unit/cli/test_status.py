"""Tests for ``hasys status``: JSON that matches docs/reference/json.md, and human-readable output."""

import json
import re
from enum import StrEnum
from typing import Any
from unittest.mock import Mock

import pytest
from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.json_output import status_json
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed, format_time
from hasys.config import TAKEOVER_POLICIES
from hasys.model.coded_messages import msg
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import NodeState, Phase, ResourceState
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests import ROOT
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, contract_view
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.status_output import format_status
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
        return len(actual) == len(expected) and all(map(_contains, actual, expected, strict=False))
    return type(actual) is type(expected) and bool(actual == expected)


@pytest.fixture
def web(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster in which the group web runs on n1."""
    simulated.apply(WEB_MANIFEST)
    return simulated


@proves("A1")
def test_json_matches_documented_contract(hasys: Run, store: SimulatedCluster) -> None:
    store.give_status(contract_view())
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


def test_piped_output_has_key_facts_and_no_control_characters(hasys: Run, web: SimulatedCluster) -> None:
    output = hasys("status", "-o", "wide").stdout
    leader = english("status_view.leader", leader="w", term=1)
    bound = english("status_view.failover_bound", bound="1.155s")
    for text in ("cluster demo", leader, "quorum", bound, "n1", "Ready", "armed", "web", "Running", "VirtualIP/web-ip"):
        assert text in output
    assert "\x1b" not in output
    assert all(line == line.rstrip() for line in output.splitlines())


def test_status_without_quorum_needs_no_root(
    hasys: Run, web: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("asyncio.open_unix_connection", Mock(side_effect=PermissionError))
    web.engine.elect(None)
    assert has_message(hasys("status").stdout, "status_view.no_quorum_leases_expire")


def test_pending_comparison_is_shown() -> None:
    view = contract_view()
    view.groups[0].uncompared.append("n2")
    assert status_json(view)["groups"][0]["uncompared"] == ["n2"]
    assert has_message(format_status(view), "status_view.uncompared", nodes="n2")


def test_two_node_policy_is_shown() -> None:
    view = contract_view()
    view.cluster.policy = "safe"
    assert status_json(view)["cluster"]["policy"] == "safe"
    assert has_message(format_status(view), "status_view.policy", policy="safe")
    view.cluster.quorum = False
    assert has_message(format_status(view), "status_view.no_quorum_groups_kept")


@pytest.mark.parametrize("policy", TAKEOVER_POLICIES)
def test_assumption_of_two_node_policy_is_shown(policy: str) -> None:
    view = contract_view()
    assert status_json(view)["cluster"]["assumption"] == ""
    view.cluster.policy = policy
    assumption = status_json(view)["cluster"]["assumption"]
    assert assumption
    assert has_message(" ".join(format_status(view, "wide").split()), "assumption.line", assumption=assumption)


@pytest.mark.parametrize("kind", ["disk", "nfs", "smb", "s3"])
def test_assumption_of_arbiter_depends_on_its_storage(kind: str) -> None:
    view = contract_view()
    view.cluster.policy, view.cluster.arbiter = "arbiter", kind
    assert has_message(" ".join(format_status(view, "wide").split()), f"arbiter_assumption.{kind}")


@proves("A30")
def test_lost_safety_and_redundancy_are_spelled_out() -> None:
    view = contract_view()
    view.cluster.quorum = False
    view.nodes[0].guard.armed = False
    view.groups[0].redundant = False
    view.groups[0].reason = "n2 is lost"
    output = format_status(view)
    for text in (
        english("status_view.no_quorum_leases_expire"),
        english("status_view.guard_not_armed"),
        english("status_view.not_redundant"),
        "n2 is lost",
    ):
        assert text in output


def test_reason_for_missing_standby_is_shown_exactly_once() -> None:
    view = contract_view()
    group = view.groups[0]
    group.nodes["n2"], group.hindered["n2"] = "Failed", "web-app failed on n2: exit code 7"
    assert format_status(view, "wide").count("n2: web-app failed on n2: exit code 7") == 1
    not_redundant = english("status_view.not_redundant")
    group.redundant, group.alone, group.hindered["n2"] = False, "n2: Lost, no keep-alive", "Lost, no keep-alive"
    assert f"  {not_redundant}: n2: Lost, no keep-alive\n" in format_status(view, "wide")
    group.reason = "n1 is full; no node is better: n2: Lost, no keep-alive"
    assert f"  {group.reason}; {not_redundant}\n" in format_status(view, "wide")
    parsed = status_json(view)["groups"][0]
    assert (parsed["alone"], parsed["hindered"]) == ("n2: Lost, no keep-alive", {"n2": "Lost, no keep-alive"})


def test_stopped_group_shows_user_time_and_start_command(hasys: Run, web: SimulatedCluster) -> None:
    assert hasys("stop", "web", "--reason", "new disk").exit_code == 0
    since = format_time(web.status().groups[0].since)
    assert re.fullmatch(r"20[\d-]+T[\d:.]+Z", since)
    output = hasys("status").stdout
    assert "web: stop by admin: new disk\n" in output
    assert has_message(output, "status_view.stopped_since", time=since, group="web")
    parsed = json.loads(hasys("status", "-o", "json").stdout)["groups"][0]
    assert (parsed["stopped"], parsed["since"]) == (True, since)


def test_unknown_group_is_refused(hasys: Run, web: SimulatedCluster) -> None:
    result = hasys("status", "mail")
    assert (result.exit_code, result.stderr) == (1, "hasys: " + english("api.group_not_found", group="'mail'") + "\n")


def test_unknown_group_is_refused_if_the_server_ignores_the_selection(hasys: Run, web: SimulatedCluster) -> None:
    web.before_request = lambda request: request.ClearField("group")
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


def test_json_watch_prints_one_object_per_line(hasys: Run, web: SimulatedCluster) -> None:
    web.press_ctrl_c_after(0.5)
    lines = hasys("status", "-w", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["cluster"]["name"] for line in lines] == ["demo"]


def test_json_watch_prints_nothing_when_only_time_and_metrics_change(hasys: Run, web: SimulatedCluster) -> None:
    def report_load(cpu: float) -> None:
        web.status_builder.metrics.put("n1", mpb.NodeFigures(cpu=cpu))

    report_load(10.0)
    web.after(1.5, lambda: report_load(50.0))  # Changes constantly; shown with the next change.
    web.after(3.5, lambda: web.put(pb.Operation(metadata={"name": "pause-1"}, spec={"type": "Pause", "group": "web"})))
    web.press_ctrl_c_after(6)
    printed = map(json.loads, hasys("status", "-w", "-o", "json").stdout.splitlines())
    assert [(line["groups"][0]["paused"], line["nodes"][0]["figures"]["cpu"]) for line in printed] == [
        (False, 10.0),
        (True, 50.0),
    ]


def test_monitors_are_shown_with_their_group_and_metrics_with_their_node() -> None:
    view = contract_view()
    view.groups[0].monitors.add(name="page", watches="http", node="n1", state="Failed", message="status 404")
    view.nodes[0].figures.cpu = 51.26
    view.nodes[0].figures.own.add(role="guard", pid=7, restarts=1, memory=4096)
    output = format_status(view)
    assert "Monitor/page" in output
    assert "status 404" in output
    parsed = status_json(view)
    assert parsed["nodes"][0]["figures"]["cpu"] == 51.3
    assert parsed["nodes"][0]["figures"]["own"] == [
        {"role": "guard", "pid": 7, "uptime": "0s", "restarts": 1, "memory": 4096}
    ]
    assert parsed["groups"][0]["monitors"] == [
        {"name": "page", "watches": "http", "node": "n1", "state": "Failed", "message": "status 404", "action": ""}
    ]


def test_piped_watch_prints_one_line_per_change(hasys: Run, web: SimulatedCluster) -> None:
    web.press_ctrl_c_after(3)
    assert hasys("status", "-w").stdout == "leader=w n1=Ready n2=Ready w=Ready web=Running@n1\n"


def test_repeat_is_accepted_only_for_json_watch(hasys: Run, web: SimulatedCluster) -> None:
    web.press_ctrl_c_after(1.5)
    assert len(hasys("status", "-w", "-o", "json", "--repeat").stdout.splitlines()) == 2
    refused = hasys("status", "--repeat")
    assert (refused.exit_code, has_message(refused.stderr, "cli_status.repeat_needs_watch")) == (2, True)


def test_status_without_leader_omits_facts_that_member_cannot_know(hasys: Run, web: SimulatedCluster) -> None:
    web.engine.elect(None)
    output = hasys("status", "-o", "wide").stdout
    assert has_message(output, "status_view.no_quorum_leases_expire")
    assert not has_message(output, "status_view.guard_not_armed")
    assert "0s" not in output
    parsed = json.loads(hasys("status", "-o", "json").stdout)
    assert (parsed["cluster"]["failoverBound"], parsed["groups"][0]["failoverBound"]) == ("", "")


def test_empty_cluster_suggests_a_module_only_when_it_has_quorum(hasys: Run, simulated: SimulatedCluster) -> None:
    assert has_message(hasys("status").stdout, "status_view.no_groups_yet")
    simulated.engine.elect(None)
    assert has_message(hasys("status").stdout, "status_view.no_groups_known")


def test_long_failover_bound_is_rounded_and_explained() -> None:
    view = contract_view()
    assert not has_message(format_status(view, "wide"), "status_view.bound_note")
    view.groups[0].failover_bound.FromMilliseconds(606_201)
    output = format_status(view, "wide")
    assert ("10m7s" in output, has_message(output, "status_view.bound_note")) == (True, True)
    assert status_json(view)["groups"][0]["failoverBound"] == "606.201s"


def test_maintenance_status_and_doctor_answer_without_a_majority(hasys: Run, web: SimulatedCluster) -> None:
    web.engine.elect(None)
    assert hasys("maintenance", "status").exit_code == 0
    assert web.sent(api.ListRequest) == [api.ListRequest(kind="Node", consistency=api.Stale)]
    result = hasys("doctor", "web")
    assert (result.exit_code, has_message(result.stdout, "group_status.no_quorum", node="w")) == (1, True)


def test_doctor_reports_the_lost_majority_of_a_group_that_still_runs(hasys: Run, web: SimulatedCluster) -> None:
    web.give_status(view := web.status())
    view.cluster.quorum = False
    result = hasys("doctor", "web")
    assert (result.exit_code, has_message(result.stdout, "status_view.no_quorum_leases_expire")) == (1, True)


@pytest.mark.parametrize(("policy", "is_advised"), [("safe", True), ("", False)])
def test_policy_safe_names_the_way_to_a_failover(policy: str, is_advised: bool) -> None:
    view = contract_view()
    view.cluster.policy = policy
    for node in view.nodes:
        node.state = "Ready"
    assert not has_message(format_status(view), "overview.policy_safe")
    group = view.groups[0]
    group.redundant = False
    set_prose(group, alone=msg("placement.quorum_depends_on_node", "quorum would be lost without {node}", node="n1"))
    group.typed_alone.CopyFrom(pb.TypedReason(kind=ReasonKind.NEEDED_FOR_MAJORITY, nodes=["n1"]))
    assert has_message(format_status(view), "overview.policy_safe") == is_advised
