"""Formatting of drill reports for ``hasys status`` and ``hasys drill``."""

from __future__ import annotations

from hasys.api.schema.protobuf_conversion import format_elapsed
from hasys.cli.output.printing import TimeFormatter
from hasys.v1 import objects_pb2 as pb

DRILL_OVERDUE_MESSAGE = "the last drill is too old: 'hasys drill' says why"


def format_drill_summary(report: pb.DrillReport, time_formatter: TimeFormatter) -> str:
    """Return one line that states the result of a drill and when it ran."""
    began = time_formatter(report.began) if report.HasField("began") else "-"
    if report.trouble:
        return f"drill on {report.node} failed at {began}: {report.trouble}"
    age = f" with data {format_elapsed(report.data_age)} old" if report.data_age.ToNanoseconds() else ""
    return f"last proven on {report.node} at {began}: up in {format_elapsed(report.took)}{age}"
