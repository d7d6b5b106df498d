"""One reader for each way in which an administrator learns what has happened."""

import http.client
import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import replace
from datetime import datetime
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from hasys.api.schema.json_output import status_json
from hasys.api.schema.protobuf_time_conversion import parse_duration, seconds
from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from hasys.lab.shell import LabError, in_netns
from hasys.v1 import api_pb2 as api
from tests.e2e.story.comparison import Account, Period, Record, Route
from tests.e2e.story.stage import GROUP, Stage

Reader = Callable[[Stage], Account]

_METRICS_PORT = 7414
_MOVE_KINDS = ("failover", "move")
_PLUGIN_STATUSES = ("OK", "WARNING", "CRITICAL", "UNKNOWN")


# ---------------------------------------------------------------- The command line and the metrics
def read_status(stage: Stage) -> Account:
    return _from_status(_run_json(stage, "status"))


def read_status_text(stage: Stage) -> Account:
    result = stage.run("status")
    return Account(overview=result.out + result.err)


def read_events(stage: Stage) -> Account:
    return replace(_from_events(_run_json(stage, "events", "--limit", "2000")), has_internal_records=True)


def read_event_history(stage: Stage) -> Account:
    moves = []
    for row in _run_json(stage, "events", "--history", GROUP, "--limit", "1000"):
        if (timeline := row.get("timeline")) and timeline["what"] in _MOVE_KINDS:
            length = _parse_seconds(timeline["ended"]) if timeline["served"] else None
            route = Route(timeline["what"], timeline["from"], timeline["to"])
            moves.append(Period(_parse_time(timeline["begun"]), length, row["message"], route))
    return Account(moves=moves)


def read_check(stage: Stage) -> Account:
    result = stage.run("check")
    return Account(plugin_status=_PLUGIN_STATUSES[result.status], problems=result.out)


def read_doctor(stage: Stage) -> Account:
    states = {finding["check"]: finding["state"] for finding in _run_json(stage, "doctor", GROUP)}
    return Account(is_served=states["service"] != "bad", is_redundant=states.get("failover") == "ok")


def read_metrics(stage: Stage) -> Account:
    def scrape() -> str:
        with closing(http.client.HTTPConnection(stage.machine.address(), _METRICS_PORT, timeout=30)) as connection:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()

    families = text_string_to_metric_families(in_netns(stage.lab.client.netns, scrape))
    samples = [sample for family in families for sample in family.samples]

    def select(metric: str, value: int, label: str) -> frozenset[str]:
        return frozenset(sample.labels[label] for sample in samples if (sample.name, sample.value) == (metric, value))

    return Account(
        active=", ".join(sorted(select("hasys_group_active", 1, "node"))),
        phase=", ".join(sorted(select("hasys_group_phase", 1, "phase"))),
        down=select("hasys_node_ready", 0, "node"),
        failing_monitors=select("hasys_monitor_ok", 0, "monitor"),
        is_redundant=GROUP in select("hasys_group_redundant", 1, "group"),
    )


# ---------------------------------------------------------------- The manager
def read_page(stage: Stage) -> Account:
    news = stage.manager.open_page()
    status = api.StatusResponse(cluster=news.view, nodes=news.nodes, groups=[group.view for group in news.groups])
    return _from_status(status_json(status))


def read_manager_events(stage: Stage) -> Account:
    return _from_events(row["event"] for row in stage.manager.call("Past/Events", limit=1000).get("events", ()))


def read_move_history(stage: Stage) -> Account:
    moves = []
    for move in stage.manager.call("Past/Moves").get("moves", ()):
        if move["kind"] in _MOVE_KINDS:
            length = _parse_seconds(move.get("outage", "0s")) if move.get("ended") else None
            route = Route(move["kind"], move.get("source", ""), move.get("target", ""))
            moves.append(Period(_parse_time(move["begin"]), length, move.get("cause", ""), route))
    return Account(moves=moves)


def read_availability(stage: Stage) -> Account:
    return Account(
        interruptions=[
            Period(_parse_time(item["begin"]), _parse_seconds(item.get("lasted", "0s")), item.get("cause", ""))
            for item in stage.manager.report(GROUP).interruptions
        ]
    )


def read_syslog(stage: Stage) -> Account:
    return Account(records=stage.syslog.read())


def read_mail(stage: Stage) -> Account:
    return Account(mails=[*stage.inbox.received])


PRESENT: Mapping[str, Reader] = {
    "hasys status -o json": read_status,
    "hasys status": read_status_text,
    "hasys check": read_check,
    "hasys doctor GROUP": read_doctor,
    "the metrics": read_metrics,
    "the page": read_page,
}
"""The channels that describe the present state."""
PAST: Mapping[str, Reader] = {
    "hasys events": read_events,
    "hasys events --history": read_event_history,
    "the manager's events": read_manager_events,
    "the move history": read_move_history,
    "the availability report": read_availability,
    "syslog": read_syslog,
}
"""The channels that must also tell the truth about earlier steps."""
NEED_MANAGER = (read_page, read_manager_events, read_move_history, read_availability)
"""A fallback notifier sends the mail and the syslog records of a manager that is down."""


def _run_json(stage: Stage, *argv: str) -> Any:
    result = stage.run(*argv, "-o", "json")
    if not result.out:  # The doctor prints its findings, and then fails.
        raise LabError(f"exit status {result.status}: {result.err}")
    return json.loads(result.out)


def _from_status(status: Status) -> Account:
    group = group_of(status, GROUP)
    return Account(
        is_served=group["phase"] in ("Running", "Degraded"),
        active=group["active"],
        phase=group["phase"],
        down=frozenset(node["name"] for node in status["nodes"] if node["state"] != "Ready"),
        failing_monitors=frozenset(monitor["name"] for monitor in group["monitors"] if monitor["state"] != "Ok"),
        is_redundant=group["redundant"],
    )


def _from_events(events: Iterable[Mapping[str, Any]]) -> Account:
    records = []
    for event in events:
        regarding = event.get("regarding", {})
        subject = regarding.get("group") or regarding.get("name", "")
        records.append(Record(_parse_time(event["time"]), event["reason"], subject, event.get("message", "")))
    return Account(records=records)


def _parse_time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def _parse_seconds(text: str) -> float:
    return seconds(parse_duration(text))
