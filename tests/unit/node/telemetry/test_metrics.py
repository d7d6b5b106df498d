"""Test the table of metrics: its names, the values read from a status, and the dashboard and alerts that use it."""

import re
from pathlib import Path

import pytest
import yaml

from hasys.node.telemetry.metrics import ALL_METRICS, MetricType
from hasys.v1 import api_pb2 as api
from tests.support.telemetry.dashboards import ALERTS, DASHBOARDS, expressions
from tests.support.telemetry.sample_status import sample_status

BY_NAME = {metric.name: metric for metric in ALL_METRICS}


def read_metric(name: str, response: api.StatusResponse) -> dict[tuple[str, ...], float]:
    metric = BY_NAME[name]
    assert metric.read is not None
    return dict(metric.read(response))


def test_metric_names_are_unique_and_follow_prometheus_conventions() -> None:
    assert len(BY_NAME) == len(ALL_METRICS)
    assert [m.name for m in ALL_METRICS if not re.fullmatch(r"hasys_[a-z_]+", m.name)] == []
    assert [m.name for m in ALL_METRICS if (m.kind is MetricType.COUNTER) is not m.name.endswith("_total")] == []


@pytest.mark.parametrize("metric", [m for m in ALL_METRICS if m.read is not None], ids=lambda m: m.name)
def test_every_metric_is_read_with_its_labels_and_invents_no_samples(metric: object) -> None:
    assert isinstance(metric, type(ALL_METRICS[0]))
    assert metric.read is not None
    samples = list(metric.read(sample_status()))
    assert samples, "the sample has it"
    assert {len(labels) for labels, _ in samples} == {len(metric.labels)}
    assert len({labels for labels, _ in samples}) == len(samples), "no series twice"
    empty = list(metric.read(api.StatusResponse()))
    assert empty in ([], [((), 0.0)])


def test_metric_values_match_status() -> None:
    assert read_metric("hasys_group_active", sample_status()) == {("web", "n1"): 1.0, ("web", "n2"): 0.0}
    assert read_metric("hasys_node_lease_remaining_seconds", sample_status()) == {("n1",): 0.85}
    assert read_metric("hasys_raft_commit_latency_seconds", sample_status())["n2", "0.99"] == 0.01
    assert read_metric("hasys_cluster_leader", sample_status()) == {("n1",): 0.0, ("n2",): 1.0, ("w",): 0.0}
    assert read_metric("hasys_monitor_value", sample_status()) == {("web", "load", "n1", "%"): 12.5}
    assert read_metric("hasys_node_cpu_ratio", sample_status()) == {("n1",): 0.125}


def test_database_metrics_omit_unknown_values() -> None:
    assert read_metric("hasys_postgresql_lag_seconds", sample_status()) == {("web", "pg", "n2"): 7.0}
    assert read_metric("hasys_postgresql_timeline", sample_status()) == {("web", "pg", "n1"): 2.0}
    assert read_metric("hasys_postgresql_archiver_ok", sample_status()) == {("web", "pg", "n1"): 0.0}


def test_slot_does_not_survive_without_a_replica_that_can_take_over() -> None:
    assert read_metric("hasys_postgresql_slot_survives_failover", sample_status()) == {("web", "pg", "reports"): 0.0}
    assert read_metric("hasys_postgresql_slot_retained_bytes", sample_status())["web", "pg", "reports"] == 3e6


def test_the_last_backup_is_the_last_one_that_can_restore_the_present_database() -> None:
    assert read_metric("hasys_postgresql_backup_last_time_seconds", sample_status()) == {("web", "pg", "n1"): 1.6e9}


def _without_majority(member: str, own_state: str) -> api.StatusResponse:
    status = sample_status()
    status.cluster.quorum, status.cluster.member, status.groups[0].redundant = False, member, False
    for node in status.nodes:
        node.state = own_state if node.name == member else "Lost"
    return status


def test_isolated_member_exports_unknown_and_omits_the_stored_state() -> None:
    status = _without_majority("n2", "NotReady")
    status.groups[0].phase, status.groups[0].active = "Blocked", ""
    about_group = {m.name: read_metric(m.name, status) for m in ALL_METRICS if m.read and "group" in m.labels}
    assert {name: found for name, found in about_group.items() if found} == {
        "hasys_group_phase": {("web", "Unknown"): 1}
    }
    assert [labels[2] for labels in read_metric("hasys_node_state", status)] == ["Unknown", "NotReady", "Unknown"]
    assert read_metric("hasys_node_ready", status) == {("n2",): 0}


def test_survivor_of_a_pair_reports_its_group_and_its_lost_peer() -> None:
    status = _without_majority("n1", "Ready")
    del status.nodes[2]
    assert read_metric("hasys_group_phase", status) == {("web", "Running"): 1}
    assert read_metric("hasys_group_redundant", status) == {("web",): 0}
    assert read_metric("hasys_node_ready", status) == {("n1",): 1, ("n2",): 0}
    status.groups[0].typed_reason.kind = "WritesBlocked"
    assert read_metric("hasys_group_phase", status) == {("web", "Blocked"): 1}


@pytest.mark.parametrize(("quorum", "phase"), [(True, "Stopped"), (False, "Blocked")])
def test_stopped_group_is_neither_down_nor_without_redundancy(quorum: bool, phase: str) -> None:
    group = api.GroupView(name="web", phase=phase, stopped=True, monitors=[{"node": "n1", "state": "Waiting"}])
    status = api.StatusResponse(cluster={"quorum": quorum}, groups=[group])
    assert read_metric("hasys_group_phase", status) == {("web", "Stopped"): 1}
    assert read_metric("hasys_group_redundant", status) == read_metric("hasys_monitor_ok", status) == {}


def test_guard_of_a_lost_node_is_not_reported() -> None:
    status = sample_status()
    status.nodes[0].state = "Lost"
    assert read_metric("hasys_guard_armed", status) == {}


def test_mass_change_outlasts_the_next_backup() -> None:
    status = sample_status()
    status.groups[0].backup.recent_changes.append("earlier")
    assert read_metric("hasys_group_backup_mass_change", status) == {("web",): 1}


def test_every_query_of_the_dashboard_selects_one_cluster() -> None:
    queries = " ".join(expressions(yaml.safe_load(DASHBOARDS[0].read_text())))
    assert set(re.findall(r'hasys_[a-z_]++(?!\{job="\$cluster")', queries)) == {"hasys_up"}


def is_known_series(name: str) -> bool:
    metric = BY_NAME.get(name)
    if metric is not None:
        return metric.kind is not MetricType.HISTOGRAM
    base = BY_NAME.get(re.sub(r"_(bucket|sum|count)$", "", name))
    return base is not None and base.kind is MetricType.HISTOGRAM


@pytest.mark.parametrize("path", [*DASHBOARDS, ALERTS], ids=lambda p: p.name)
def test_dashboard_and_alert_queries_use_only_existing_metrics_and_labels(path: Path) -> None:
    queries = [e for e in expressions(yaml.safe_load(path.read_text())) if "hasys" in e]
    assert len(queries) > 8
    names = {name for e in queries for name in re.findall(r"\bhasys_[a-z_]+", e)}
    assert [name for name in names if not is_known_series(name)] == []
    labels = {label for metric in ALL_METRICS for label in metric.labels} | {"le", "instance", "job"}
    used = {label for e in queries for label in re.findall(r"(\w+)\s*(?:=|!=|=~|!~)\s*\"", e)}
    used |= {label.strip() for e in queries for by in re.findall(r"\bby\s*\(([^)]*)\)", e) for label in by.split(",")}
    assert sorted(used - labels) == []


def test_dashboard_exists() -> None:
    assert [path.name for path in DASHBOARDS] == ["hasys.json"]
