"""The commands tell the same story about one of two servers, and advise only what is needed."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.api.schema.json_output import status_json
from hasys.api.schema.service_state import needs_recovery
from hasys.api.server.local_observer import LocalObserver
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.recover import observation
from hasys.cli.menu import situation as menu_situation
from hasys.cli.menu.repairs import Situation, find_repairs
from hasys.cli.top.cluster_state import ClusterSnapshot, build_rows, format_headline
from hasys.model.errors import Unavailable
from hasys.model.message_codes import Code, ReasonKind
from hasys.node.recovery import plan
from hasys.node.recovery.diagnosis import diagnose
from hasys.observation.reader import NodeObservation
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.pair_views import FAILED_AT, REPLACE_ADVICE, healthy_pair, survivor, waiting
from tests.support.cli.samples import group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_diagnostics import serve_monitor_checks
from tests.support.cli.status_output import format_check, format_status
from tests.support.messages import has_message
from tests.support.store.controller_harness import config

STORY = "crm failed over to n1 in 7 s and is running. It has no Standby"
INTERNALS = ("quorum", "majority", "leader", "epoch", "lease")


@pytest.fixture
def pair(store: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster with the group crm. Its status is given, because a survivor learns it from its own guard."""
    store.apply(group_manifest("crm"))
    return store


def test_healthy_pair_takes_four_lines() -> None:
    view = healthy_pair()
    assert format_status(view).splitlines() == [
        "GROUP            STATE    ACTIVE  STANDBY  ADDRESS      DATA     REDUNDANT",
        "Customers (crm)  Running  n1      n2       192.0.2.100  in sync  yes",
        "",
        "cluster shop   policy gateway   n1 Ready   n2 Ready",
    ]
    assert all(name in format_status(view, group="crm") for name in ("SystemdUnit/mariadb", "Monitor/query"))


def test_status_after_a_failover_begins_with_the_service() -> None:
    view = survivor()
    assert format_status(view).splitlines() == [
        f"n2 is down since {FAILED_AT}.",
        f"{STORY}.",
        "Start or reconnect n2.",
        "",
        "GROUP            STATE    ACTIVE  STANDBY  ADDRESS      DATA            REDUNDANT",
        "Customers (crm)  Running  n1      -        192.0.2.100  not replicated  no",
        "",
        "cluster shop   policy gateway   n1 Ready   n2 Lost",
        f"n2: {REPLACE_ADVICE}",
    ]
    parsed = status_json(view)
    assert (parsed["cluster"]["quorum"], parsed["nodes"][1]["lostSince"]) == (False, FAILED_AT)
    assert parsed["groups"][0]["failover"] == {"node": "n1", "time": FAILED_AT, "took": "6.8s"}


def test_returning_node_is_not_in_sync_by_its_report_from_before_the_failover() -> None:
    view = healthy_pair()
    replicas = [{"node": node, "state": "Primary"} for node in ("n1", "n2")]
    view.groups[0].resources.add(kind="PostgreSQL", name="db", state="Running", database={"replicas": replicas})
    assert "not replicated" in format_status(view).splitlines()[1]


def test_other_commands_agree_after_a_failover(hasys: Run, pair: SimulatedCluster) -> None:
    pair.give_status(survivor())
    check, doctor = hasys("check"), hasys("doctor", "crm").stdout
    assert (check.exit_code, "groups=1;" in check.stdout) == (1, True)
    assert has_message(doctor, "doctor_group.reconnect", names="n2")
    headline = format_headline(ClusterSnapshot(survivor()), 0)
    assert STORY in check.stdout
    assert STORY in headline
    assert not [word for word in INTERNALS if word in check.stdout + doctor + headline]


@pytest.mark.parametrize("state", ["Working", "Stalled"])
def test_status_mentions_only_a_stalled_archiver(state: str) -> None:
    view = healthy_pair()
    resource = view.groups[0].resources.add(kind="PostgreSQL", name="pg", node="n1", state="Running")
    resource.database.replicas.add(node="n1", state="Primary").details.archiver.state = state
    assert has_message(format_status(view), "database_status.archive", node="n1") == (state == "Stalled")


def test_refusal_of_a_certificate_is_printed_once() -> None:
    view = survivor()
    view.nodes[1].message, view.nodes[1].message_code = "n2 refuses", Code.CERTIFICATE_REFUSED
    assert format_status(view).count("n2 refuses") == 1


def test_pending_takeover_has_a_time_and_no_advice(hasys: Run, pair: SimulatedCluster) -> None:
    pair.give_status(view := waiting(ReasonKind.START_PENDING))
    output, check = hasys("status").stdout, hasys("check").stdout
    assert has_message(output, "headline.takeover", node="n1", names="crm", seconds=3)
    texts = output + check + hasys("doctor", "crm").stdout + str(build_rows(ClusterSnapshot(view), "nodes"))
    assert not [word for word in ("'hasys ", "reconnect", "not possible", *INTERNALS) if word in texts]
    assert find_repairs(Situation(view, node="n1", peers=("n2",))) == []


@pytest.mark.parametrize(
    ("kind", "code", "is_advised"),
    [
        (ReasonKind.NOT_HELD, "", True),
        ("", "", True),
        (ReasonKind.PEER_ALIVE, "", False),
        (ReasonKind.NOT_HELD, Code.CUT_OFF, False),
        (ReasonKind.NOT_HELD, Code.CERTIFICATE_REFUSED, False),
    ],
)
def test_recovery_is_advised_only_if_it_can_help(kind: str, code: str, is_advised: bool) -> None:
    view = waiting(kind)
    view.nodes[0].message_code, view.nodes[0].network_faults["eth0"] = code, "LINK"
    output = format_status(view)
    assert has_message(output, "headline.recover_on", node="n1") == is_advised
    assert has_message(output, "headline.lost", names="n2") or not is_advised
    assert format_check(view)[0] == 2


def test_no_replacement_is_advised_during_a_start_whose_failover_is_not_recorded_yet() -> None:
    view = survivor()
    view.groups[0].phase = "Starting"
    view.groups[0].ClearField("failover")
    assert REPLACE_ADVICE not in format_status(view) + format_check(view)[1]


@pytest.mark.parametrize(("mode", "is_advised"), [("Auto", False), ("Manual", True)])
def test_recovery_is_not_advised_for_a_resource_that_the_survivor_retries(mode: str, is_advised: bool) -> None:
    view = survivor()
    view.groups[0].phase, view.groups[0].failover_mode = "Failed", mode
    output = format_status(view)
    assert has_message(output, "headline.recover_on", node="n1") == is_advised
    assert has_message(output, "headline.fix_resource", names="crm") != is_advised


@pytest.mark.parametrize(
    ("state", "other", "needs_fix"),
    [("Failed", "Lost", True), ("Failed", "Standby", False), ("Stopped", "Lost", False)],
)
def test_recovery_that_can_only_retry_a_resource_follows_its_fix(state: str, other: str, needs_fix: bool) -> None:
    view = survivor()
    view.cluster.quorum, group = True, view.groups[0]
    group.phase, group.resources[1].state, group.nodes["n2"] = "Failed", state, other
    output = format_status(view)
    assert has_message(output, "headline.recover_on", node="n1")
    assert has_message(output, "headline.fix_first", names="crm") == needs_fix


@pytest.mark.parametrize("has_quorum", [False, True])
def test_recovery_is_not_advised_without_a_server_for_the_group(
    hasys: Run, pair: SimulatedCluster, has_quorum: bool
) -> None:
    pair.give_status(view := waiting(""))
    view.cluster.quorum, view.cluster.policy = has_quorum, ""
    if has_quorum:
        view.groups[0].nodes["n2"] = "Lost"
    else:
        view.nodes[0].role = "Witness"
    output = hasys("status").stdout
    assert "hasys recover" not in output + hasys("doctor", "crm").stdout
    assert has_message(output, "headline.repair", names="n2")


def test_server_that_has_also_continued_alone_is_not_called_down() -> None:
    view = survivor()
    view.cluster.quorum, view.cluster.leader, view.cluster.rival = True, "n1", "n2"
    output = format_status(view)
    assert has_message(output, "survivor.competing", leader="n1", node="n2")
    assert not [word for word in ("is down", "Lost", "node replace") if word in output + format_check(view)[1]]


def _break_primary(view: api.StatusResponse) -> None:
    view.groups[0].resources[0].copies[0].state = "Broken"
    view.groups[0].resources[0].message = "/srv/crm does not exist"


@pytest.mark.parametrize("build", [healthy_pair, survivor])
@pytest.mark.parametrize(
    ("change", "text"),
    [
        (_break_primary, "  broken  "),
        (_break_primary, "crm: ReplicatedDirectory/files: /srv/crm does not exist"),
        (lambda v: setattr(v.groups[0].resources[1], "state", "Starting"), "SystemdUnit/mariadb is Starting on n1"),
        (lambda v: setattr(v.groups[0].monitors[0], "state", "Failed"), "crm: Monitor/query is Failed on n1"),
        (lambda v: setattr(v.groups[0].backup.status, "failure", "no space"), "the last backup failed: no space"),
        (lambda v: setattr(v.groups[0].drill, "trouble", "no port"), "no port"),
        (lambda v: setattr(v.groups[0], "drill_overdue", True), "the last drill is too old"),
        (lambda v: setattr(v.groups[0], "in_maintenance", True), "maintenance mode"),
        (lambda v: setattr(v.groups[0], "paused", True), "automatic failover is paused"),
        (lambda v: setattr(v.nodes[0], "maintenance", "by kim"), "n1: in maintenance mode, by kim"),
        (lambda v: setattr(v.nodes[0], "message", "disk is full"), "n1: disk is full"),
        (lambda v: setattr(v.nodes[0].guard, "armed", False), "n1: guard not armed"),
        (lambda v: setattr(v.cluster, "rival", "dr1"), "dr1 has taken over"),
        (lambda v: setattr(v.cluster, "policy_change", "changing to safe"), "changing to safe"),
    ],
)
def test_overview_shows_each_problem(
    build: Callable[[], api.StatusResponse],
    change: Callable[[api.StatusResponse], None],
    text: str,
) -> None:
    view = build()
    change(view)
    assert text in format_status(view)


def _situation(view: api.StatusResponse) -> plan.Situation:
    serving = {group.name: group.held_by for group in view.groups if group.held_by}
    takeover = plan.Takeover(plan.Action.CONTINUE_ALONE)
    return plan.Situation(view, node="n1", absent=["n2"], serving=serving, takeover=takeover)


@pytest.mark.parametrize(("seconds", "is_offered"), [(59, False), (60, True)])
def test_distant_start_does_not_hold_back_a_recovery(seconds: int, is_offered: bool) -> None:
    view = waiting(ReasonKind.START_PENDING)
    view.groups[0].starts_in.FromSeconds(seconds)
    blocked = view.groups.add(name="erp", phase="Blocked")
    assert needs_recovery(blocked, view) == is_offered
    assert bool(diagnose(_situation(view), plan.Request()).steps) == is_offered


def test_recover_waits_for_a_takeover_and_then_says_what_it_gains() -> None:
    pending = diagnose(_situation(waiting(ReasonKind.START_PENDING)), plan.Request())
    assert (pending.steps, len(pending.waits)) == ([], 1)
    assert diagnose(_situation(survivor()), plan.Request()).is_optional
    needed = diagnose(_situation(waiting(ReasonKind.NOT_HELD)), plan.Request())
    assert (len(needed.steps), needed.is_optional) == (1, False)


@pytest.mark.parametrize(("age", "step_count"), [(10, 0), (100, 1)])
def test_recover_does_not_wait_forever_for_a_start(age: int, step_count: int) -> None:
    view = survivor()
    view.groups[0].phase, view.groups[0].held_by = "Starting", ""
    view.groups[0].failover.ClearField("took")
    view.cluster.time.seconds = view.groups[0].failover.time.seconds + age
    assert len(diagnose(_situation(view), plan.Request()).steps) == step_count


def _event(reason: str, second: int, version: int = 0) -> pb.Event:
    metadata = pb.Metadata(name=f"e{version}", resource_version=version) if version else None
    event = pb.Event(metadata=metadata, id=reason, reason=reason, type="Normal", node="n1")
    event.regarding.kind, event.regarding.name, event.time.seconds = "Group", "crm", second
    return event


def _reasons(output: str) -> list[str]:
    return [line.split()[2] for line in output.splitlines()[1:]]


def test_events_are_in_time_order_but_json_keeps_the_cursor_last(hasys: Run, store: SimulatedCluster) -> None:
    store.put(_event("NodeReady", 30), _event("FailoverStarted", 20))
    assert _reasons(hasys("events").stdout) == ["FailoverStarted", "NodeReady"]
    assert [event["name"] for event in json.loads(hasys("events", "-o", "json").stdout)] == ["e1", "e2"]


def _lose_leader(store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, *events: pb.Event) -> list[pb.Event]:
    """Make the server a survivor whose agent has recorded ``events``. Return the agent's uncommitted events."""
    uncommitted = list(events)

    async def observe(node: str, run_dir: Path) -> NodeObservation:
        return NodeObservation(node, agent=Mock(events=uncommitted))

    monkeypatch.setattr("hasys.api.server.local_observer.observe", observe)
    observer = LocalObserver(config())
    store.engine.elect(None)
    store.resources.find_observer = lambda: None if store.engine.status().leader else observer
    store.give_status(survivor())
    return uncommitted


def test_survivor_lists_its_uncommitted_events(
    hasys: Run, store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.put(_event("GroupAssigned", 10))
    uncommitted = _lose_leader(store, monkeypatch, _event("FailoverStarted", 20), _event("GroupRunning", 21))
    assert _reasons(hasys("events", "crm", "--limit", "2").stdout) == ["FailoverStarted", "GroupRunning"]
    assert "FailoverStarted" in hasys("events", "--history").stdout
    snapshot = ClusterSnapshot(events=(_event("GroupRunning", 21, 9),), observed_events=tuple(uncommitted))
    assert [row.cells[1] for row in build_rows(snapshot, "events")] == ["GroupRunning", "FailoverStarted"]


def test_follower_prints_each_event_once_across_the_return_of_the_leader(
    hasys: Run, store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    uncommitted = _lose_leader(store, monkeypatch, _event("NodeLost", 10))
    store.give_status(view := survivor())
    store.fail_requests(Unavailable("no leader"), api.WatchRequest)

    def fail_group() -> None:
        uncommitted.append(_event("GroupFailed", 20))
        view.cluster.uncommitted_event = uncommitted[-1].id

    def elect_leader() -> None:
        store.engine.elect("w")
        store.stop_failing_requests()
        store.give_status(healthy_pair())
        store.put(*uncommitted, _event("NodeReady", 30))

    store.after(2, fail_group)
    store.after(5, elect_leader)
    store.press_ctrl_c_after(10)
    assert _reasons(hasys("events", "-f").stdout) == ["NodeLost", "GroupFailed", "NodeReady"]


def test_monitor_is_tried_on_the_survivor(hasys: Run, pair: SimulatedCluster) -> None:
    pair.apply(manifest_of("Monitor", "query", "tcp: {port: 3306}", "crm"))
    pair.give_status(survivor())
    serve_monitor_checks(pair)
    assert hasys("doctor", "monitor", "query").exit_code == 0
    assert pair.sent(api.TryMonitorRequest) == [api.TryMonitorRequest(node="n1", group="crm", name="query")]


@pytest.mark.parametrize("is_member", [True, False])
@pytest.mark.parametrize(
    ("kind", "serving"), [("", {"crm": "n1"}), (ReasonKind.WRITES_BLOCKED, {}), (ReasonKind.WRITES_PAUSED, {})]
)
def test_recover_does_not_count_a_group_as_serving_while_its_writes_wait(
    pair: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, kind: str, serving: dict[str, str], is_member: bool
) -> None:
    pair.give_status(view := survivor())
    view.groups[0].typed_reason.kind = kind
    monkeypatch.setattr(observation, "_list_stores", lambda _: [])
    monkeypatch.setattr(persistent_object_cache, "read_objects", lambda _: [])
    situation = asyncio.run(observation._query_cluster(plan.Situation(), Path(), Mock() if is_member else None))
    assert situation.serving == serving


def test_menu_knows_the_groups_while_neither_the_store_nor_the_agent_lists_them(
    store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    store.give_status(survivor())
    cached = [pb.Object(group={"metadata": {"name": name}}) for name in ("crm", "wiki")]
    monkeypatch.setattr(persistent_object_cache, "read_objects", lambda _: cached)
    node = Mock(guard_socket=tmp_path / "guard.sock")
    status = run_with_client(lambda client: menu_situation._query_cluster(client, node)).status
    assert status is not None
    assert [(group.name, group.phase) for group in status.groups] == [("crm", "Running"), ("wiki", "Blocked")]
