"""Report a member's certificate to the cluster, as an event for users and an expiry time for the node's status."""

import datetime

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client import Client, from_node_config
from hasys.api.schema.kinds import Ref
from hasys.config import NodeConfig
from hasys.model import event_catalog
from hasys.model.coded_messages import encode_codes, msg
from hasys.v1 import objects_pb2 as pb


async def report_certificate(config: NodeConfig, expires: datetime.datetime, days_left: int, *, renewed: bool) -> None:
    """Report that the certificate was renewed or is about to expire. Raise ``HasysError`` on failure."""
    reason = "CertificateRenewed" if renewed else "CertificateEnds"
    cause = (
        f"{expires:%Y-%m-%d}"
        if renewed
        else msg("api_client.certificate_expiry", "on {date:%Y-%m-%d}, in {days} days", date=expires, days=days_left)
    )
    stamp = Timestamp()
    stamp.FromDatetime(expires)
    message = event_catalog.format_message(reason, node=config.name, cause=cause)
    event = pb.Event(
        type=event_catalog.get_reason(reason).severity.value,
        reason=reason,
        message=message,
        actor=f"node/{config.name}",
        node=config.name,
        regarding=Ref("Node", "", config.name).key(),
        cause=cause,
        codes=encode_codes(message, cause),
    )
    async with Client(from_node_config(config)) as client:
        await client.report(config.name, events=[event], certificate_ends=stamp)
