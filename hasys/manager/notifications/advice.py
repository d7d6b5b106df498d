"""The recommended action for each event, read from the packaged copy of docs/reference/events.md."""

from __future__ import annotations

from functools import cache
from importlib.resources import files

from hasys.manager.history.search_terms import event_group
from hasys.manager.notifications import observed_events
from hasys.v1 import objects_pb2 as objects


def advice_for(event: objects.Event) -> str:
    """Return the recommended action in English, with placeholders for names, or "" if no action is needed."""
    text = _advice_table().get(event.reason, "")
    return "" if text.startswith("Nothing") else text


def fill_placeholders(text: str, event: objects.Event) -> str:
    """Replace GROUP and NODE in the commands of ``text`` with the event's group and node."""
    group = event_group(event)
    return text.replace(" GROUP", f" {group or 'GROUP'}").replace(" NODE", f" {event.node or 'NODE'}")


@cache
def _advice_table() -> dict[str, str]:
    page = (files("hasys") / "pages" / "reference" / "events.md").read_text("utf-8")
    rows = [row.strip("|\n").split(" | ") for row in page.splitlines() if "` | " in row]
    return {row[0].strip(): row[-2].strip() for row in rows} | dict(observed_events.ADVICE)
