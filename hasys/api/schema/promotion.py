"""Read the stored state of a promotable OCF resource, and check its limits."""

import re

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.promotion_record import PromotionRecord
from hasys.v1 import objects_pb2 as pb

SCORE_ATTRIBUTE = "promotion-score"
"""The stored name of the attribute that agents call ``master-INSTANCE``. It outlasts a change of that name."""
CONFIRMED_MOVE_PROPERTY = "hasys-confirmed-move"
INFINITY = 1_000_000
MAX_ATTRIBUTES = 64
"""The number of cluster properties, and of attributes with one lifetime on one node."""
MAX_ATTRIBUTE_CHARS = 1_024
"""The length of a name or a value."""
MAX_ATTRIBUTE_BYTES = 48 * 1024
"""The size of all attributes and properties of a resource."""
MAX_NOTIFICATIONS = 32
MAX_PROMOTION_BYTES = 96 * 1024
"""The size of the whole state. It exceeds that of the attributes, so that they can never block a promotion."""


def parse_score(text: str) -> int | None:
    """Return the value of a promotion score, or None if the text is not one."""
    match = re.fullmatch(r"([+-]?)(INFINITY|\d{1,18})(?:\.\d*)?", text.strip(), re.ASCII | re.IGNORECASE)
    if match is None:
        return None
    magnitude = min(int(match[2]), INFINITY) if match[2].isdecimal() else INFINITY
    return -magnitude if match[1] == "-" else magnitude


def score_of(instance: pb.PromotableInstance) -> int | None:
    """Return the promotion score of an instance, or None if it has none."""
    text = instance.reboot_attributes.get(SCORE_ATTRIBUTE) or instance.forever_attributes.get(SCORE_ATTRIBUTE, "")
    return parse_score(text)


def is_demotion(notification: pb.PromotionNotification) -> bool:
    return (notification.type, notification.operation) == ("post", "demote")


def promotion_record_of(status: pb.ResourceStatus) -> PromotionRecord:
    """Return the record of a promotable resource, with the faults that its nodes report."""
    faults = {node: get_prose(copy, "message") for node, copy in status.copies.items() if copy.state == "Broken"}
    return record_of(status.promotion, faults)


def record_of(promotion: pb.Promotion, faults: dict[str, str] | None = None) -> PromotionRecord:
    """Return the part of the shared state that decisions depend on."""
    instances = promotion.instances
    current = frozenset(node for node, entry in instances.items() if entry.data == entry.Current)
    demotion = max((entry.sequence for entry in promotion.notifications if is_demotion(entry)), default=0)
    return PromotionRecord(
        promotion.term,
        promotion.primary,
        promotion.promoted,
        promotion.chosen,
        current=current,
        unfinished=frozenset(node for node in current - {promotion.primary} if instances[node].handled < demotion),
        restarted=frozenset(node for node, entry in instances.items() if entry.data == entry.Restarted),
        scores={node: score for node, entry in instances.items() if (score := score_of(entry)) is not None},
        ballots={node: entry.ballot for node, entry in instances.items()},
        uses_scores=promotion.uses_scores,
        elects=promotion.elects,
        faults=faults or {},
        confirmed_move=promotion.properties.get(CONFIRMED_MOVE_PROPERTY, ""),
        followed_terms={node: entry.term for node, entry in instances.items()},
    )


def check_limits(promotion: pb.Promotion) -> None:
    """Raise ``Refused`` if the state exceeds a limit."""
    tables = [promotion.properties]
    for instance in promotion.instances.values():
        tables += instance.reboot_attributes, instance.forever_attributes
    texts = [text for table in tables for pair in table.items() for text in pair]
    if (
        max(map(len, tables)) > MAX_ATTRIBUTES
        or max(map(len, texts), default=0) > MAX_ATTRIBUTE_CHARS
        or sum(len(text.encode()) for text in texts) > MAX_ATTRIBUTE_BYTES
        or promotion.ByteSize() > MAX_PROMOTION_BYTES
    ):
        raise Refused(
            msg(
                "promotable.too_many_attributes",
                "a resource can store {count} attributes of {length} characters per node, and {size} KiB in total",
                count=MAX_ATTRIBUTES,
                length=MAX_ATTRIBUTE_CHARS,
                size=MAX_ATTRIBUTE_BYTES // 1024,
            )
        )
