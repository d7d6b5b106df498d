"""Formatting of drill reports for ``hasys status`` and ``hasys doctor drill``."""

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed, now
from hasys.cli.output.printing import TimeFormatter
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


def format_overdue_drill(group: str) -> str:
    return msg(
        "drill_summary.group_overdue", t"the last drill is too old; run 'hasys doctor drill {group}' for details"
    )


def format_kept_sandbox(report: pb.DrillReport, time_formatter: TimeFormatter) -> str:
    """Return where a drill keeps its sandbox, or "" if it does not. A lost node cannot report the end."""
    if report.kept_until.seconds <= now().seconds:
        return ""
    until = time_formatter(report.kept_until)
    return msg("drill_summary.kept", "a sandbox runs on {node} until {time}", node=report.node, time=until)


def format_drill_summary(report: pb.DrillReport, time_formatter: TimeFormatter) -> str:
    """Return one line that states the result of a drill and when it ran."""
    began = time_formatter(report.began) if report.HasField("began") else "-"
    if report.trouble:
        return msg(
            "drill_summary.failed",
            "drill on {node} failed at {began}: {error}",
            node=report.node,
            began=began,
            error=get_prose(report, "trouble"),
        )
    age = (
        msg("drill_summary.data_age", " with data {data_age} old", data_age=format_elapsed(report.data_age))
        if report.data_age.ToNanoseconds()
        else ""
    )
    return msg(
        "drill_summary.passed",
        "last drill passed on {node} at {began}: started in {took}{age}",
        node=report.node,
        began=began,
        took=format_elapsed(report.took),
        age=age,
    )
