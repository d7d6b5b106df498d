"""The commands tell the same story about one of two servers, and advise only what is needed."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.api.schema.kinds import wrap
from hasys.api.schema.service_state import needs_recovery
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.recover import observation
from hasys.cli.menu import situation as menu_situation
from hasys.cli.menu.repairs import Situation, find_repairs
from hasys.cli.top.cluster_state import ClusterSnapshot, build_rows, format_headline
from hasys.model.errors import Unavailable
from hasys.model.message_codes import Code, ReasonKind
from hasys.node.recovery import plan
from hasys.node.recovery.diagnosis import diagnose
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster
from tests.support.cli.fixtures import Run
from tests.support.cli.pair_views import FAILED_AT, REPLACE_ADVICE, healthy_pair, survivor, waiting
from tests.support.messages import has_message

STORY = "crm failed over to n1 in 7 s and is running. It has no Standby"
INTERNALS = ("quorum", "majority", "leader", "epoch", "lease")


def test_healthy_pair_takes_four_lines(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = healthy_pair()
    assert hasys("status").stdout.splitlines() == [
        "GROUP            STATE    ACTIVE  STANDBY  ADDRESS      DATA     REDUNDANT",
        "Customers (crm)  Running  n1      n2       192.0.2.100  in sync  yes",
        "",
        "cluster shop   policy gateway   n1 Ready   n2 Ready",
    ]
    assert all(name in hasys("status", "crm").stdout for name in ("SystemdUnit/mariadb", "Monitor/query"))


def test_status_after_a_failover_begins_with_the_service(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = survivor()
    assert hasys("status").stdout.splitlines() == [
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
    parsed = json.loads(hasys("status", "-o", "json").stdout)
    assert (parsed["cluster"]["quorum"], parsed["nodes"][1]["lostSince"]) == (False, FAILED_AT)
    assert parsed["groups"][0]["failover"] == {"node": "n1", "time": FAILED_AT, "took": "6.8s"}


def test_returning_node_is_not_in_sync_by_its_report_from_before_the_failover(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = healthy_pair()
    replicas = [{"node": node, "state": "Primary"} for node in ("n1", "n2")]
    cluster.view.groups[0].resources.add(kind="PostgreSQL", name="db", state="Running", database={"replicas": replicas})
    assert "not replicated" in hasys("status").stdout.splitlines()[1]


def test_other_commands_agree_after_a_failover(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = survivor()
    check, doctor = hasys("check"), hasys("doctor", "crm").stdout
    assert (check.exit_code, "groups=1;" in check.stdout) == (1, True)
    assert has_message(doctor, "doctor_group.reconnect", names="n2")
    headline = format_headline(ClusterSnapshot(cluster.view), 0)
    assert STORY in check.stdout
    assert STORY in headline
    assert not [word for word in INTERNALS if word in check.stdout + doctor + headline]


@pytest.mark.parametrize("state", ["Working", "Stalled"])
def test_status_mentions_only_a_stalled_archiver(hasys: Run, cluster: FakeCluster, state: str) -> None:
    cluster.view = view = healthy_pair()
    resource = view.groups[0].resources.add(kind="PostgreSQL", name="pg", node="n1", state="Running")
    resource.database.replicas.add(node="n1", state="Primary").details.archiver.state = state
    assert has_message(hasys("status").stdout, "database_status.archive", node="n1") == (state == "Stalled")


def test_refusal_of_a_certificate_is_printed_once(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = view = survivor()
    view.nodes[1].message, view.nodes[1].message_code = "n2 refuses", Code.CERTIFICATE_REFUSED
    assert hasys("status").stdout.count("n2 refuses") == 1


def test_pending_takeover_has_a_time_and_no_advice(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = view = waiting(ReasonKind.START_PENDING)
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
def test_recovery_is_advised_only_if_it_can_help(
    hasys: Run, cluster: FakeCluster, kind: str, code: str, is_advised: bool
) -> None:
    cluster.view = waiting(kind)
    cluster.view.nodes[0].message_code, cluster.view.nodes[0].network_faults["eth0"] = code, "LINK"
    output = hasys("status").stdout
    assert has_message(output, "headline.recover_on", node="n1") == is_advised
    assert has_message(output, "headline.lost", names="n2") or not is_advised
    assert hasys("check").exit_code == 2


def test_no_replacement_is_advised_during_a_start_whose_failover_is_not_recorded_yet(
    hasys: Run, cluster: FakeCluster
) -> None:
    cluster.view = survivor()
    cluster.view.groups[0].phase = "Starting"
    cluster.view.groups[0].ClearField("failover")
    assert REPLACE_ADVICE not in hasys("status").stdout + hasys("check").stdout


@pytest.mark.parametrize(("mode", "is_advised"), [("Auto", False), ("Manual", True)])
def test_recovery_is_not_advised_for_a_resource_that_the_survivor_retries(
    hasys: Run, cluster: FakeCluster, mode: str, is_advised: bool
) -> None:
    cluster.view = survivor()
    cluster.view.groups[0].phase, cluster.view.groups[0].failover_mode = "Failed", mode
    output = hasys("status").stdout
    assert has_message(output, "headline.recover_on", node="n1") == is_advised
    assert has_message(output, "headline.fix_resource", names="crm") != is_advised


@pytest.mark.parametrize("has_quorum", [False, True])
def test_recovery_is_not_advised_without_a_server_for_the_group(
    hasys: Run, cluster: FakeCluster, has_quorum: bool
) -> None:
    cluster.view = view = waiting("")
    view.cluster.quorum, view.cluster.policy = has_quorum, ""
    if has_quorum:
        view.groups[0].nodes["n2"] = "Lost"
    else:
        view.nodes[0].role = "Witness"
    output = hasys("status").stdout
    assert "hasys recover" not in output + hasys("doctor", "crm").stdout
    assert has_message(output, "headline.repair", names="n2")


def test_server_that_has_also_continued_alone_is_not_called_down(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = view = survivor()
    view.cluster.quorum, view.cluster.leader, view.cluster.rival = True, "n1", "n2"
    output = hasys("status").stdout
    assert has_message(output, "survivor.competing", leader="n1", node="n2")
    assert not [word for word in ("is down", "Lost", "node replace") if word in output + hasys("check").stdout]


def test_group_that_an_older_store_holds_is_running(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = waiting("")
    cluster.view.cluster.observed, cluster.view.groups[0].held_by = False, "n1"
    output, check = hasys("status").stdout, hasys("check")
    assert has_message(output, "headline.serving", names="crm", node="n1")
    assert "hasys recover" not in output
    assert (check.exit_code, "groups=1;" in check.stdout) == (1, True)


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
    hasys: Run,
    cluster: FakeCluster,
    build: Callable[[], api.StatusResponse],
    change: Callable[[api.StatusResponse], None],
    text: str,
) -> None:
    cluster.view = build()
    change(cluster.view)
    assert text in hasys("status").stdout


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


def test_events_are_in_time_order_but_json_keeps_the_cursor_last(hasys: Run, cluster: FakeCluster) -> None:
    cluster.put(_event("NodeReady", 30, 1), _event("FailoverStarted", 20, 2))
    assert _reasons(hasys("events").stdout) == ["FailoverStarted", "NodeReady"]
    assert [event["name"] for event in json.loads(hasys("events", "-o", "json").stdout)] == ["e1", "e2"]


def test_survivor_lists_its_uncommitted_events(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view, cluster.uncommitted = survivor(), [_event("FailoverStarted", 20), _event("GroupRunning", 21)]
    cluster.put(_event("GroupAssigned", 10, 1))
    assert _reasons(hasys("events", "crm", "--limit", "2").stdout) == ["FailoverStarted", "GroupRunning"]
    assert "FailoverStarted" in hasys("events", "--history").stdout
    snapshot = ClusterSnapshot(events=(_event("GroupRunning", 21, 9),), observed_events=tuple(cluster.uncommitted))
    assert [row.cells[1] for row in build_rows(snapshot, "events")] == ["GroupRunning", "FailoverStarted"]


def test_follower_prints_each_event_once_across_the_return_of_the_leader(
    hasys: Run, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.view, cluster.uncommitted = survivor(), [_event("NodeLost", 10)]
    is_listed = asyncio.Event()

    async def watch_status() -> AsyncIterator[api.StatusResponse]:
        cluster.uncommitted.append(_event("GroupFailed", 20))
        yield cluster.view
        is_listed.set()

    async def watch(*_: object, **__: object) -> AsyncIterator[api.WatchResponse]:
        if not is_listed.is_set():
            await is_listed.wait()
            raise Unavailable("no leader")
        events = (_event("NodeLost", 10, 8), _event("GroupFailed", 20, 9), _event("NodeReady", 30, 10))
        yield api.WatchResponse(changes=[api.Change(type=api.WatchResponse.ADDED, object=wrap(e)) for e in events])

    monkeypatch.setattr(cluster, "watch_status", watch_status)
    monkeypatch.setattr(cluster, "watch", watch)
    assert _reasons(hasys("events", "-f").stdout) == ["NodeLost", "GroupFailed", "NodeReady"]


def test_monitor_is_tried_on_the_survivor(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = survivor()
    monitor = pb.Monitor(metadata=pb.Metadata(name="query", group="crm"))
    cluster.put(monitor)
    assert hasys("doctor", "monitor", "query").exit_code == 0
    assert cluster.tried_monitors == [("n1", "crm", "query", None)]


@pytest.mark.parametrize("is_member", [True, False])
@pytest.mark.parametrize(
    ("kind", "serving"), [("", {"crm": "n1"}), (ReasonKind.WRITES_BLOCKED, {}), (ReasonKind.WRITES_PAUSED, {})]
)
def test_recover_does_not_count_a_group_as_serving_while_its_writes_wait(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, kind: str, serving: dict[str, str], is_member: bool
) -> None:
    cluster.view = survivor()
    cluster.view.groups[0].typed_reason.kind = kind
    monkeypatch.setattr(observation, "_list_stores", lambda _: [])
    monkeypatch.setattr(persistent_object_cache, "read_objects", lambda _: [])
    situation = asyncio.run(observation._query_cluster(plan.Situation(), Path(), Mock() if is_member else None))
    assert situation.serving == serving


def test_menu_knows_the_groups_while_neither_the_store_nor_the_agent_lists_them(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    cluster.view = survivor()
    cached = [pb.Object(group={"metadata": {"name": name}}) for name in ("crm", "wiki")]
    monkeypatch.setattr(persistent_object_cache, "read_objects", lambda _: cached)
    config = Mock(guard_socket=tmp_path / "guard.sock")
    status = run_with_client(lambda client: menu_situation._query_cluster(client, config)).status
    assert status is not None
    assert [(group.name, group.phase) for group in status.groups] == [("crm", "Running"), ("wiki", "Blocked")]
