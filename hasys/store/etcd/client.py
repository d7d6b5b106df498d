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
from hasys.model.timing import show
from hasys.store.etcd.v3 import rpc_pb2 as pb

log = logging.getLogger(__name__)

LARGEST = 256 * 1024 * 1024
"""Bytes of one answer: a page of large entries."""
_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 500),
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.max_receive_message_length", LARGEST),
    ("grpc.enable_retries", 0),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
)
"""etcd refuses who asks for a sign of life more often than every 5 s."""
RENEWED = 5.0
"""Seconds between two looks whether the certificate is a new one."""
OWING = 0.5
"""Seconds after which a server that still owes an answer is asked nothing more, if there are others."""
_LED = (("hasleader", "true"),)
"""A server without a leader then refuses at once, instead of waiting for one."""
_NOTHING_DONE = (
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
_NO_SPACE = "etcdserver: mvcc: database space exceeded"


class Full(Unavailable):
    """etcd has reached its quota: it takes no writes until an operator makes room.

    The write that crosses the quota gets this answer although etcd has applied it (``quotaApplierV3.Txn``). A caller
    that reports the outcome of a write must read the key to learn it.
    """


class Compacted(Exception):
    """etcd has forgotten that revision."""


@dataclass(frozen=True, slots=True)
class Tls:
    """How we and etcd prove who we are."""

    ca: Path
    certificate: Path
    key: Path

    @property
    def stamp(self) -> tuple[int, ...]:
        """Another one after the files were renewed. Raises OSError."""
        return tuple(file.stat().st_mtime_ns for file in (self.ca, self.certificate, self.key))


class Etcd:
    """``places``: ``host:port`` of each server. Use within one event loop."""

    def __init__(self, places: Sequence[str], tls: Tls | None = None) -> None:
        self.places = tuple(places)
        self._tls = tls
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._stamp, self._looked = (tls.stamp if tls is not None else ()), 0.0
        self._closing: set[asyncio.Task[None]] = set()
        self._turn = 0
        self.asked: dict[str, list[float]] = {place: [] for place in self.places}
        """By server: when that was asked which it has not answered."""
        self.answered = self.places[0]
        """Who did last."""
        self.troubles: dict[str, str] = {}
        """By server: why its last answer is missing."""

    async def close(self) -> None:
        channels, self._channels = self._channels, {}
        for channel in channels.values():
            await channel.close(None)

    def next_place(self) -> str:
        """Each in its turn: what is sent again and again reaches a living server whichever is dead."""
        since = asyncio.get_running_loop().time() - OWING
        self._turn += 1
        turns = [(self._turn + step) % len(self.places) for step in range(len(self.places))]
        prompt = (turn for turn in turns if min(self.asked[self.places[turn]], default=since) >= since)
        self._turn = next(prompt, turns[0])
        return self.places[self._turn]

    def owing(self, patience: float) -> dict[str, str]:
        """What to say of the servers that have not answered for so many seconds, though they still may."""
        since = asyncio.get_running_loop().time() - patience
        late = (place for place, asked in self.asked.items() if min(asked, default=since) < since)
        return {place: f"etcd at {place} did not answer within {show(patience)}" for place in late}

    async def txn(self, request: pb.TxnRequest, *, timeout: float, place: str = "") -> pb.TxnResponse:
        """Raises ``Unavailable`` when nothing has changed (but see :class:`Full`), ``Unknown`` when it may have,
        ``Refused`` when it never can."""
        place = place or self.answered
        call = self._channel(place).unary_unary(
            "/etcdserverpb.KV/Txn", pb.TxnRequest.SerializeToString, pb.TxnResponse.FromString
        )
        asked = asyncio.get_running_loop().time()
        self.asked[place].append(asked)
        try:
            answer: pb.TxnResponse = await call(request, timeout=timeout, metadata=_LED)
        except grpc.aio.AioRpcError as e:
            if place == self.answered:
                self.answered = self.next_place()
            meaning = _meaning(e, place, timeout)
            if not isinstance(meaning, Full):
                self._note(place, str(meaning))
            raise meaning from None
        finally:
            self.asked[place].remove(asked)
        self._note(place, "")
        self.answered = place
        return answer

    def _note(self, place: str, trouble: str) -> None:
        """Say once that a server fails, and that it answers again."""
        before = self.troubles.pop(place, "")
        if trouble:
            self.troubles[place] = trouble
        if bool(before) != bool(trouble):
            log.warning("%s", trouble or f"etcd at {place} answers again")

    async def watch(self, create: pb.WatchCreateRequest, place: str) -> AsyncGenerator[pb.WatchResponse, None]:
        """What happens from ``start_revision`` on. Raises :class:`Compacted`, and ``Unavailable`` when it breaks."""
        watch = self._channel(place).stream_stream(
            "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        call = watch(metadata=_LED)  # type: ignore[call-arg]  # it lasts as long as we might say more
        try:
            await call.write(pb.WatchRequest(create_request=create))
            async for answer in call:
                if answer.compact_revision:
                    raise Compacted(f"{place} keeps nothing before revision {answer.compact_revision}")
                if answer.canceled:
                    raise Unavailable(f"etcd at {place} ended the watch: {answer.cancel_reason or 'without a reason'}")
                yield answer
            raise Unavailable(f"etcd at {place} ended the watch")
        except grpc.aio.AioRpcError as e:
            raise _meaning(e, place, 0.0) from None
        finally:
            call.cancel()

    async def alarms(self, *, timeout: float) -> frozenset[str]:
        """What etcd complains of: ``NOSPACE``, ``CORRUPT``. Raises as :meth:`txn`."""
        place = self.answered
        call = self._channel(place).unary_unary(
            "/etcdserverpb.Maintenance/Alarm", pb.AlarmRequest.SerializeToString, pb.AlarmResponse.FromString
        )
        try:
            answer: pb.AlarmResponse = await call(pb.AlarmRequest(), timeout=timeout)
        except grpc.aio.AioRpcError as e:
            raise _meaning(e, place, timeout) from None
        return frozenset(pb.AlarmType.Name(one.alarm) for one in answer.alarms)

    async def version(self, place: str, *, timeout: float) -> str:
        """Return the release that a server runs, such as ``3.5.16``. Raises as :meth:`txn`."""
        call = self._channel(place).unary_unary("/etcdserverpb.Maintenance/Status", bytes, pb.StatusResponse.FromString)
        try:
            answer: pb.StatusResponse = await call(b"", timeout=timeout)
        except grpc.aio.AioRpcError as e:
            raise _meaning(e, place, timeout) from None
        return answer.version

    def _renew(self) -> None:
        """Connect anew after somebody has renewed the certificate: connections that are there show the old one until
        they break, and the next would show it too."""
        now = asyncio.get_running_loop().time()
        if self._tls is None or now < self._looked + RENEWED:
            return
        self._looked = now
        with suppress(OSError):  # they are being replaced
            stamp = self._tls.stamp
            if stamp != self._stamp:
                self._stamp, channels, self._channels = stamp, self._channels, {}
                for channel in channels.values():
                    closing = asyncio.create_task(channel.close(RENEWED))
                    self._closing.add(closing)
                    closing.add_done_callback(self._closing.discard)

    def _channel(self, place: str) -> grpc.aio.Channel:
        self._renew()
        if place not in self._channels:
            if self._tls is None:
                self._channels[place] = grpc.aio.insecure_channel(place, _OPTIONS)
            else:
                credentials = grpc.ssl_channel_credentials(
                    self._tls.ca.read_bytes(), self._tls.key.read_bytes(), self._tls.certificate.read_bytes()
                )
                self._channels[place] = grpc.aio.secure_channel(place, credentials, _OPTIONS)
        return self._channels[place]


def _meaning(error: grpc.aio.AioRpcError, place: str, timeout: float) -> Exception:
    """By etcd's own error texts: its codes do not tell whether something has changed."""
    text = error.details() or ""
    if "required revision has been compacted" in text:
        return Compacted(f"{place}: {text}")
    if text.startswith(_NO_SPACE):
        return Full(f"etcd at {place} is full: {text}")
    if text.startswith(_NOTHING_DONE):
        return Unavailable(f"etcd at {place}: {text}")
    if error.code() in (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.PERMISSION_DENIED):
        return Refused(f"etcd at {place}: {text}")
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Unknown(f"etcd at {place} did not answer within {show(timeout)}")
    return Unknown(f"etcd at {place}: {text}")
