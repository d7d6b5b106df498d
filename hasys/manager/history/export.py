"""Export events and tables. Text from users and programs is never interpreted as a spreadsheet formula."""

import csv
import io
import json
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, tzinfo

import xlsxwriter

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.manager.history.event_store import StoredEvent
from hasys.manager.history.search_index_tokenizer import event_group
from hasys.manager.translation import translate_text
from hasys.model.coded_messages import msg
from hasys.model.terms import standard_term

MEDIA_TYPES = {
    "csv": "text/csv; charset=utf-8",
    "xlsx": "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
    "json": "application/json",
}
_HEADERS = (
    msg("event_export.severity", "Grade"),
    msg("event_export.cluster", "Cluster"),
    msg("event_export.group", "Group"),
    msg("event_export.node", "Node"),
    msg("event_export.event", "Event"),
    msg("event_export.text", "Text"),
    msg("event_export.cause", "Cause"),
    msg("event_export.actor", "Who"),
)
"""The headers of the columns after the time. Programs read them, so they never change."""
_READABLE_HEADERS = (
    msg("event_export.readable_severity", "Severity"),
    msg("event_export.readable_reason", "Reason"),
    msg("event_export.readable_actor", "User"),
)
_HIDDEN_COLUMNS = (1, 5, 8)
"""A workbook hides these columns, which programs read by the API's names, and repeats them in standard terms."""
_SEVERITIES = {
    "Normal": msg("event_export.normal", "Normal"),
    "Warning": msg("event_export.warning", "Warning"),
    "Critical": msg("event_export.critical", "Critical"),
}
_COLUMN_WIDTHS = (22, 10, 14, 14, 12, 20, 70, 40, 20, 10, 26, 20)
_FORMULA_PREFIXES = ("=", "+", "-", "@", "\t", "\r", "\n", "\uff1d", "\uff0b", "\uff0d", "\uff20")
"""A spreadsheet evaluates a CSV cell that starts with one of these. The last four are the full-width forms."""


def export_events(
    file_format: str, events: Sequence[StoredEvent], cluster_name: Callable[[str], str], zone: tzinfo, language: str
) -> bytes:
    """Return the events as a file in ``file_format``, which is a key of ``MEDIA_TYPES``.

    ``cluster_name`` maps a cluster ID to the name that is shown.
    """
    if file_format == "json":
        return json.dumps(
            [_to_json_object(stored, cluster_name) for stored in events], ensure_ascii=False, indent=1
        ).encode()
    time_header = msg("event_export.time", t"Time ({zone})")
    headers = [translate_text(header, language) for header in (time_header, *_HEADERS)]
    rows = _table_rows(events, cluster_name, zone, language)
    if file_format == "csv":
        return _to_csv(headers, rows)
    headers += [translate_text(header, language) for header in _READABLE_HEADERS]
    return _to_xlsx(headers, ((time, _add_readable_cells(cells)) for time, cells in rows))


def _add_readable_cells(cells: Sequence[str]) -> Sequence[str]:
    severity, reason, actor = (cells[column - 1] for column in _HIDDEN_COLUMNS)  # The time is not among the cells.
    return *cells, severity, standard_term(reason), actor


def export_table(file_format: str, headers: Sequence[str], rows: Sequence[Sequence[str | float]]) -> bytes:
    """Return a table as a file in ``file_format``, which is csv or xlsx. Each row has one cell for each header."""
    if file_format == "csv":
        text = io.StringIO()
        csv.writer(text).writerows(
            [_escape_formula(cell) if isinstance(cell, str) else f"{cell:.15g}" for cell in row]
            for row in (headers, *rows)
        )
        return text.getvalue().encode("utf-8-sig")
    buffer = io.BytesIO()
    with xlsxwriter.Workbook(buffer, {"in_memory": True, "nan_inf_to_errors": True}) as workbook:
        worksheet = workbook.add_worksheet("hasys")
        bold = workbook.add_format({"bold": True})
        for index, row in enumerate((headers, *rows)):
            for column, cell in enumerate(row):
                write = worksheet.write_string if isinstance(cell, str) else worksheet.write_number
                write(index, column, cell, None if index else bold)
        worksheet.freeze_panes(1, 0)
        worksheet.autofilter(0, 0, len(rows), len(headers) - 1)
        worksheet.autofit()
    return buffer.getvalue()


def _table_rows(
    events: Sequence[StoredEvent], cluster_name: Callable[[str], str], zone: tzinfo, language: str
) -> Iterator[tuple[datetime, Sequence[str]]]:
    for stored in events:
        event = stored.event
        time = datetime.fromtimestamp(event.time.ToMilliseconds() / 1000, zone).replace(tzinfo=None)
        severity = translate_text(_SEVERITIES.get(event.type, event.type), language)
        message, cause = (translate_text(get_prose(event, field), language) for field in ("message", "cause"))
        yield time, (
            severity, cluster_name(stored.cluster), event_group(event), event.node, event.reason,
            message, cause, event.actor,
        )  # fmt: skip


def _to_csv(headers: Sequence[str], rows: Iterator[tuple[datetime, Sequence[str]]]) -> bytes:
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(headers)
    for time, cells in rows:
        writer.writerow((time.isoformat(" ", "milliseconds"), *map(_escape_formula, cells)))
    return text.getvalue().encode("utf-8-sig")  # Excel needs the byte order mark to decode Korean text


def _escape_formula(cell: str) -> str:
    return f"'{cell}" if cell.startswith(_FORMULA_PREFIXES) else cell


def _to_xlsx(headers: Sequence[str], rows: Iterator[tuple[datetime, Sequence[str]]]) -> bytes:
    buffer = io.BytesIO()
    with xlsxwriter.Workbook(buffer, {"constant_memory": True}) as workbook:
        worksheet = workbook.add_worksheet("hasys")
        bold, time_format = (
            workbook.add_format({"bold": True}),
            workbook.add_format({"num_format": "yyyy-mm-dd hh:mm:ss.000"}),
        )
        worksheet.freeze_panes(1, 0)
        for column, (header, width) in enumerate(zip(headers, _COLUMN_WIDTHS, strict=True)):
            worksheet.set_column(column, column, width, None, {"hidden": column in _HIDDEN_COLUMNS})
            worksheet.write_string(0, column, header, bold)
        row = 0
        for row, (time, cells) in enumerate(rows, start=1):
            worksheet.write_datetime(row, 0, time, time_format)
            for column, cell in enumerate(cells, start=1):
                worksheet.write_string(row, column, cell)
        worksheet.autofilter(0, 0, row, len(headers) - 1)
    return buffer.getvalue()


def _to_json_object(stored: StoredEvent, cluster_name: Callable[[str], str]) -> dict[str, object]:
    event = stored.event
    return {
        "time": format_time(event.time), "type": event.type, "reason": event.reason,
        "cluster": cluster_name(stored.cluster),
        "group": event_group(event), "node": event.node, "message": event.message, "cause": event.cause,
        "actor": event.actor, "epoch": event.epoch, "number": event.metadata.name,
        "regarding": {"kind": event.regarding.kind, "name": event.regarding.name},
    }  # fmt: skip
