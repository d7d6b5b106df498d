"""The parts of a message that an HTTP template or a program can use."""

import unicodedata
from datetime import datetime

from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.weekly_hours import get_time_zone

KOREAN_CODEC = "cp949"
"""A superset of EUC-KR. Python's ``euc_kr`` spells a rare syllable with eight bytes, which gateways do not decode."""
SMS_BYTES, LMS_BYTES = 90, 2000
"""The limits of Korean carriers. They count in EUC-KR, whatever the charset of the request."""
_ELLIPSIS = "..."


def message_values(contact: pb.Contact, message: Message) -> dict[str, str]:
    """Return the value of each placeholder that depends on the message."""
    incidents = message.incidents
    return {
        "id": message.id,
        "time": f"{datetime.fromtimestamp(message.created, get_time_zone(contact.time_zone)):%Y-%m-%d %H:%M:%S}",
        "severity": message.severity,
        "subject": message.subject,
        "text": message.text,
        "sms": fit_text(message.subject, KOREAN_CODEC, SMS_BYTES),
        "lms": fit_text(f"{message.subject}\n\n{message.text}".strip(), KOREAN_CODEC, LMS_BYTES),
        "cluster": ",".join(sorted({incident.cluster_name for incident in incidents})),
        "group": ",".join(sorted({incident.group for incident in incidents} - {""})),
        "node": ",".join(sorted({event.node for incident in incidents for event in incident.events} - {""})),
    }


def fit_text(text: str, codec: str, max_bytes: int) -> str:
    """Replace the characters that the codec lacks with ``?``, and cut the text between two characters."""
    data = unicodedata.normalize("NFC", text).encode(codec, "replace")
    if len(data) <= max_bytes:
        return data.decode(codec)
    ending = _ELLIPSIS if max_bytes > 2 * len(_ELLIPSIS) else ""
    return data[: max_bytes - len(ending)].decode(codec, "ignore") + ending
