"""Test that the comparison accepts a true account of a failover, and finds each kind of false one."""

from dataclasses import replace
from typing import Any

import pytest

from hasys.manager.notifications.channels.syslog import format_records
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from tests.e2e.story.comparison import Account, Effect, Incident, Mail, Period, Record, Route, State, Truth, compare
from tests.e2e.story.receivers import parse_syslog

ROUTE = Route("failover", "n1", "n2")
TRUTH = Truth(
    Effect((Incident("NodeLost", "n1", ("n1",)),), {"Warning": range(1, 2), "Critical": range(1)}, 10, ROUTE, True),
    State("shop", "n2", frozenset({"n1"}), frozenset(), is_redundant=False, is_lone_survivor=True),
    began=100,
    settled=107,
    pause=7,
    ended=130,
)
LOST = Record(102, "NodeLost", "n1", "n1 is lost")
MOVE = Period(100, 8, "n1 is lost", ROUTE)
MAIL = Mail(109, "[Warning] n1 is down", "shop failed over to n2")
TRUE_ACCOUNT = Account(
    is_served=True,
    active="n2",
    phase="Running",
    down=frozenset({"n1"}),
    failing_monitors=frozenset(),
    is_redundant=False,
    plugin_status="WARNING",
    problems="n1 is down",
    overview="n1 is down. shop is running on n2.",
    records=[replace(LOST, time=50), LOST, replace(LOST, time=140)],
    moves=[replace(MOVE, begin=50), MOVE],
    interruptions=[replace(MOVE, begin=50), MOVE],
    mails=[replace(MAIL, received=50), MAIL],
)


def test_true_account_is_accepted() -> None:
    assert compare(TRUTH, TRUE_ACCOUNT) == []


@pytest.mark.parametrize(
    ("topic", "lie"),
    [
        ("what", {"is_served": False}),
        ("what", {"active": ""}),
        ("what", {"phase": "Degraded"}),
        ("what", {"down": frozenset({"n1", "n2"})}),
        ("what", {"failing_monitors": frozenset({"disk"})}),
        ("what", {"is_redundant": True}),
        ("what", {"plugin_status": "CRITICAL"}),
        ("why", {"problems": "n11 is down"}),
        ("wording", {"overview": "n1 is down. shop is running on n2 without a Quorum."}),
        ("wording", {"overview": "n1 is down. shop is running on n2. Run 'hasys\n  recover'."}),
        ("what", {"records": [replace(LOST, time=140)]}),
        ("what", {"records": [LOST, LOST]}),
        ("what", {"records": [LOST, replace(LOST, subject="n2")]}),
        ("when", {"records": [replace(LOST, time=125)]}),
        ("what", {"moves": []}),
        ("what", {"moves": [replace(MOVE, length=None)]}),
        ("when", {"moves": [replace(MOVE, length=0.2)]}),
        ("when", {"moves": [replace(MOVE, begin=125)]}),
        ("why", {"moves": [replace(MOVE, cause="no other node is running the group")]}),
        ("what", {"interruptions": []}),
        ("when", {"interruptions": [replace(MOVE, length=29)]}),
        ("why", {"interruptions": [replace(MOVE, cause="the cluster has no majority")]}),
        ("what", {"mails": [MAIL, MAIL]}),
        ("what", {"mails": [MAIL, replace(MAIL, subject="[Critical] n1 is down")]}),
        ("when", {"mails": [replace(MAIL, received=111)]}),
        ("why", {"mails": [replace(MAIL, subject="[Warning] a server is down")]}),
    ],
)
def test_false_account_is_found(topic: str, lie: dict[str, Any]) -> None:
    assert [text.partition(":")[0] for text in compare(TRUTH, replace(TRUE_ACCOUNT, **lie))] == [topic]


def test_syslog_record_of_the_manager_is_understood() -> None:
    incident = pb.Incident(cluster_name="demo")
    event = incident.events.add(type="Warning", reason=LOST.reason, message=LOST.text)
    event.regarding.name, event.time.seconds = LOST.subject, int(LOST.time)
    (datagram,) = format_records(Message("id", 0, "Warning", "", "", "", (incident,)))
    assert parse_syslog(datagram) == LOST
