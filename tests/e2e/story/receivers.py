"""What an administrator's devices get from the manager: mail, syslog records and the page's live state."""

import asyncio
import socket
import ssl
import time
from contextlib import suppress
from datetime import datetime

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, Envelope, Session
from websockets.asyncio.client import connect

from hasys.lab.shell import in_netns
from hasys.manager.v1 import manager_pb2 as pb
from tests.e2e.story.comparison import Mail, Record
from tests.support.lab.instrumented import Lab
from tests.support.lab.manager import PORT, START_TIMEOUT_SECONDS, Manager
from tests.support.manager.notifications.mailbox import Mailbox

_SMTP_PORT, _SYSLOG_PORT = 2525, 5514
_ADDRESS = "kim@example.com"


class Inbox(Mailbox):
    """A mail server on the client machine, which notes when each mail arrives."""

    def __init__(self, lab: Lab) -> None:
        super().__init__()
        self.received: list[Mail] = []
        host = lab.client.address()
        server = Controller(
            self, hostname=host, port=_SMTP_PORT, server_hostname="client", ready_timeout=START_TIMEOUT_SECONDS
        )
        in_netns(lab.client.netns, server.start)
        lab.on_close(server.stop)
        self.contact = {
            "server": host, "port": _SMTP_PORT, "security": "none", "sender": _ADDRESS, "recipients": [_ADDRESS],
        }  # fmt: skip

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        reply = await super().handle_DATA(server, session, envelope)
        self.received.append(Mail(time.time(), str(self.mails[-1]["Subject"]), self.mails[-1].get_content()))
        return reply


class SyslogServer:
    """A syslog server on the client machine."""

    def __init__(self, lab: Lab) -> None:
        self._records: list[Record] = []
        self._socket = in_netns(lab.client.netns, lambda: socket.socket(type=socket.SOCK_DGRAM))
        lab.on_close(self._socket.close)
        self._socket.bind((lab.client.address(), _SYSLOG_PORT))
        self._socket.setblocking(False)
        self.contact = {"server": lab.client.address(), "port": _SYSLOG_PORT, "protocol": "udp"}

    def read(self) -> list[Record]:
        """Return every record that has arrived so far."""
        with suppress(BlockingIOError):
            while True:
                self._records.append(parse_syslog(self._socket.recv(4096)))
        return [*self._records]


def parse_syslog(datagram: bytes) -> Record:
    header, _, body = datagram.decode().partition("\ufeff")
    _, timestamp, _, _, _, reason, _ = header.split()
    subject, _, text = body.partition(": ")
    return Record(datetime.fromisoformat(timestamp).timestamp(), reason, subject.partition("/")[2], text)


class ManagerWithPage(Manager):
    """A manager whose page the test can open."""

    def open_page(self) -> pb.ClusterNews:
        """Return the state of the cluster that a browser gets when it opens the page."""
        address = self.machine.address()
        with in_netns(self._lab.client.netns, lambda: socket.create_connection((address, PORT), 30)) as connection:
            (cluster,) = asyncio.run(self._receive_first(f"wss://{address}:{PORT}/api/live", connection)).clusters
        return cluster

    async def _receive_first(self, url: str, connection: socket.socket) -> pb.Live:
        # The synchronous client uses one TLS socket from two threads, and can then hang in the handshake.
        headers, context = {"Cookie": self._headers["Cookie"]}, ssl._create_unverified_context()
        opening = connect(url, sock=connection, ssl=context, additional_headers=headers, max_size=None, open_timeout=30)
        async with opening as stream, asyncio.timeout(30):
            return pb.Live.FromString(await stream.recv(decode=False))
