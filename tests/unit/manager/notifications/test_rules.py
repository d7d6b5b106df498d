"""Tests for the notification rules and silences that decide which contacts are notified, and when."""

import pytest

from hasys.manager.notifications.rules import check_rule, is_rule_active, is_silenced, rule_matches, select_contacts
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.manager.notifications.event_builders import MONDAY, event, incident
from tests.support.messages import pattern

HOUR = 3600.0
pytestmark = proves("F6")


def _rule(**fields: object) -> pb.Rule:
    return pb.Rule(**{"contacts": ["kim"], "grade": "Warning", **fields})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("rule", "matches"),
    [
        (_rule(), True),
        (_rule(off=True), False),
        (_rule(grade="Critical"), False),
        (_rule(grade="Normal"), True),
        (_rule(clusters=["c1", "c2"]), True),
        (_rule(clusters=["c2"]), False),
        (_rule(groups=["web"]), True),
        (_rule(groups=["db"]), False),
        (_rule(labels=["hasys.business-group=paint"]), True),
        (_rule(labels=["hasys.business-group=press"]), False),
        (_rule(groups=["db"], labels=["hasys.business-group=paint"]), True),
        (_rule(nodes=["n1"]), True),
        (_rule(nodes=["n2"]), False),
    ],
)
def test_rule_matches_by_severity_cluster_group_and_label(rule: pb.Rule, matches: bool) -> None:
    failure = incident(event("ResourceFailed"), labels={"hasys.business-group": "paint"})
    assert rule_matches(rule, failure) is matches


def test_business_group_includes_the_ones_below_it() -> None:
    failure = incident(event("ResourceFailed"), labels={"hasys.business-group": "plant 1/line 2, accounting"})
    paths = ("plant 1", "plant 1/line 2", "accounting", "plant 1/line 3", "plant")
    assert [rule_matches(_rule(business_groups=[path]), failure) for path in paths] == [True, True, True, False, False]


@pytest.mark.parametrize(
    ("ignored", "reasons", "matches"),
    [
        ("MonitorFailed", ["MonitorFailed"], False),
        ("MonitorFailed", ["MonitorRecovered"], False),
        ("MonitorFailed", ["MonitorFailed", "FailoverStarted", "GroupRunning"], True),
        ("MonitorFailed", ["GroupRunning"], True),
        ("MonitorFailed", ["RedundancyBack"], True),
        ("FailoverStarted", ["FailoverStarted", "GroupGranted", "GroupRunning"], False),
    ],
)
def test_ignored_event_and_its_end_are_not_sent_but_hide_no_other(
    ignored: str, reasons: list[str], matches: bool
) -> None:
    due = incident(*map(event, reasons))
    due.grade = "Warning"  # The end of a problem has the severity of that problem.
    assert rule_matches(_rule(ignored_reasons=[ignored]), due) is matches


def test_node_incident_matches_only_rules_without_groups() -> None:
    lost = incident(event("NodeLost"))
    assert select_contacts([_rule(), _rule(contacts=["lee"], groups=["web"])], lost) == {"kim"}


@pytest.mark.parametrize(
    ("hours", "active_hours", "inactive_hours"),
    [
        (pb.Hours(begin="08:00", end="18:00"), [8, 17.99], [7.99, 18, 23]),
        (pb.Hours(begin="22:00", end="06:00"), [22, 23.5, 24 + 5.9], [21.9, 24 + 6, 12]),
        (pb.Hours(begin="22:00", end="06:00", days=[1]), [22, 24 + 5], [2, 24 + 22]),
        (pb.Hours(days=[6, 7]), [5 * 24, 6 * 24 + 23.9], [0, 4 * 24 + 23.9, 7 * 24]),
        (pb.Hours(begin="08:00", end="18:00", time_zone="Asia/Seoul"), [-1, 8.9], [9, 17]),
    ],
)
def test_rule_hours_use_rule_time_zone_and_can_span_midnight(
    hours: pb.Hours, active_hours: list[float], inactive_hours: list[float]
) -> None:
    rule = _rule(hours=hours)
    check_rule(rule)
    assert [hour for hour in active_hours if not is_rule_active(rule, MONDAY + hour * HOUR)] == []
    assert [hour for hour in inactive_hours if is_rule_active(rule, MONDAY + hour * HOUR)] == []


def test_rule_stays_usable_when_time_zone_is_unknown_on_host() -> None:
    assert is_rule_active(_rule(hours=pb.Hours(begin="08:00", end="18:00", time_zone="Mars/Base")), MONDAY + 9 * HOUR)


def test_silence_covers_its_scope_until_it_expires() -> None:
    web, lost = incident(event("GroupFailed")), incident(event("NodeLost"))
    entry = pb.SilenceEntry(cluster="c1", group="web")
    entry.until.FromSeconds(int(MONDAY + HOUR))
    assert is_silenced([entry], web, MONDAY)
    assert not is_silenced([entry], lost, MONDAY)
    assert not is_silenced([entry], web, MONDAY + HOUR)
    entry.group = ""
    assert is_silenced([entry], lost, MONDAY)
    entry.cluster = "c2"
    assert not is_silenced([entry], lost, MONDAY)


@pytest.mark.parametrize(
    ("rule", "code"),
    [
        (_rule(contacts=[]), "notification_rule.contacts_missing"),
        (_rule(grade="Loud"), ("notification_rule.severity_invalid")),
        (_rule(labels=["paint"]), "notification_rule.label_invalid"),
        (_rule(hours=pb.Hours(begin="8 Uhr")), "notification_rule.time_invalid"),
        (_rule(hours=pb.Hours(begin="25:00")), "notification_rule.time_invalid"),
        (_rule(hours=pb.Hours(begin="08:00", end="08:00")), "notification_rule.hours_empty"),
        (_rule(hours=pb.Hours(time_zone="Asia/Soeul")), "notification_rule.time_zone_unknown"),
        (_rule(hours=pb.Hours(time_zone="../../etc/passwd")), "notification_rule.time_zone_unknown"),
        (_rule(hours=pb.Hours(days=[0])), "notification_rule.days_invalid"),
    ],
)
def test_invalid_rule_is_refused_with_reason(rule: pb.Rule, code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)):
        check_rule(rule)


@pytest.mark.parametrize(("selected", "matches"), [("sales", True), ("plant 1", True), ("plant", False)])
def test_rule_matches_each_business_group_of_a_group(selected: str, matches: bool) -> None:
    failure = incident(event("ResourceFailed"), labels={"hasys.business-group": "plant 1/line 2, sales"})
    assert rule_matches(_rule(labels=[f"hasys.business-group={selected}"]), failure) is matches
