"""Tests for the failover timeline of ``hasys events --history GROUP`` as text, JSON and SVG."""

import json
from pathlib import Path
from xml.etree import ElementTree

from tests.support.api.failover_events import lost_node_events
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message

SVG_NAMESPACE = "{http://www.w3.org/2000/svg}"


def add_failover_events(store: SimulatedCluster) -> None:
    store.put(*lost_node_events())


def test_text_shows_each_step_with_its_offset(hasys: Run, store: SimulatedCluster) -> None:
    add_failover_events(store)
    printed = hasys("events", "--history", "web").stdout
    assert "web: failover from n1 to n2, epoch 2, 2023-11-14T22:13:20.000Z: done after 1.2s" in printed
    lines = [line.split() for line in printed.splitlines()]
    assert ["+700ms", "n3", "decided:", "failover", "from", "n1", "to", "n2"] in lines
    assert ["+1.01s", "50ms", "n2", "web-ip", "started"] in lines


def test_timelines_are_omitted_without_group(hasys: Run, store: SimulatedCluster) -> None:
    add_failover_events(store)
    assert not has_message(hasys("events", "--history").stdout, "failover_timeline.decided")


def test_json_attaches_timeline_to_row_that_started_it(hasys: Run, store: SimulatedCluster) -> None:
    add_failover_events(store)
    rows = {row["what"]: row for row in json.loads(hasys("events", "--history", "web", "-o", "json").stdout)}
    timeline = rows["FailoverStarted"]["timeline"]
    assert (timeline["decided"], timeline["ended"], timeline["served"], timeline["clocks"]) == (
        "700ms",
        "1.2s",
        True,
        ["n3"],
    )
    started = english("failover_timeline.resource_started", name="web-ip")
    assert timeline["marks"][4] == {
        "offset": "1.01s", "end": "1.06s", "node": "n2", "reason": "ResourceStarted", "what": started,
    }  # fmt: skip
    assert "timeline" not in rows["GroupRunning"]


def test_svg_is_complete_supports_dark_mode_and_is_self_contained(
    hasys: Run, store: SimulatedCluster, tmp_path: Path
) -> None:
    add_failover_events(store)
    file = tmp_path / "web.svg"
    assert hasys("events", "--history", "web", "--svg", str(file)).exit_code == 0
    tree = ElementTree.parse(file).getroot()
    bars = [r for r in tree.iter(f"{SVG_NAMESPACE}rect") if r.get("class") != "paper"]
    assert len(bars) == 3 + 8, "a bar for each mark of both timelines"
    right = max(float(r.attrib["x"]) + float(r.attrib["width"]) for r in bars)
    assert 0 < right <= float(tree.attrib["width"])
    text = file.read_text()
    assert "prefers-color-scheme: dark" in text
    assert [tag for tag in ("href", "<script", "<image", "url(", "onload") if tag in text] == []


def test_svg_escapes_untrusted_text(hasys: Run, store: SimulatedCluster) -> None:
    for event in lost_node_events():
        event.cause = "</text><script>alert(1)</script>\x1b&"
        store.put(event)
    printed = hasys("events", "--history", "web", "--svg", "-").stdout
    tree = ElementTree.fromstring(printed)
    assert [element.tag for element in tree.iter() if "script" in element.tag] == []
    assert "\\x1b" in printed


def test_svg_without_group_is_refused_with_hint(hasys: Run, store: SimulatedCluster) -> None:
    result = hasys("events", "--history", "--svg", "x.svg")
    assert (result.exit_code, has_message(result.stderr, "cli_history.svg_needs_group")) == (2, True)
