"""Formatting of drill reports for ``hasys status`` and ``hasys drill``."""

from __future__ import annotations

from typing import Any

from hasys.api.schema.convert import format_time, seconds
from hasys.cli.output.printing import TimeFormatter, format_elapsed
from hasys.v1 import objects_pb2 as pb

DRILL_OVERDUE_MESSAGE = "the last drill is too old: 'hasys drill' says why"


def format_drill_summary(report: pb.DrillReport, time_formatter: TimeFormatter) -> str:
    """Return one line that states the result of a drill and when it ran."""
    began = time_formatter(report.began) if report.HasField("began") else "-"
    if report.trouble:
        return f"drill on {report.node} failed at {began}: {report.trouble}"
    age = f" with data {format_elapsed(report.data_age)} old" if report.data_age.ToNanoseconds() else ""
    return f"last proven on {report.node} at {began}: up in {format_elapsed(report.took)}{age}"


def drill_json(report: pb.DrillReport) -> dict[str, Any]:
    """Return the JSON representation of a drill report."""
    return {
        "proven": not report.trouble,
        "trouble": report.trouble,
        "groups": list(report.groups),
        "node": report.node,
        "began": format_time(report.began) if report.HasField("began") else None,
        "seconds": seconds(report.took),
        "dataAge": seconds(report.data_age) if report.HasField("data_age") else None,
        "steps": [
            {
                "group": step.group, "kind": step.kind, "name": step.name, "outcome": step.outcome,
                "seconds": seconds(step.took), "message": step.message,
            }
            for step in report.steps
        ],
    }  # fmt: skip
