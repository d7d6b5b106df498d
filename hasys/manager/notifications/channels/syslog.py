"""The syslog channel: one RFC 5424 record per event, over UDP, or over TCP or TLS with octet counting."""

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime

from hasys.manager.notifications.channels.common import TIMEOUT_SECONDS, create_tls_context
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg

DEFAULT_PORTS = {"udp": 514, "tcp": 514, "tls": 6514}
_FACILITY_DAEMON = 3 << 3
"""The facility ``daemon``, shifted to its position in the priority value."""
_SYSLOG_SEVERITIES = {"Normal": 5, "Warning": 4, "Critical": 2}
_MAX_RECORD_BYTES = 2048
"""The record size that every receiver should accept."""
_REJECTION_WAIT_SECONDS = 0.2
"""How long to wait for an error that shows that the receiver does not listen or rejects the records."""


def send(contact: pb.Contact, message: Message) -> str:
    channel = contact.syslog
    address = (channel.server, channel.port or DEFAULT_PORTS[channel.protocol])
    records = list(format_records(message))
    if channel.protocol == "udp":
        family = socket.getaddrinfo(*address, type=socket.SOCK_DGRAM)[0][0]
        with socket.socket(family, socket.SOCK_DGRAM) as udp:
            udp.connect(address)
            udp.settimeout(_REJECTION_WAIT_SECONDS)
            for record in records:
                udp.send(record)
            with suppress(TimeoutError):
                udp.recv(1)
        return msg("delivery.syslog_udp_sent", "sent; syslog over UDP is not acknowledged")
    with socket.create_connection(address, TIMEOUT_SECONDS) as tcp:
        stream = (
            create_tls_context(contact.authority).wrap_socket(tcp, server_hostname=channel.server)
            if channel.protocol == "tls"
            else tcp
        )
        with stream:
            stream.sendall(b"".join(b"%d %s" % (len(record), record) for record in records))
            stream.settimeout(_REJECTION_WAIT_SECONDS)
            with suppress(TimeoutError):
                stream.recv(1)  # a server rejects the records with a connection reset
    return msg("delivery.syslog_accepted", "the server accepted the connection and the records")


def format_records(message: Message) -> Iterator[bytes]:
    """Yield one record for each event of the message, or a single record if the message has no incidents."""
    host = socket.gethostname().encode("ascii", "replace").decode()[:255] or "-"
    for incident in message.incidents:
        for event in incident.events:
            subject = f"{incident.cluster_name}/{event.regarding.group or event.regarding.name or event.node}"
            time = event.time.ToNanoseconds() / 1e9
            yield _format_record(event.type, time, host, event.reason or "-", f"{subject}: {event.message}")
    if not message.incidents:
        yield _format_record(message.severity, message.created, host, "-", message.subject)


def _format_record(severity: str, time: float, host: str, reason: str, text: str) -> bytes:
    timestamp = datetime.fromtimestamp(time, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    header = (
        f"<{_FACILITY_DAEMON | _SYSLOG_SEVERITIES.get(severity, 2)}>1 {timestamp} {host} hasys-manager {os.getpid()} "
        f"{reason[:32]} - \ufeff"
    )
    record = f"{header}{' '.join(text.split())}".encode("utf-8", "replace")
    return record[:_MAX_RECORD_BYTES].decode("utf-8", "ignore").encode()
