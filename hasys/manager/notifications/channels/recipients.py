"""Deliver a message to each recipient of a contact separately."""

import re
from collections.abc import Callable, Sequence

from hasys.manager.notifications.channels.common import PartialSendError, SendError, explaining_errors
from hasys.manager.notifications.message_format import Message
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused

_MAX_RECIPIENTS = 20
_RECIPIENT = re.compile(r"[\w+][\w+.@-]{0,99}")
"""Harmless even in a careless script: it is no option, no path, and no syntax of a shell."""


def check_recipients(recipients: Sequence[str]) -> None:
    if len(recipients) > _MAX_RECIPIENTS or not all(map(_RECIPIENT.fullmatch, recipients)):
        raise Refused(
            msg(
                "contact.recipients_invalid",
                "recipients: specify at most {limit} phone numbers or IDs without spaces, such as 01012345678",
                limit=_MAX_RECIPIENTS,
            )
        )


def send_to_each(recipients: Sequence[str], message: Message, send: Callable[[str], str]) -> str:
    """Call ``send`` for each recipient who lacks the message, or once with "" if the contact has no recipients."""
    if not recipients:
        return send("")
    finished, responses, errors = set(message.finished_recipients), [], {}
    for recipient in dict.fromkeys(name for name in recipients if name not in finished):
        try:
            with explaining_errors():
                responses.append(concat(recipient, ": ", send(recipient)))
            finished.add(recipient)
        except SendError as error:
            errors[recipient] = error
    if not errors:
        return join_texts("; ", responses)
    if not finished:
        raise next(iter(errors.values()))
    failures = (concat(recipient, ": ", str(error)) for recipient, error in errors.items())
    raise PartialSendError(join_texts("; ", failures), frozenset(finished))
