"""The calls to etcd's servers: transactions, watches, alarms. Any server will do; one that does not answer is left."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import grpc

from hasys.model.errors import Refused, Unavailable, Unknown
from hasys.model.timing import format_seconds
from hasys.store.etcd.v3 import rpc_pb2 as pb

log = logging.getLogger(__name__)

MAX_RESPONSE_BYTES = 256 * 1024 * 1024
"""Bytes of one answer: a page of large entries."""
_CHANNEL_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 500),
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.max_receive_message_length", MAX_RESPONSE_BYTES),
    ("grpc.enable_retries", 0),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
)
"""etcd refuses who asks for a sign of life more often than every 5 s."""
CERT_CHECK_SECONDS = 5.0
"""Seconds between two looks whether the certificate is a new one."""
SLOW_SERVER_SECONDS = 0.5
"""Seconds after which a server that still owes an answer is asked nothing more, if there are others."""
_REQUIRE_LEADER = (("hasleader", "true"),)
"""A server without a leader then refuses at once, instead of waiting for one."""
_NOT_APPLIED_ERRORS = (
    "etcdserver: no leader",
    "etcdserver: too many requests",
    "etcdserver: not capable",
    "etcdserver: rpc not supported for learner",
    "etcdserver: revision of auth store is old",
    "auth: revision in header is old",
    "failed to connect to all addresses",
)
"""What begins the text of an error that proves that nothing has changed, and that may pass: the last two come when
somebody changes etcd's users or roles meanwhile."""
_NO_SPACE_ERROR = "etcdserver: mvcc: database space exceeded"


class QuotaExceeded(Unavailable):
    """etcd has reached its quota: it takes no writes until an operator makes room.

    The write that crosses the quota gets this answer although etcd has applied it (``quotaApplierV3.Txn``). A caller
    that reports the outcome of a write must read the key to learn it.
    """


class RevisionCompacted(Exception):
    """etcd has forgotten that revision."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """How we and etcd prove who we are."""

    ca: Path
    certificate: Path
    key: Path

    @property
    def mtimes(self) -> tuple[int, ...]:
        """Another one after the files were renewed. Raises OSError."""
        return tuple(file.stat().st_mtime_ns for file in (self.ca, self.certificate, self.key))


class EtcdClient:
    """``endpoints``: ``host:port`` of each server. Use within one event loop."""

    def __init__(self, endpoints: Sequence[str], tls: TlsFiles | None = None) -> None:
        self.endpoints = tuple(endpoints)
        self._tls = tls
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._tls_mtimes, self._tls_checked_at = (tls.mtimes if tls is not None else ()), 0.0
        self._closing: set[asyncio.Task[None]] = set()
        self._endpoint_index = 0
        self.in_flight: dict[str, list[float]] = {endpoint: [] for endpoint in self.endpoints}
        """By server: when that was asked which it has not answered."""
        self.current_endpoint = self.endpoints[0]
        """Who did last."""
        self.errors: dict[str, str] = {}
        """By server: why its last answer is missing."""

    async def close(self) -> None:
        channels, self._channels = self._channels, {}
        for channel in channels.values():
            await channel.close(None)

    def next_endpoint(self) -> str:
        """Each in its turn: what is sent again and again reaches a living server whichever is dead."""
        cutoff = asyncio.get_running_loop().time() - SLOW_SERVER_SECONDS
        self._endpoint_index += 1
        order = [(self._endpoint_index + step) % len(self.endpoints) for step in range(len(self.endpoints))]
        responsive = (index for index in order if min(self.in_flight[self.endpoints[index]], default=cutoff) >= cutoff)
        self._endpoint_index = next(responsive, order[0])
        return self.endpoints[self._endpoint_index]

    def overdue_endpoints(self, timeout: float) -> dict[str, str]:
        """What to say of the servers that have not answered for so many seconds, though they still may."""
        cutoff = asyncio.get_running_loop().time() - timeout
        late = (endpoint for endpoint, sent_times in self.in_flight.items() if min(sent_times, default=cutoff) < cutoff)
        return {endpoint: f"etcd at {endpoint} did not answer within {format_seconds(timeout)}" for endpoint in late}

    async def txn(self, request: pb.TxnRequest, *, timeout: float, endpoint: str = "") -> pb.TxnResponse:
        """Raises ``Unavailable`` when nothing has changed (but see :class:`QuotaExceeded`), ``Unknown`` when it may have,
        ``Refused`` when it never can."""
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
                self._record_error(endpoint, str(error))
            raise error from None
        finally:
            self.in_flight[endpoint].remove(sent_at)
        self._record_error(endpoint, "")
        self.current_endpoint = endpoint
        return response

    def _record_error(self, endpoint: str, error: str) -> None:
        """Say once that a server fails, and that it answers again."""
        previous = self.errors.pop(endpoint, "")
        if error:
            self.errors[endpoint] = error
        if bool(previous) != bool(error):
            log.warning("%s", error or f"etcd at {endpoint} answers again")

    async def watch(self, create: pb.WatchCreateRequest, endpoint: str) -> AsyncGenerator[pb.WatchResponse, None]:
        """What happens from ``start_revision`` on. Raises :class:`RevisionCompacted`, and ``Unavailable`` when it breaks."""
        watch = self._get_channel(endpoint).stream_stream(
            "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        call = watch(metadata=_REQUIRE_LEADER)  # type: ignore[call-arg]  # it lasts as long as we might say more
        try:
            await call.write(pb.WatchRequest(create_request=create))
            async for response in call:
                if response.compact_revision:
                    raise RevisionCompacted(f"{endpoint} keeps nothing before revision {response.compact_revision}")
                if response.canceled:
                    raise Unavailable(
                        f"etcd at {endpoint} ended the watch: {response.cancel_reason or 'without a reason'}"
                    )
                yield response
            raise Unavailable(f"etcd at {endpoint} ended the watch")
        except grpc.aio.AioRpcError as e:
            raise _translate_error(e, endpoint, 0.0) from None
        finally:
            call.cancel()

    async def list_alarms(self, *, timeout: float) -> frozenset[str]:
        """What etcd complains of: ``NOSPACE``, ``CORRUPT``. Raises as :meth:`txn`."""
        endpoint = self.current_endpoint
        call = self._get_channel(endpoint).unary_unary(
            "/etcdserverpb.Maintenance/Alarm", pb.AlarmRequest.SerializeToString, pb.AlarmResponse.FromString
        )
        try:
            response: pb.AlarmResponse = await call(pb.AlarmRequest(), timeout=timeout)
        except grpc.aio.AioRpcError as e:
            raise _translate_error(e, endpoint, timeout) from None
        return frozenset(pb.AlarmType.Name(alarm.alarm) for alarm in response.alarms)

    async def get_version(self, endpoint: str, *, timeout: float) -> str:
        """Return the release that a server runs, such as ``3.5.16``. Raises as :meth:`txn`."""
        call = self._get_channel(endpoint).unary_unary(
            "/etcdserverpb.Maintenance/Status", bytes, pb.StatusResponse.FromString
        )
        try:
            response: pb.StatusResponse = await call(b"", timeout=timeout)
        except grpc.aio.AioRpcError as e:
            raise _translate_error(e, endpoint, timeout) from None
        return response.version

    def _reconnect_if_renewed(self) -> None:
        """Connect anew after somebody has renewed the certificate: connections that are there show the old one until
        they break, and the next would show it too."""
        now = asyncio.get_running_loop().time()
        if self._tls is None or now < self._tls_checked_at + CERT_CHECK_SECONDS:
            return
        self._tls_checked_at = now
        with suppress(OSError):  # they are being replaced
            mtimes = self._tls.mtimes
            if mtimes != self._tls_mtimes:
                self._tls_mtimes, channels, self._channels = mtimes, self._channels, {}
                for channel in channels.values():
                    closing = asyncio.create_task(channel.close(CERT_CHECK_SECONDS))
                    self._closing.add(closing)
                    closing.add_done_callback(self._closing.discard)

    def _get_channel(self, endpoint: str) -> grpc.aio.Channel:
        self._reconnect_if_renewed()
        if endpoint not in self._channels:
            if self._tls is None:
                self._channels[endpoint] = grpc.aio.insecure_channel(endpoint, _CHANNEL_OPTIONS)
            else:
                credentials = grpc.ssl_channel_credentials(
                    self._tls.ca.read_bytes(), self._tls.key.read_bytes(), self._tls.certificate.read_bytes()
                )
                self._channels[endpoint] = grpc.aio.secure_channel(endpoint, credentials, _CHANNEL_OPTIONS)
        return self._channels[endpoint]


def _translate_error(error: grpc.aio.AioRpcError, endpoint: str, timeout: float) -> Exception:
    """By etcd's own error texts: its codes do not tell whether something has changed."""
    text = error.details() or ""
    if "required revision has been compacted" in text:
        return RevisionCompacted(f"{endpoint}: {text}")
    if text.startswith(_NO_SPACE_ERROR):
        return QuotaExceeded(f"etcd at {endpoint} is full: {text}")
    if text.startswith(_NOT_APPLIED_ERRORS):
        return Unavailable(f"etcd at {endpoint}: {text}")
    if error.code() in (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.PERMISSION_DENIED):
        return Refused(f"etcd at {endpoint}: {text}")
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Unknown(f"etcd at {endpoint} did not answer within {format_seconds(timeout)}")
    return Unknown(f"etcd at {endpoint}: {text}")
