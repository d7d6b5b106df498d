"""A minimal etcd v3 client for transactions, watches and alarms, with failover between the servers."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import grpc

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable, Unknown
from hasys.model.timing import format_seconds
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.util.files import read_regular

log = logging.getLogger(__name__)

MAX_RESPONSE_BYTES = 256 * 1024 * 1024
"""Maximum size of one response. It must hold a full page of large entries."""
_CHANNEL_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 500),
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.max_receive_message_length", MAX_RESPONSE_BYTES),
    ("grpc.enable_retries", 0),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
)
"""gRPC channel options. etcd rejects clients that send keep-alive pings more often than every 5 s."""
CERT_CHECK_SECONDS = 5.0
"""Interval between checks for a renewed certificate."""
SLOW_SERVER_SECONDS = 0.5
"""A server with a request outstanding for this long gets no new requests while other servers are available."""
_REQUIRE_LEADER = (("hasleader", "true"),)
"""Request metadata that makes a server without a leader fail at once instead of waiting for an election."""
_NOT_APPLIED_ERRORS = (
    "etcdserver: no leader",
    "etcdserver: too many requests",
    "etcdserver: not capable",
    "etcdserver: rpc not supported for learner",
    "etcdserver: revision of auth store is old",
    "auth: revision in header is old",
    "failed to connect to all addresses",
)
"""Prefixes of transient errors that prove that the request changed nothing.

The two errors about the auth revision occur when etcd's users or roles change during the request.
"""
_NO_SPACE_ERROR = "etcdserver: mvcc: database space exceeded"


class QuotaExceeded(Unavailable):
    """etcd has reached its storage quota and accepts no writes until an operator frees space.

    The write that crosses the quota gets this error although etcd has applied it (``quotaApplierV3.Txn``). A caller
    that reports the outcome of a write must read the key to learn it.
    """


class RevisionCompacted(Exception):
    """etcd has compacted the requested revision."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The files for mutual TLS with etcd."""

    ca: Path
    certificate: Path
    key: Path

    @property
    def mtimes(self) -> tuple[int, ...]:
        """The modification times of the files, which change on renewal. Raises ``OSError``."""
        return tuple(file.stat().st_mtime_ns for file in (self.ca, self.certificate, self.key))


class EtcdClient:
    """A client for one etcd cluster.

    ``endpoints`` holds ``host:port`` of each server. Use it in one event loop only.
    """

    def __init__(self, endpoints: Sequence[str], tls: TlsFiles | None = None) -> None:
        self.endpoints = tuple(endpoints)
        self._tls = tls
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._tls_mtimes, self._tls_checked_at = (tls.mtimes if tls is not None else ()), 0.0
        self._closing: set[asyncio.Task[None]] = set()
        self._endpoint_index = 0
        self.in_flight: dict[str, list[float]] = {endpoint: [] for endpoint in self.endpoints}
        """For each endpoint, the send times of its outstanding requests."""
        self.current_endpoint = self.endpoints[0]
        """The endpoint that is used by default: normally the one that responded last."""
        self.errors: dict[str, str] = {}
        """For each failing endpoint, the error of its last request."""

    async def close(self) -> None:
        channels, self._channels = self._channels, {}
        for channel in channels.values():
            await channel.close(None)

    def next_endpoint(self) -> str:
        """Return the next endpoint in round-robin order, skipping slow servers.

        A request that is sent repeatedly therefore reaches a live server, whichever one is down.
        """
        cutoff = asyncio.get_running_loop().time() - SLOW_SERVER_SECONDS
        self._endpoint_index += 1
        order = [(self._endpoint_index + step) % len(self.endpoints) for step in range(len(self.endpoints))]
        responsive = (index for index in order if min(self.in_flight[self.endpoints[index]], default=cutoff) >= cutoff)
        self._endpoint_index = next(responsive, order[0])
        return self.endpoints[self._endpoint_index]

    def overdue_endpoints(self, timeout: float) -> dict[str, str]:
        """Return a message for each server that has had a request outstanding for more than ``timeout`` seconds."""
        cutoff = asyncio.get_running_loop().time() - timeout
        late = (endpoint for endpoint, sent_times in self.in_flight.items() if min(sent_times, default=cutoff) < cutoff)
        return {
            endpoint: msg(
                "etcd_client.timed_out",
                "etcd at {endpoint} did not respond within {duration}",
                endpoint=endpoint,
                duration=format_seconds(timeout),
            )
            for endpoint in late
        }

    async def txn(self, request: pb.TxnRequest, *, timeout: float, endpoint: str = "") -> pb.TxnResponse:
        """Run a transaction on the given endpoint, or on the current one.

        Raises ``Unavailable`` if nothing has changed (but see :class:`QuotaExceeded`), ``Unknown`` if the transaction
        may have been applied, and ``Refused`` if it can never succeed.
        """
        endpoint = endpoint or self.current_endpoint
        call = self._get_channel(endpoint).unary_unary(
            "/etcdserverpb.KV/Txn", pb.TxnRequest.SerializeToString, pb.TxnResponse.FromString
        )
        sent_at = asyncio.get_running_loop().time()
        self.in_flight[endpoint].append(sent_at)
        try:
            response: pb.TxnResponse = await call(request, timeout=timeout, metadata=_REQUIRE_LEADER)
        except grpc.aio.AioRpcError as e:
            if endpoint == self.current_endpoint:
                self.current_endpoint = self.next_endpoint()
            error = _translate_error(e, endpoint, timeout)
            if not isinstance(error, QuotaExceeded):
                self._record_endpoint_result(endpoint, str(error))
            raise error from None
        finally:
            self.in_flight[endpoint].remove(sent_at)
        self._record_endpoint_result(endpoint, "")
        self.current_endpoint = endpoint
        return response

    def _record_endpoint_result(self, endpoint: str, error: str) -> None:
        """Record an endpoint's error ("" after a success), and log only when it starts failing or recovers."""
        previous = self.errors.pop(endpoint, "")
        if error:
            self.errors[endpoint] = error
        if bool(previous) != bool(error):
            log.warning("%s", error or f"etcd at {endpoint} is responding again")

    async def watch(self, create: pb.WatchCreateRequest, endpoint: str) -> AsyncGenerator[pb.WatchResponse]:
        """Yield the watch responses from ``start_revision`` on.

        Raises :class:`RevisionCompacted`, or ``Unavailable`` when the stream breaks.
        """
        watch = self._get_channel(endpoint).stream_stream(
            "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        call = watch(metadata=_REQUIRE_LEADER)  # type: ignore[call-arg]  # the request stream stays open
        try:
            await call.write(pb.WatchRequest(create_request=create))
            async for response in call:
                if response.compact_revision:
                    raise RevisionCompacted(
                        msg(
                            "etcd_client.compacted",
                            "{endpoint} has compacted all revisions before {revision}",
                            endpoint=endpoint,
                            revision=response.compact_revision,
                        )
                    )
                if response.canceled:
                    raise Unavailable(
                        msg(
                            "etcd_client.watch_canceled",
                            "etcd at {endpoint} canceled the watch: {reason}",
                            endpoint=endpoint,
                            reason=response.cancel_reason or msg("etcd_client.no_reason", "no reason given"),
                        )
                    )
                yield response
            raise Unavailable(msg("etcd_client.watch_ended", t"etcd at {endpoint} ended the watch"))
        except grpc.aio.AioRpcError as e:
            raise _translate_error(e, endpoint, 0.0) from None
        finally:
            call.cancel()

    async def get_server_version(self, endpoint: str, *, timeout: float) -> str:
        """Return the release that a server runs, such as ``3.5.16``. Raises the same errors as :meth:`txn`."""
        call = self._get_channel(endpoint).unary_unary(
            "/etcdserverpb.Maintenance/Status", bytes, pb.StatusResponse.FromString
        )
        try:
            response: pb.StatusResponse = await call(b"", timeout=timeout)
        except grpc.aio.AioRpcError as e:
            raise _translate_error(e, endpoint, timeout) from None
        return response.version

    def _reconnect_if_cert_renewed(self) -> None:
        """Drop all channels if the certificate was renewed.

        A channel keeps presenting the old certificate, even after it reconnects.
        """
        now = asyncio.get_running_loop().time()
        if self._tls is None or now < self._tls_checked_at + CERT_CHECK_SECONDS:
            return
        self._tls_checked_at = now
        with suppress(OSError):  # the files are being replaced
            mtimes = self._tls.mtimes
            if mtimes != self._tls_mtimes:
                self._tls_mtimes, channels, self._channels = mtimes, self._channels, {}
                for channel in channels.values():
                    closing = asyncio.create_task(channel.close(CERT_CHECK_SECONDS))
                    self._closing.add(closing)
                    closing.add_done_callback(self._closing.discard)

    def _get_channel(self, endpoint: str) -> grpc.aio.Channel:
        self._reconnect_if_cert_renewed()
        if endpoint not in self._channels:
            if self._tls is None:
                self._channels[endpoint] = grpc.aio.insecure_channel(endpoint, _CHANNEL_OPTIONS)
            else:
                credentials = grpc.ssl_channel_credentials(
                    read_regular(self._tls.ca), read_regular(self._tls.key), read_regular(self._tls.certificate)
                )
                self._channels[endpoint] = grpc.aio.secure_channel(endpoint, credentials, _CHANNEL_OPTIONS)
        return self._channels[endpoint]


def _translate_error(error: grpc.aio.AioRpcError, endpoint: str, timeout: float) -> Exception:
    """Map a gRPC error to an exception of this package.

    The mapping uses etcd's error texts, because the status codes do not show whether the request was applied.
    """
    text = error.details() or ""
    if "required revision has been compacted" in text:
        return RevisionCompacted(f"{endpoint}: {text}")
    if text.startswith(_NO_SPACE_ERROR):
        return QuotaExceeded(
            msg("etcd_client.full", "etcd at {endpoint} is full: {output}", endpoint=endpoint, output=text)
        )
    if text.startswith(_NOT_APPLIED_ERRORS):
        return Unavailable(msg("etcd_client.error", "etcd at {endpoint}: {output}", endpoint=endpoint, output=text))
    if error.code() in (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.PERMISSION_DENIED):
        return Refused(msg("etcd_client.error", "etcd at {endpoint}: {output}", endpoint=endpoint, output=text))
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Unknown(
            msg(
                "etcd_client.timed_out",
                "etcd at {endpoint} did not respond within {duration}",
                endpoint=endpoint,
                duration=format_seconds(timeout),
            )
        )
    return Unknown(msg("etcd_client.error", "etcd at {endpoint}: {output}", endpoint=endpoint, output=text))
