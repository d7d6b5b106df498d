"""Tests that tables lose no text on a terminal, however narrow the terminal is."""

import io
import textwrap
from datetime import UTC, datetime

import pytest
from google.protobuf.timestamp_pb2 import Timestamp
from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from hasys.cli.output.printing import RowPrinter, format_short_time, make_table, print_table, render_to_text
from hasys.cli.output.tables import wrap_text

COLUMNS = ("TIME", "TYPE", "REASON", "OBJECT", "NODE", "MESSAGE")
ROW = (
    "2026-11-20T20:34:19.787Z", "Normal", "OperationSucceeded", "Application/web-app", "n1",
    "switchover-dwsdmfj: web is Running on n1",
)  # fmt: skip
SHORT_ROW = (*ROW[:-1], "done")


def _terminal(width: int) -> Console:
    return Console(file=io.StringIO(), force_terminal=True, color_system=None, width=width, highlight=False)


@pytest.mark.parametrize("width", [40, 80, 100, 110, 200])
def test_every_word_is_shown_at_any_width(width: int) -> None:
    text = render_to_text(_terminal(width), make_table(COLUMNS, [ROW, SHORT_ROW]))
    for cell in ("11-20", "20:34:19", *ROW[1:-1], *ROW[-1].split(), "done"):
        assert cell in text


def test_cell_with_spaces_is_not_truncated() -> None:
    cells = ("web", "web-app", "python3 -m http.server 8080 --directory /srv", "n1", "Running", "0", "1m4s")
    text = render_to_text(
        _terminal(80), make_table(("GROUP", "NAME", "COMMAND", "NODE", "STATE", "RESTARTS", "AGE"), [cells])
    )
    for cell in cells:
        assert cell in text


def test_last_column_wraps_while_its_words_fit() -> None:
    lines = render_to_text(_terminal(115), make_table(COLUMNS, [ROW])).splitlines()
    assert len(lines) > 2
    assert all(len(line) <= 115 for line in lines)


def test_last_column_moves_below_its_row_when_space_is_short() -> None:
    lines = render_to_text(_terminal(80), make_table(COLUMNS, [ROW, SHORT_ROW])).splitlines()
    assert lines == [
        "TIME                      TYPE    REASON              OBJECT               NODE",
        "2026-11-20T20:34:19.787Z  Normal  OperationSucceeded  Application/web-app  n1",
        "    switchover-dwsdmfj: web is Running on n1",
        "2026-11-20T20:34:19.787Z  Normal  OperationSucceeded  Application/web-app  n1",
        "    done",
    ]


def test_optional_columns_are_dropped_on_narrow_terminal() -> None:
    lines = render_to_text(
        _terminal(80), make_table(COLUMNS, [ROW, SHORT_ROW], optional=("OBJECT", "NODE"))
    ).splitlines()
    assert lines == [
        "TIME                      TYPE    REASON              MESSAGE",
        "2026-11-20T20:34:19.787Z  Normal  OperationSucceeded",
        "    switchover-dwsdmfj: web is Running on n1",
        "2026-11-20T20:34:19.787Z  Normal  OperationSucceeded  done",
    ]


def test_first_column_stays_first_when_no_row_has_a_message() -> None:
    """The tree prefix of a resource contains a space, which must not make its name count as a message."""
    columns = ("GROUP", "PHASE", "ACTIVE", "STANDBY", "FAILOVER", "BOUND", "REASON")
    rows = [
        ("crm", "Running", "n1", "n2", "Auto", "601.255s", ""),
        (" └ ReplicatedDirectory/crm-data", "Running", "n1", "", "", "", ""),
    ]
    lines = render_to_text(_terminal(80), make_table(columns, rows, optional=("FAILOVER",))).splitlines()
    assert lines == [
        "GROUP                            PHASE    ACTIVE  STANDBY  BOUND     REASON",
        "crm                              Running  n1      n2       601.255s",
        " └ ReplicatedDirectory/crm-data  Running  n1",
    ]


def test_column_that_does_not_fit_moves_below_its_row_with_heading() -> None:
    rows = [(f"/etc/hasys/{name}/node.crt", "x" * 36, "2036-12-17T17:53:16Z") for name in ("n1", "n2")]
    lines = render_to_text(_terminal(70), make_table(("FILE", "CLUSTER", "NOT AFTER"), rows)).splitlines()
    assert lines == [
        "FILE                    CLUSTER",
        f"/etc/hasys/n1/node.crt  {'x' * 36}",
        "    not after 2036-12-17T17:53:16Z",
        f"/etc/hasys/n2/node.crt  {'x' * 36}",
        "    not after 2036-12-17T17:53:16Z",
    ]


@pytest.mark.parametrize(
    ("iso_time", "expected"),
    [("2026-03-01T07:05:09+00:00", "07:05:09"), ("2026-02-28T23:59:59+00:00", "02-28 23:59"),
     ("2025-12-24T22:10:00+00:00", "12-24 22:10"), ("2025-03-01T07:05:09+00:00", "2025-03-01")],
)  # fmt: skip
def test_short_time_shows_time_of_day_or_date_depending_on_age(iso_time: str, expected: str) -> None:
    timestamp = Timestamp(seconds=int(datetime.fromisoformat(iso_time).timestamp()))
    assert format_short_time(timestamp, datetime(2026, 3, 1, 12, tzinfo=UTC)) == expected


def test_long_list_wraps_after_comma_without_splitting_addresses() -> None:
    addresses = ",".join(f"[fd00:10:77::{n}]:7411" for n in range(10, 16))
    lines = [line.plain for line in wrap_text(Text(f"at {addresses}"), 50)]
    assert all(len(line) <= 50 for line in lines)
    assert [address for line in lines for address in line.removeprefix("at ").strip(",").split(",")] == addresses.split(
        ","
    )


def test_double_width_characters_count_as_two_columns() -> None:
    message = "주소를 이미 사용 중입니다 " * 8
    rows = [("웹서버", "n1", message), ("web", "n2", "fine")]
    lines = render_to_text(_terminal(60), make_table(("NAME", "NODE", "MESSAGE"), rows)).splitlines()
    assert all(cell_len(line) <= 60 for line in lines)
    assert [cell_len(lines[n].partition(node)[0]) for n, node in ((0, "NODE"), (1, "n1"), (-1, "n2"))] == [8, 8, 8]
    assert " ".join(" ".join(lines[1:-1]).split()[2:]) == message.strip()


def test_very_long_name_does_not_widen_other_rows() -> None:
    rows = [("x" * 70, "n1", "Running", "it runs well"), ("web", "n1", "Failed", "exit status 1: " + "why " * 20)]
    lines = render_to_text(_terminal(80), make_table(("NAME", "NODE", "STATE", "MESSAGE"), rows)).splitlines()
    assert lines[1:] == [
        "x" * 70,
        "      n1    Running  it runs well",
        *textwrap.wrap("web   n1    Failed   exit status 1: " + "why " * 20, 80, subsequent_indent=" " * 21),
    ]


def test_rows_printed_after_table_keep_its_columns(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(("NAME", "STATE"), [("web-application", "Running")])
    printer = RowPrinter(("NAME", "STATE"), [("web-application", "Running")])
    printer.print(("db", "Failed"))
    heading, _, last = capsys.readouterr().out.splitlines()
    assert last.index("Failed") == heading.index("STATE")
