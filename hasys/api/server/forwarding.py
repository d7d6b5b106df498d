"""Forward RPCs from a follower to the leader, as raw bytes and with the caller's identity.

Forwarded calls are cancelled when the leader changes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Any

import grpc

from hasys.api.client.caller_certificate_identity import REQUEST_ID_KEY, Caller, get_request_id
from hasys.api.client.rpc_caller import LEADER_KEY
from hasys.api.client.tls import CHANNEL_OPTIONS, MAX_CALLS_PER_CONNECTION, TlsIdentity
from hasys.api.client.tunnel import Tunnel
from hasys.api.schema.errors import CODES, FAULTS, NO_MAJORITY, NOTHING_CHANGED, REASON, to_status
from hasys.config import Member, NodeConfig, endpoint
from hasys.model import compat
from hasys.model.coded_messages import encode_codes, join_texts, msg
from hasys.model.errors import NoMajority, Unavailable
from hasys.store.interfaces import ConsensusEngine, site_recovery_hint
from hasys.util import cancellation

ELECTION_WAIT_SECONDS = 0.7
"""How long a call waits for a leader before it is rejected. This covers an election with the default profile."""
LEADERLESS_SECONDS = 2.0
"""The time without a leader after which quorum counts as lost and the status is served from local state."""
FORWARD_TIMEOUT = 15.0
"""The timeout in seconds of a forwarded unary call whose client set no deadline."""


class Forwarder:
    """The proxy to the current leader.

    It opens an additional channel whenever the existing ones are full of watches.
    """

    def __init__(self, config: NodeConfig, engine: ConsensusEngine) -> None:
        self._config = config
        self._engine = engine
        self._identity = TlsIdentity(config.ca, config.certificate, config.key)
        self._route = 0, False
        """The version of the identity that the channels present, and whether they use the tunnel."""
        self._tunnel: Tunnel | None = None
        self._members = {m.name: m for m in config.members}
        self._leader: str | None = None
        self._channels: dict[grpc.aio.Channel, set[Any]] = {}
        """The open channels, each with its active calls."""
        self._leader_event = asyncio.Event()
        self._active_calls: set[Any] = set()
        self._closing: set[asyncio.Task[None]] = set()
        self._leaderless_since: float | None = None
        self._prefer_last_address = False

    def set_members(self, members: Iterable[Member]) -> None:
        """Update the members, and with them the addresses at which a leader can be found."""
        self._members = {m.name: m for m in members}

    def on_leader_change(self) -> None:
        """Close the channels to a former leader and cancel the calls that still wait for it."""
        event, self._leader_event = self._leader_event, asyncio.Event()
        event.set()
        self._refresh_known_leader()

    def switch_to_last_leader_address(self, enabled: bool) -> None:
        """Switch to the leader's last address at once when the path to its first address is known to be down.

        Calls that were rerouted stay on the other path when the first one recovers.
        """
        before, self._prefer_last_address = self._prefer_last_address, enabled
        if enabled and not before:
            self._disconnect()

    def _disconnect(self) -> None:
        for call in tuple(self._active_calls):
            call.cancel()
        self._close_channels(None)
        self._close_tunnel()

    def _close_tunnel(self) -> None:
        if self._tunnel is not None:
            self._tunnel.close()
            self._tunnel = None

    def _refresh_known_leader(self) -> None:
        leader = self._engine.status().leader
        self._update_leaderless_since(leader)
        if leader == self._leader:
            return
        self._leader = leader
        self._disconnect()

    def _close_channels(self, grace: float | None) -> None:
        channels, self._channels = self._channels, {}
        for channel in channels:
            task = asyncio.get_running_loop().create_task(channel.close(grace))
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    @contextlib.contextmanager
    def _track_call(self, channel: grpc.aio.Channel, call: Any) -> Iterator[None]:
        """Register the call for the duration of the context, and cancel it on exit."""
        channel_calls = self._channels[channel]
        channel_calls.add(call)
        self._active_calls.add(call)
        try:
            yield
        finally:
            channel_calls.discard(call)
            self._active_calls.discard(call)
            call.cancel()

    def _update_leaderless_since(self, leader: str | None) -> None:
        if leader is not None:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = asyncio.get_running_loop().time()

    def is_leaderless(self) -> bool:
        """Return whether there has been no leader for so long that quorum counts as lost."""
        self._update_leaderless_since(self._engine.status().leader)
        since = self._leaderless_since
        return since is not None and asyncio.get_running_loop().time() - since >= LEADERLESS_SECONDS

    async def close(self) -> None:
        channels, self._channels = self._channels, {}
        for channel in channels:
            await channel.close(None)
        self._close_tunnel()

    async def forward_unary(self, method: str, request: bytes, caller: Caller, context: Any) -> bytes:
        """Forward a unary RPC and relay its response or error. Raise ``Unavailable`` if there is no leader."""
        remaining = context.time_remaining()
        member = await self._find_leader(caller, remaining)
        channel = self._get_leader_channel(member)
        remaining = context.time_remaining()  # routing may have waited, and reports are dated by this
        request_id = get_request_id(context.invocation_metadata())
        call = channel.unary_unary(method, None, None)(
            request,
            timeout=FORWARD_TIMEOUT if remaining is None else max(0.001, remaining),
            metadata=[*caller.forwarding_metadata(), *([(REQUEST_ID_KEY, request_id)] if request_id else [])],
        )
        try:
            with self._track_call(channel, call):
                response: bytes = await call
        except grpc.aio.AioRpcError as e:
            await _relay_error(context, e)
            raise AssertionError("unreachable") from None
        except asyncio.CancelledError:
            if cancellation.is_task_cancelling():
                raise
            text = msg("api.leader_changed_during_request", "the leader changed while it was processing the request")
            # gRPC rejects a subclass of ``str`` as the status text.
            await context.abort(grpc.StatusCode.UNAVAILABLE, str.__str__(text), ((CODES, encode_codes(text)),))
            raise AssertionError("unreachable") from None
        context.set_trailing_metadata(((LEADER_KEY, ",".join(member.api_endpoints)),))
        return response

    async def stream(self, method: str, request: bytes, caller: Caller, context: Any) -> AsyncIterator[bytes]:
        """Forward a streaming RPC until either side closes it or the leader changes."""
        remaining = context.time_remaining()
        member = await self._find_leader(caller, remaining)
        await context.send_initial_metadata(((LEADER_KEY, ",".join(member.api_endpoints)),))
        if member.name != self._leader:
            raise Unavailable(msg("api.leader_changed", "the leader changed"))
        channel = self._get_leader_channel(member)
        call = channel.unary_stream(method, None, None)(
            request, timeout=remaining, metadata=caller.forwarding_metadata()
        )
        try:
            with self._track_call(channel, call):
                async for item in call:
                    yield item
        except grpc.aio.AioRpcError as e:
            await _relay_error(context, e)
        except asyncio.CancelledError:
            if cancellation.is_task_cancelling():
                raise
            await context.abort(*to_status(Unavailable(msg("api.leader_changed", "the leader changed"))))

    async def _find_leader(self, caller: Caller, remaining: float | None) -> Member:
        if caller.forwarded:
            raise Unavailable(msg("api.node_not_leader", "{node} is no longer the leader", node=self._config.name))
        self._refresh_known_leader()
        if self.is_leaderless():
            connectivity = _describe_reachable_voters(self._engine, self._config.name)
            raise NoMajority(
                msg(
                    "api.no_majority",
                    "{en_phrase}{cause}{advice}",
                    en_phrase=compat.NO_MAJORITY,
                    cause=connectivity,
                    advice=site_recovery_hint(self._engine, self._config),
                )
            )
        if self._leader in (None, self._config.name):
            await self._wait_for_leader(
                ELECTION_WAIT_SECONDS if remaining is None else min(remaining / 2, ELECTION_WAIT_SECONDS)
            )
        leader = self._leader
        if leader is None or leader == self._config.name:
            raise Unavailable(no_leader_message(self._engine, self._config.name))
        member = self._members.get(leader)
        if member is None:
            raise Unavailable(
                msg(
                    "api.leader_unknown",
                    t"{leader} is the leader, but this server does not know that member yet: try again",
                )
            )
        return member

    def _get_leader_channel(self, leader: Member) -> grpc.aio.Channel:
        """Return a channel to the leader that has capacity for another call."""
        self._identity.reload()
        tunnel = self._tunnel = self._tunnel or Tunnel.to_member(self._identity, self._config, leader)
        if any(channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE for channel in self._channels):
            tunnel.probe()
        if self._route != (route := (self._identity.version, tunnel.is_needed)):
            self._route = route
            self._close_channels(FORWARD_TIMEOUT)
        channel = next(
            (candidate for candidate, calls in self._channels.items() if len(calls) < MAX_CALLS_PER_CONNECTION), None
        )
        if channel is None and tunnel.is_needed:
            self._channels[channel := tunnel.open_channel(CHANNEL_OPTIONS)] = set()
        elif channel is None:
            channel = grpc.aio.secure_channel(
                grpc_target(leader, last_first=self._prefer_last_address),
                self._identity.client_credentials(),
                options=[*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", leader.name)],
            )
            self._channels[channel] = set()
        return channel

    async def _wait_for_leader(self, timeout: float) -> None:
        """Wait until another member is the leader, or this one has proof that it is.

        That is faster than a client retry.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while self._leader in (None, self._config.name) and self._engine.leadership_proof() is None:
                    await self._leader_event.wait()


def no_leader_message(engine: ConsensusEngine, name: str = "") -> str:
    status = engine.status()
    if status.leader is not None:
        return msg("api.leader_just_elected", t"{status.leader} was just elected: try again")
    return msg(
        "api.no_leader", "no leader: {cause}; a majority is required", cause=_describe_reachable_voters(engine, name)
    )


def _describe_reachable_voters(engine: ConsensusEngine, name: str) -> str:
    """Describe which voters this member can reach. Replicas of the log without a vote are not counted.

    ``name`` is this member's name. If it is empty, this member is assumed to vote.
    """
    status = engine.status()
    connected = [name or msg("api.this_server", "this server"), *(other for other in status.connected if other != name)]
    connected = [member for member in connected if member in status.voters or not name]
    if not connected:
        return msg(
            "api.no_voter_reachable",
            "{node} cannot reach any of the {count} voters",
            node=name,
            count=len(status.voters),
        )
    return msg(
        "api.voters_connected",
        "{count} of {total} voters are connected ({names})",
        count=len(connected),
        total=len(status.voters),
        names=join_texts(", ", connected),
    )


def grpc_target(member: Member, *, last_first: bool = False) -> str:
    """Return a target with all addresses of the member's first address family. gRPC uses the first that responds."""
    family = "ipv6" if ":" in member.addresses[0] else "ipv4"
    addresses = [address for address in member.addresses if (":" in address) == (family == "ipv6")]
    if last_first:
        addresses.reverse()
    return f"{family}:{','.join(endpoint(address, member.api_port) for address in addresses)}"


_RELAYED_TRAILERS = (FAULTS, NOTHING_CHANGED, NO_MAJORITY, REASON, CODES)


async def _relay_error(context: Any, error: grpc.aio.AioRpcError) -> None:
    pairs: Any = error.trailing_metadata() or ()
    trailing = tuple((key, value) for key, value in pairs if key in _RELAYED_TRAILERS)
    await context.abort(error.code(), error.details() or "", trailing)
