"""Wait for a change of the two-node policy or of the third voter, which the leader carries out."""

from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import msg
from hasys.model.errors import TimedOut, Unavailable
from hasys.util.commands import IdleTimeout
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

_REPORT_DELAY_SECONDS = 3.0
"""How long the change must wait for the same thing before that is reported."""
_MAX_STEPS = 6
"""The steps of the longest change, and one for a new leader. Each can take a lease, so a default timeout adds these."""


async def wait_for_policy_change(client: Client, timeout: float, on_progress: ProgressCallback) -> api.ClusterView:
    """Return the state of the cluster once no change is in progress. Raises ``TimedOut``; the change then continues."""
    change, since, reported = "", 0.0, ""
    async for elapsed in (attempts := Attempts(timeout)):
        with suppress(Unavailable):
            cluster = (await client.status()).cluster
            if cluster.quorum and not cluster.policy_change:
                return cluster
            if isinstance(timeout, IdleTimeout):
                attempts.timeout = max(attempts.timeout, timeout + _MAX_STEPS * seconds(cluster.detection_time))
            if cluster.policy_change != change:
                change, since = get_prose(cluster, "policy_change"), elapsed
        if change != reported and elapsed > since + _REPORT_DELAY_SECONDS:
            on_progress(reported := change)
    raise TimedOut(
        msg(
            "policy_workflow.timed_out",
            "the change is not complete, and continues by itself ({change})",
            change=change or msg("renew.no_majority", "no majority"),
        )
    )


def describe_policy(cluster: api.ClusterView) -> str:
    """Return a line that names the cluster's policy."""
    if cluster.policy:
        return msg("policy_workflow.has_policy", t"the two nodes follow policy {cluster.policy}")
    return msg("policy_workflow.has_majority", "a majority of {count} voters decides", count=cluster.voters)
