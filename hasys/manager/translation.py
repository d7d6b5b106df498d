"""Translate the manager's responses for the browser, and remove message codes from JSON output.

The manager works and stores in English. Only a copy of a finished, redacted response is translated.
"""

import re
from collections.abc import Callable

from google.protobuf.message import Message

from hasys.api.schema.prose_fields import replace_prose
from hasys.util.i18n import korean_catalog

LANGUAGE_HEADER = "Hasys-Language"
"""Selects the language of a response. ``Accept-Language`` is ignored, because programs may send it unintentionally."""
LANGUAGE_PARAMETER = "language"
"""Selects the language of the live stream. It is a query parameter, because a browser cannot set WebSocket headers."""

_KOREAN_CLAUSE_JOINT = re.compile(r"(?:(?<=니다):|(?<=[가-힣]);) (?=[^:;]*[가-힣])")
"""Matches a colon or semicolon between two Korean clauses. A colon before a name or program output does not match."""


def _to_korean(text: str) -> str:
    """Translate a message. Korean joins no sentences with colons, so each nested reason becomes a sentence."""
    return _KOREAN_CLAUSE_JOINT.sub(". ", korean_catalog().translate(text))


def translate_text(text: str, language: str) -> str:
    """Return a message in Korean if ``language`` is "ko", and otherwise unchanged."""
    return _to_korean(text) if language == "ko" else text


def translate_response[MessageT: Message](response: MessageT, language: str) -> MessageT:
    """Return a copy with Korean prose if ``language`` is "ko", and otherwise the response itself.

    Labels, such as states and event reasons, are not prose. They stay in English because clients compare them.
    """
    return _copy_with_prose(response, _to_korean) if language == "ko" else response


def without_message_codes[MessageT: Message](message: MessageT) -> MessageT:
    """Return a copy of the message without the translation codes of its texts, which no JSON output contains."""
    return _copy_with_prose(message, str.__str__)  # Unlike ``str``, this returns a plain string.


def _copy_with_prose[MessageT: Message](message: MessageT, function: Callable[[str], str]) -> MessageT:
    """Replace the prose in a copy, because the message may be part of the state that all users share."""
    copy = type(message)()
    copy.CopyFrom(message)
    replace_prose(copy, function)
    return copy
