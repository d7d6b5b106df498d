"""Linearizable and stale reads.

A response that does not come from the log (a read, a refusal or "unchanged") reflects this member's state. It is sent
only after a majority has confirmed that this member still led *after* the state was read, so that no other leader can
have committed anything that the response lacks. This costs one round trip among the voters, which all waiting calls
share. It relies on no clock, because an election after a closed connection or a leadership transfer does not wait for
the old leader's timeout.

A client that requests ``Stale`` consistency gets whatever the member has applied, without a leader or a majority. One
that requests ``Observed`` gets that only if there is no leader, together with the uncommitted events of the node.
"""

from collections.abc import Awaitable

from google.protobuf.message import DecodeError, Message

from hasys.api.server.call_context import CallContext, RpcMethod
from hasys.model.errors import HasysError, Unknown
from hasys.store.interfaces import ConsensusEngine
from hasys.v1 import api_pb2

STALE_READS = ("/hasys.v1.Resources/Get", "/hasys.v1.Resources/List")
"""The RPCs whose request can ask for stale consistency."""
CONFIRM_TIMEOUT = 2.0
"""The seconds that a response waits for its confirmation. After that, the leader has lost its majority."""


def parse_stale_request(method: RpcMethod, raw: bytes, *, is_isolated: bool = False) -> Message | None:
    """Return the parsed request if this member's state answers it. Return None if not, or if it is malformed."""
    if method.path not in STALE_READS:
        return None
    try:
        request = method.request.FromString(raw)
    except DecodeError:
        return None
    is_observed = isinstance(request, api_pb2.ListRequest) and request.consistency == api_pb2.Observed
    return request if accepts_stale(request) or (is_observed and is_isolated) else None


def accepts_stale(request: Message) -> bool:
    """Return whether the request accepts this member's local state, however old it is."""
    return isinstance(request, api_pb2.GetRequest | api_pb2.ListRequest) and request.consistency == api_pb2.Stale


def is_metrics_only_report(request: Message) -> bool:
    """Return whether the request is a report of metrics only.

    They are kept in memory, so the response needs no quorum.
    """
    if not isinstance(request, api_pb2.ReportRequest):
        return False
    return not (request.statuses or request.events or request.monitors or request.runs)


async def respond_if_still_leader(engine: ConsensusEngine, pending: Awaitable[Message], call: CallContext) -> Message:
    """Return the response, or raise its refusal, once a majority has confirmed that this member still leads.

    Raise ``Unavailable`` if the confirmation fails.
    """
    try:
        response = await pending
    except Unknown:  # a failed confirmation would wrongly promise that nothing changed
        raise
    except HasysError:
        await _confirm_leadership(engine, call)
        raise
    await _confirm_leadership(engine, call)
    return response


async def _confirm_leadership(engine: ConsensusEngine, call: CallContext) -> None:
    if not call.committed:
        await engine.confirm_leadership(
            timeout=CONFIRM_TIMEOUT if call.time_left is None else min(call.time_left, CONFIRM_TIMEOUT)
        )
