"""The recommended action for each event."""

from hasys.manager.history.search_index_tokenizer import event_group
from hasys.manager.notifications import manager_event_reasons
from hasys.model.event_catalog import CATALOG, Severity, format_advice
from hasys.v1 import objects_pb2 as objects


def advice_for(event: objects.Event) -> str:
    """Return the recommended action in English, with placeholders for names, or "" if no action is needed."""
    if event.reason in CATALOG:
        return format_advice(event.reason)
    if (event.reason, event.type) == (manager_event_reasons.MAJORITY_LOST, Severity.WARNING):  # one of two nodes
        return format_advice("NodeLost")
    if event.epoch or event.HasField("duration"):  # an outage that was recorded after its end
        return ""
    return manager_event_reasons.ADVICE.get(event.reason, "")


def fill_placeholders(text: str, event: objects.Event) -> str:
    """Replace GROUP and NODE in the commands of ``text`` with the event's group and node."""
    group = event_group(event)
    return text.replace(" GROUP", f" {group or 'GROUP'}").replace(" NODE", f" {event.node or 'NODE'}")
