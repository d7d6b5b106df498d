"""A mail server's handler for the tests of notifications."""

from email import message_from_bytes
from email.message import EmailMessage
from email.policy import default

from aiosmtpd.smtp import SMTP, Envelope, Session


class Mailbox:
    """An aiosmtpd handler that records mail and can reject or greylist recipients."""

    def __init__(self) -> None:
        self.mails: list[EmailMessage] = []
        self.data_reply = "250 OK queued as 4711"
        self.greylisted: set[str] = set()
        self.recipients: list[list[str]] = []

    async def handle_RCPT(self, server: SMTP, session: Session, envelope: Envelope, to: str, options: object) -> str:
        if to.startswith("nobody"):
            return "550 no such mailbox"
        if to in self.greylisted:
            return "450 greylisted"
        envelope.rcpt_tos.append(to)
        return "250 OK"

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        assert isinstance(envelope.content, bytes)
        self.mails.append(message_from_bytes(envelope.content, _class=EmailMessage, policy=default))  # type: ignore[arg-type]
        self.recipients.append(envelope.rcpt_tos)
        return self.data_reply
