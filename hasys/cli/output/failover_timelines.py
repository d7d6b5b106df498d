"""Render the timelines of ``hasys events --history`` as tables, as JSON, and as an SVG image for either theme."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any
from xml.sax.saxutils import escape

from google.protobuf.timestamp_pb2 import Timestamp
from rich.text import Text

from hasys.api.schema.failover_timeline import Timeline, TimelineMark
from hasys.api.schema.protobuf_time_conversion import duration, format_duration, format_time
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import join_texts, msg
from hasys.model.log_format import escape_to_one_line

TIMELINE_COLUMNS = ("  OFFSET", "DURATION", "NODE", "EVENT")
_KIND_NAMES = {
    "failover": msg("timeline_view.kind_failover", "failover"),
    "move": msg("timeline_view.kind_move", "move"),
    "restart": msg("timeline_view.kind_restart", "restart"),
    "start": msg("timeline_view.kind_start", "start"),
    "adoption": msg("timeline_view.kind_adoption", "adoption"),
}


def timeline_title(timeline: Timeline, time_formatter: Callable[[Timestamp], str] = format_time) -> str:
    """Return a one-line summary of a group's failover or move."""
    route = (
        msg("timeline_view.route_between", t"from {timeline.previous} to {timeline.node}")
        if timeline.previous not in ("", timeline.node)
        else msg("timeline_view.route_on", t"on {timeline.node}")
    )
    outcome = (
        msg("timeline_view.not_finished", "not finished")
        if timeline.ended_at is None
        else (
            msg("timeline_view.done", "done after {duration}", duration=_format_seconds(timeline.ended_at))
            if timeline.succeeded
            else msg(
                "timeline_view.not_serving", "not serving after {duration}", duration=_format_seconds(timeline.ended_at)
            )
        )
    )
    clock_note = (
        msg(
            "timeline_view.leader_changed",
            "; the leader changed meanwhile, so times are from the clocks of {nodes}",
            nodes=_format_clocks(timeline),
        )
        if len(timeline.clocks) > 1
        else ""
    )
    return msg(
        "timeline_view.title",
        "{group}: {kind} {route}, epoch {epoch}, {time}: {outcome}{clock_note}",
        group=timeline.group,
        kind=_KIND_NAMES.get(timeline.kind, timeline.kind),
        route=route,
        epoch=timeline.epoch,
        time=time_formatter(_start_time(timeline)),
        outcome=outcome,
        clock_note=clock_note,
    )


def timeline_rows(timeline: Timeline) -> Iterator[list[str | Text]]:
    """Yield a table row for each step of a group's failover or move."""
    for mark in timeline.marks:
        lasted = _format_seconds(mark.duration) if mark.duration else ""
        yield [
            Text(f"{'+' + _format_seconds(mark.begin):>10}"),
            Text(f"{lasted:>9}"),
            Text(mark.node or "-"),
            Text(translate(mark.label)),
        ]


def timeline_json(timeline: Timeline) -> dict[str, Any]:
    """Return the JSON representation of a timeline."""
    return {
        "group": timeline.group,
        "epoch": timeline.epoch,
        "what": timeline.kind,
        "from": timeline.previous,
        "to": timeline.node,
        "cause": timeline.cause,
        "actor": timeline.actor,
        "begun": format_time(_start_time(timeline)),
        "decided": _format_seconds(timeline.decided),
        "ended": "" if timeline.ended_at is None else _format_seconds(timeline.ended_at),
        "served": timeline.succeeded,
        "clocks": list(timeline.clocks),
        "marks": [
            {
                "offset": _format_seconds(m.begin),
                "end": _format_seconds(m.end),
                "node": m.node,
                "reason": m.reason,
                "what": m.label,
            }
            for m in timeline.marks
        ],
    }


def _format_seconds(seconds: float) -> str:
    """Format a duration, rounded to 0.1 ms if it is below 10 ms and to 1 ms otherwise."""
    return format_duration(duration(round(max(0.0, seconds), 4 if abs(seconds) < 0.01 else 3)))


def _start_time(timeline: Timeline) -> Timestamp:
    result = Timestamp()
    result.FromNanoseconds(timeline.start_ns)
    return result


def _format_clocks(timeline: Timeline) -> str:
    return join_texts(", ", (clock or msg("timeline_view.own_clock", "the node itself") for clock in timeline.clocks))


# ---------------------------------------------------------------- SVG image
IMAGE_WIDTH, LEFT_MARGIN, RIGHT_MARGIN, ROW_HEIGHT = 1000, 430, 90, 22
"""Dimensions in pixels. The left margin holds the labels, and the right margin holds the last duration."""
OUTLIER_FACTOR = 2.0
"""Marks later than this multiple of the total duration are drawn at the edge, so that they do not compress the
scale.
"""
_STYLE = """\
svg { color-scheme: light dark; font: 13px ui-sans-serif, system-ui, sans-serif }
.paper { fill: #ffffff } .ink { fill: #1f2328 } .faint { fill: #59636e } .grid { stroke: #d1d9e0 }
.noticing { fill: #cf5d12 } .step { fill: #0969da } .moment { fill: #1f2328 }
.end { fill: #1a7f37 } .bad { fill: #cf222e }
.head { font-weight: 600 }
@media (prefers-color-scheme: dark) {
  .paper { fill: #0d1117 } .ink { fill: #e6edf3 } .faint { fill: #9198a1 } .grid { stroke: #3d444d }
  .noticing { fill: #f0883e } .step { fill: #4493f8 } .moment { fill: #e6edf3 }
  .end { fill: #3fb950 } .bad { fill: #f85149 }
}"""
_CSS_CLASSES = {"Detected": "noticing", "GroupRunning": "end", "GroupDegraded": "end", "FirstAnswer": "end"}
_FAILURE_REASONS = ("GroupFailed", "GroupBlocked", "ResourceFailed", "MonitorFailed", "Fenced")


def render_svg(timelines: Sequence[Timeline]) -> str:
    """Return an SVG image with the timelines stacked vertically, each on its own scale.

    The image contains no external references and no scripts.
    """
    parts, top = [], 0
    for timeline in timelines:
        height = ROW_HEIGHT * (len(timeline.marks) + 2) + 14
        parts.append(f'<g transform="translate(0 {top})">\n{_svg_timeline(timeline, height)}</g>')
        top += height
    if not timelines:
        top, parts = 2 * ROW_HEIGHT, [_svg_text(12, ROW_HEIGHT, "ink", "no moves are recorded for this group")]
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {IMAGE_WIDTH} {top}" '
        f'width="{IMAGE_WIDTH}" height="{top}" role="img">\n'
        f"<title>{_escape_xml('; '.join(map(timeline_title, timelines)) or 'no timeline')}</title>\n"
        f"<style>\n{_STYLE}\n</style>\n"
        f'<rect class="paper" width="{IMAGE_WIDTH}" height="{top}"/>\n' + "\n".join(parts) + "\n</svg>\n"
    )


def _svg_timeline(timeline: Timeline, height: int) -> str:
    cutoff = OUTLIER_FACTOR * (timeline.ended_at or timeline.marks[-1].end)
    longest = max(mark.end for mark in timeline.marks if mark.end <= cutoff) or 0.001
    scale = (IMAGE_WIDTH - LEFT_MARGIN - RIGHT_MARGIN) / longest
    parts = [_svg_text(12, ROW_HEIGHT - 4, "ink head", timeline_title(timeline), 130)]
    for tick in _axis_ticks(longest):
        x = LEFT_MARGIN + tick * scale
        parts.append(f'<line class="grid" x1="{x:.1f}" x2="{x:.1f}" y1="{2 * ROW_HEIGHT - 4}" y2="{height - 14}"/>')
        parts.append(_svg_text(x, 2 * ROW_HEIGHT - 8, "faint", _format_seconds(tick) if tick else "0", anchor="middle"))
    for index, mark in enumerate(timeline.marks):
        parts.append(_svg_bar(mark, (index + 2) * ROW_HEIGHT, scale))
    return "\n".join(parts) + "\n"


def _svg_bar(mark: TimelineMark, y: int, scale: float) -> str:
    width = max(3.0, mark.duration * scale)
    x = min(LEFT_MARGIN + mark.begin * scale, IMAGE_WIDTH - RIGHT_MARGIN - width)
    css_class = (
        "bad"
        if mark.reason in _FAILURE_REASONS
        else _CSS_CLASSES.get(mark.reason, "step" if mark.duration else "moment")
    )
    timing = (
        f"at {_format_seconds(mark.begin)}, for {_format_seconds(mark.duration)}"
        if mark.duration
        else _format_seconds(mark.begin)
    )
    label_x = x + width + 5
    return "\n".join((
        _svg_text(12, y + 15, "faint", mark.node, 10),
        _svg_text(80, y + 15, "ink", mark.label, 54),
        f'<rect class="{css_class}" x="{x:.1f}" y="{y + 4}" width="{width:.1f}" height="{ROW_HEIGHT - 8}" rx="2">'
        f"<title>{_escape_xml(f'{mark.label}: {timing}')}</title></rect>",
        _svg_text(label_x, y + 15, "faint", _format_seconds(mark.duration or mark.begin))
        if label_x < IMAGE_WIDTH - RIGHT_MARGIN
        else _svg_text(x - 5, y + 15, "faint", _format_seconds(mark.begin), anchor="end"),
    ))  # fmt: skip


def _axis_ticks(longest: float) -> Iterator[float]:
    """Yield four to ten evenly spaced round times for the axis."""
    step = 0.0001
    for factor in (2, 2.5, 2) * 12:
        if longest / step <= 8:
            break
        step *= factor
    count = int(longest / step) + 1
    yield from (number * step for number in range(count))


def _svg_text(x: float, y: float, css_class: str, text: str, max_length: int = 0, anchor: str = "") -> str:
    shown = text if not max_length or len(text) <= max_length else text[: max_length - 1] + "…"
    anchor_attribute = f' text-anchor="{anchor}"' if anchor else ""
    tooltip = f"<title>{_escape_xml(text)}</title>" if shown != text else ""
    return f'<text class="{css_class}" x="{x:.1f}" y="{y:.1f}"{anchor_attribute}>{_escape_xml(shown)}{tooltip}</text>'


def _escape_xml(text: str) -> str:
    return escape(escape_to_one_line(text))
