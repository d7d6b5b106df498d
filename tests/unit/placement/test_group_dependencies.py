"""Test how a group waits for the groups it needs, in cases that tests/scenarios (e5-needs-*) do not cover."""

from dataclasses import replace

from hasys.model.cluster_view import Candidate, ClusterView, Group, Node, Resource
from hasys.model.monitor_failures import MonitorAction, MonitorFailure
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState, boot_hash
from hasys.model.timing import PROFILES
from hasys.placement import group_dependencies
from tests.proofs import proves
from tests.support.messages import english
from tests.support.placement import builders
from tests.support.placement.decisions import DecisionSummary, decide

pytestmark = proves("E5")
NOW = 100.0


def make_group(name: str, node: str, *, phase: Phase = Phase.RUNNING, **changes: object) -> Group:
    """Return a group with one application that runs on ``node``."""
    state = ResourceState.STARTING if phase is Phase.STARTING else ResourceState.RUNNING
    app = Resource("Application", f"{name}-app", node, 1, state, version=1)
    record = GroupRecord(Assignment(node, 1), phase)
    group = Group(name, (Candidate("n1", 100), Candidate("n2", 50)), resources=(app,), record=record)
    return builders.with_changes(group, **changes)


def stopped_group(name: str) -> Group:
    """Return a group that an operator has stopped."""
    return Group(name, (Candidate("n2"),), record=GroupRecord(Assignment("", 2, stopped=True), Phase.STOPPED))


def decide_for(*groups: Group, now: float = NOW) -> DecisionSummary:
    nodes = {name: builders.make_node(name, now) for name in ("n1", "n2")}
    view = ClusterView(
        PROFILES["default"], leader_since=0.0, silent_since=0.0, now=now, groups={g.name: g for g in groups}
    )
    return decide(replace(view, nodes=nodes), now)


def test_dependencies_are_sorted_first_and_cycles_terminate() -> None:
    groups = {g.name: g for g in (Group("a", needs=("b",)), Group("b", needs=("z", "gone")), Group("c"), Group("z"))}
    assert group_dependencies.sort_by_dependencies(groups) == ["z", "b", "a", "c"]
    groups["z"] = Group("z", needs=("a",))
    assert sorted(group_dependencies.sort_by_dependencies(groups)) == ["a", "b", "c", "z"]


def test_farm_instances_wait_for_dependency_but_relay_does_not() -> None:
    starting = builders.with_changes(
        make_group("web@n1", "n1", needs=("db",)), assignment=Assignment("n1", 2), phase=Phase.STARTING
    )
    instance = replace(starting, owner="web", candidates=(Candidate("n1"),))
    relay = replace(make_group("web", "n1", needs=("db",)), farm=True, candidates=(Candidate("n1"),))
    after = decide_for(relay, instance, stopped_group("db")).groups
    assert after["web@n1"].waits == "db"
    assert after["web"].waits == ""


def test_running_group_only_records_that_its_dependency_is_stopped() -> None:
    web = make_group("web", "n1", needs=("db",))
    decision = decide_for(web, stopped_group("db"))
    assert decision.groups["web"] == replace(web.record, waits="db", stuck=True)
    assert [event for event in decision.events if event.group] == []


def test_group_is_blocked_with_reason_when_dependency_does_not_exist() -> None:
    web = builders.with_changes(
        make_group("web", "n1", needs=("db",)), assignment=Assignment("n1", 2), phase=Phase.STARTING
    )
    record = decide_for(web).groups["web"]
    assert (record.phase, record.reason) == (Phase.BLOCKED, english("placement.dependency_missing", group="db"))


def test_monitor_does_not_move_group_while_dependency_is_down_or_just_back() -> None:
    page = MonitorFailure("page", "n1", MonitorAction.FAILOVER, "HTTP 500", since=NOW - 50)
    web = make_group("web", "n1", needs=("db",), findings=(page,))
    degraded = decide_for(web, stopped_group("db")).groups["web"]
    assert (degraded.assignment, degraded.phase) == (web.assignment, Phase.DEGRADED)
    assert degraded.reason == english("placement.monitor_failed", monitor="page", message="HTTP 500") + "; " + english(
        "placement.dependency_not_running", group="db", phase="Stopped"
    )

    restarted_db = builders.with_changes(make_group("db", "n2"), phase_since=NOW - 5)
    soon = decide_for(web, restarted_db)
    assert soon.groups["web"].assignment.node == "n1"
    later = NOW - 5 + group_dependencies.RECONNECT_GRACE_SECONDS
    assert (soon.next_check or later + 1) <= later
    assert decide_for(web, restarted_db, now=later).groups["web"].assignment.node == "n2"


def test_failed_paused_group_is_not_retried_automatically() -> None:
    broken = Resource("Application", "web-app", "n1", 1, ResourceState.FAILED, "no database", version=1)
    web = make_group("web", "n1", phase=Phase.FAILED, needs=("db",), resources=(broken,), waits="db")
    assert decide_for(web, make_group("db", "n2")).groups["web"].assignment.attempt == 1
    paused = builders.with_changes(web, paused=True)
    assert decide_for(paused, make_group("db", "n2")).groups["web"].assignment.attempt == 0


def test_resource_status_from_before_power_loss_does_not_count_as_running() -> None:
    def reported_in_boot(name: str, node: str, boot: int, **changes: object) -> Group:
        group = make_group(name, node, **changes)
        return replace(group, resources=tuple(replace(r, boot=boot) for r in group.resources))

    app, db = reported_in_boot("app", "n1", 7, needs=("db",)), reported_in_boot("db", "n2", 7)
    after = decide_for(app, db).groups
    assert (after["app"].phase, after["app"].waits) == (Phase.STARTING, "db")
    assert (after["db"].phase, after["db"].reason) == (Phase.STARTING, english("placement.starting_on", node="n2"))
    current_boot = boot_hash("b")
    assert current_boot == boot_hash("b.2"), "a restart of the guard changes nothing"
    assert (
        "app"
        not in decide_for(
            reported_in_boot("app", "n1", current_boot, needs=("db",)), reported_in_boot("db", "n2", current_boot)
        ).groups
    )


def test_group_on_unseen_node_does_not_count_as_running_after_cold_start() -> None:
    nodes = {"n1": builders.make_node("n1", NOW), "n2": Node("n2")}
    groups = {g.name: g for g in (make_group("app", "n1", needs=("db",)), make_group("db", "n2"))}
    view = ClusterView(PROFILES["default"], leader_since=NOW, silent_since=0.0, now=NOW, nodes=nodes, groups=groups)
    assert decide(replace(view, cold=True), NOW).groups["app"].waits == "db"
    assert "app" not in decide(view, NOW).groups


def test_wait_after_cold_start_lasts_until_the_dependency_has_started() -> None:
    """The node's first report can replace the stale one before the leader has noticed the reboot."""
    app, db = make_group("app", "n1", needs=("db",)), make_group("db", "n2")
    waiting = builders.with_changes(app, waits="db")
    resource = replace(db.resources[0], state=ResourceState.STARTING, boot=boot_hash("b"))
    starting = replace(db, resources=(resource,))
    after = decide_for(waiting, starting).groups
    assert after["db"].phase is Phase.DEGRADED
    assert after.get("app", waiting.record).waits == "db"

    assert decide_for(waiting, db).groups["app"].waits == ""
    optional = replace(resource, name="report", state=ResourceState.FAILED, essential=False)
    assert decide_for(waiting, replace(db, resources=(*db.resources, optional))).groups["app"].waits == ""
    assert "app" not in decide_for(app, starting).groups, "the restart of one resource begins no wait"
