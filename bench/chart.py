"""Draw the results of the failover benchmark as an SVG chart.

    python -m bench.chart RESULTS.json... docs/images/failover.svg

Each run is a dot on a logarithmic axis, and the median is a bar. A row is red if two machines ever held the address at
the same time. Several result files make one chart, so the products can be measured separately.
"""

import json
import math
import statistics
import sys
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path
from typing import Any

PLOT_LEFT, PLOT_WIDTH, ROW_HEIGHT, PLOT_TOP = 290, 520, 24, 64
AXIS_MIN_SECONDS, AXIS_MAX_SECONDS = 0.005, 20.0
"""The durations at the two ends of the axis."""
_TEXT_COLOR, _MUTED_COLOR, _DOT_COLOR, _OVERLAP_COLOR = "#1f2937", "#9ca3af", "#2563eb", "#dc2626"


def x_position(seconds: float) -> float:
    """Return the horizontal position of a duration on the axis."""
    fraction = math.log(min(max(seconds, AXIS_MIN_SECONDS), AXIS_MAX_SECONDS) / AXIS_MIN_SECONDS) / math.log(
        AXIS_MAX_SECONDS / AXIS_MIN_SECONDS
    )
    return PLOT_LEFT + fraction * PLOT_WIDTH


def format_duration(seconds: float) -> str:
    """Format a duration in milliseconds if it is below one second, and in seconds otherwise."""
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{seconds:.2f} s"


def render_chart(results: dict[str, Any]) -> str:
    """Return the SVG document, with one block per fault and one row per product."""
    series = [s for s in results["series"] if s["outages"] and not s["fault"].startswith("kill")]
    faults = list(dict.fromkeys(s["fault"] for s in series))
    lines: list[str] = []
    y = PLOT_TOP
    for fault in faults:
        lines.append(_render_text(12, y + 16, fault, bold=True))
        y += ROW_HEIGHT
        for entry in (s for s in series if s["fault"] == fault):
            lines += _render_row(y, entry)
            y += ROW_HEIGHT
        y += 10
    title = "Outage of the virtual IP (a dot is a run, and the bar is the median)"
    header = [
        _render_text(12, 22, title, bold=True),
        _render_text(12, 40, results["machine"], color=_MUTED_COLOR, size=11),
    ]
    size = f'width="{PLOT_LEFT + PLOT_WIDTH + 250}" height="{y + 24}"'
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif">'
    background = '<rect width="100%" height="100%" fill="white"/>'
    return "\n".join([svg, background, *header, *_render_axis(y), *lines, "</svg>", ""])


def _render_axis(bottom: float) -> Iterable[str]:
    for seconds in (0.01, 0.1, 1.0, 10.0):
        x = x_position(seconds)
        yield f'<line x1="{x:.1f}" y1="{PLOT_TOP - 8}" x2="{x:.1f}" y2="{bottom}" stroke="#e5e7eb"/>'
        yield _render_text(x - 14, bottom + 14, format_duration(seconds), color=_MUTED_COLOR, size=11)


def _render_row(y: float, series: dict[str, Any]) -> Iterable[str]:
    outages: Sequence[float] = series["outages"]
    overlap_count = len(series["overlaps"])
    color = _OVERLAP_COLOR if overlap_count else _DOT_COLOR
    yield _render_text(28, y + 16, series["product"], color=_OVERLAP_COLOR if overlap_count else _TEXT_COLOR)
    for seconds in outages:
        yield f'<circle cx="{x_position(seconds):.1f}" cy="{y + 12}" r="3.5" fill="{color}" fill-opacity="0.35"/>'
    median = statistics.median(outages)
    x = x_position(median)
    yield f'<line x1="{x:.1f}" y1="{y + 4}" x2="{x:.1f}" y2="{y + 20}" stroke="{color}" stroke-width="2.5"/>'
    note = f"{format_duration(median)}, worst of {len(outages)}: {format_duration(max(outages))}" + (
        ", two holders" if overlap_count else ""
    )
    yield _render_text(PLOT_LEFT + PLOT_WIDTH + 10, y + 16, note, color=color, size=11)


def _render_text(x: float, y: float, text: str, color: str = _TEXT_COLOR, size: int = 13, bold: bool = False) -> str:
    weight = ' font-weight="bold"' if bold else ""
    return f'<text x="{x:.1f}" y="{y:.1f}" font-size="{size}" fill="{color}"{weight}>{escape(text)}</text>'


def main() -> None:
    """Read the result files named by the arguments and write the chart to the last argument."""
    if len(sys.argv) < 3 or not sys.argv[-1].endswith(".svg"):
        sys.exit("usage: python -m bench.chart RESULTS.json... CHART.svg")
    *sources, target = map(Path, sys.argv[1:])
    results = [json.loads(source.read_text()) for source in sources]
    machine = results[0]["machine"].partition(", load")[0]  # The load differs between the files.
    series = [entry for result in results for entry in result["series"]]
    target.write_text(render_chart({"machine": machine, "series": series}), encoding="utf-8")


if __name__ == "__main__":
    main()
