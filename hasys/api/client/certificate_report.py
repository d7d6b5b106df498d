"""Report a member's certificate to the cluster, as an event for users and an expiry time for the node's status."""

from __future__ import annotations

import datetime

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client import Client, from_node_config
from hasys.api.schema.kinds import Ref
from hasys.config import NodeConfig
from hasys.model import event_catalog
from hasys.v1 import objects_pb2 as pb


async def report_certificate(config: NodeConfig, expires: datetime.datetime, days_left: int, *, renewed: bool) -> None:
    """Report that the certificate was renewed or is about to expire. Raise ``HasysError`` on failure."""
    reason = "CertificateRenewed" if renewed else "CertificateEnds"
    cause = f"{expires:%Y-%m-%d}" if renewed else f"on {expires:%Y-%m-%d}, in {days_left} days"
    stamp = Timestamp()
    stamp.FromDatetime(expires)
    event = pb.Event(
        type=event_catalog.get_reason(reason).severity.value,
        reason=reason,
        message=event_catalog.format_message(reason, node=config.name, cause=cause),
        actor=f"node/{config.name}",
        node=config.name,
        regarding=Ref("Node", "", config.name).key(),
        cause=cause,
    )
    async with Client(from_node_config(config)) as client:
        await client.report(config.name, events=[event], certificate_ends=stamp)
