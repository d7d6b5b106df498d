"""Registers in the store, and clients that read and change them through different servers and record a history.

A register is a label of a group. A change is a compare-and-set on the resource version from the preceding read. Each
attempt is either a single RPC without retries or one call of the client library. Its outcome is *done*, *not done* or
*unknown*.
"""

import asyncio
import random
from collections.abc import Mapping, Sequence

import grpc

from hasys.api.client import Client, Context
from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from hasys.api.schema.errors import from_status
from hasys.model.errors import HasysError, NotFound, TimedOut, Unknown
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.chaos.checker import NEVER, Operation
from tests.chaos.writers import make_group

LABEL = "value"
INITIAL = "none"
MAX_BACKOFF_SECONDS = 0.05
"""The maximum wait after an unanswered read, because reconnects and elections take time."""
MAX_THINK_SECONDS = 0.01
"""The maximum wait after an answered read."""
RPC_TIMEOUT_SECONDS = 1.5
"""The timeout of a single attempt."""
RETRY_TIMEOUT_SECONDS = 4.0
"""The time for which the client library may retry a request."""


class DirectClient:
    """Accesses the registers through one server, without retries."""

    def __init__(self, context: Context) -> None:
        (target,) = context.servers
        credentials = TlsIdentity(context.ca, context.certificate, context.key).client_credentials()
        self._channel = grpc.aio.secure_channel(target, credentials, options=list(CHANNEL_OPTIONS))
        self._get = self._channel.unary_unary(
            "/hasys.v1.Resources/Get", api_pb2.GetRequest.SerializeToString, pb.Object.FromString
        )
        self._apply = self._channel.unary_unary(
            "/hasys.v1.Resources/Apply", api_pb2.ApplyRequest.SerializeToString, api_pb2.ApplyResponse.FromString
        )

    async def read(self, name: str, *, stale: bool = False) -> tuple[str, int]:
        """Return the value and the resource version, or raise an error from ``hasys.model.errors``.

        With ``stale``, accept whatever state this server has.
        """
        consistency = api_pb2.Stale if stale else api_pb2.Linearizable
        request = api_pb2.GetRequest(key=pb.Key(kind="Group", name=name), consistency=consistency)
        try:
            obj = await self._get(request, timeout=RPC_TIMEOUT_SECONDS)
        except grpc.aio.AioRpcError as e:
            raise from_status(e) from None
        meta = obj.group.metadata
        return meta.labels[LABEL], meta.resource_version

    async def change(self, name: str, version: int, value: str) -> bool | None:
        """Set the value if the resource version is still ``version``, and return whether it was set.

        Return ``None`` if the change may have taken effect or may still do so.
        """
        desired = make_group(name, **{LABEL: value})
        desired.group.metadata.resource_version = version
        try:
            await self._apply(api_pb2.ApplyRequest(objects=[desired]), timeout=RPC_TIMEOUT_SECONDS)
        except grpc.aio.AioRpcError as e:
            return None if isinstance(from_status(e), Unknown | TimedOut) else False
        return True

    async def close(self) -> None:
        """Close the connection."""
        await self._channel.close(None)


class RetryingClient:
    """Accesses the registers through the hasys client library, which retries unanswered requests on any server."""

    def __init__(self, context: Context) -> None:
        self._client = Client(context)

    async def read(self, name: str) -> tuple[str, int]:
        """Return the value and the resource version, or raise an error from ``hasys.model.errors``."""
        meta = (await self._client.get("Group", name, timeout=RETRY_TIMEOUT_SECONDS)).group.metadata
        return meta.labels[LABEL], meta.resource_version

    async def change(self, name: str, version: int, value: str) -> bool | None:
        """Behave like :meth:`DirectClient.change`."""
        desired = make_group(name, **{LABEL: value})
        desired.group.metadata.resource_version = version
        try:
            await self._client.apply([desired], timeout=RETRY_TIMEOUT_SECONDS)
        except HasysError as e:
            return None if isinstance(e, Unknown) else False
        return True

    async def close(self) -> None:
        """Close the connections."""
        await self._client.close()


class HistoryRecorder:
    """Runs clients and records their operations in ``history``. All times come from the clock of one event loop."""

    def __init__(
        self,
        servers: Mapping[str, DirectClient | RetryingClient],
        names: Sequence[str],
        rng: random.Random,
        think_time: float = MAX_THINK_SECONDS,
    ) -> None:
        self.history: list[Operation] = []
        self.rejected: list[Operation] = []
        """The changes that the store rejected with an error that guarantees they have no effect."""
        self.outcomes: dict[str, int] = {"read": 0, "done": 0, "not done": 0, "unknown": 0, "no answer": 0}
        self._servers, self._names, self._rng, self._think_time = servers, names, rng, think_time
        self._value_count = 0

    async def run_client(self, client: str) -> None:
        """Read and change registers until cancelled, choosing a random server for each request."""
        while True:
            answered = await self._read_and_maybe_change(client, self._rng.choice(self._names))
            await asyncio.sleep(self._rng.uniform(0, self._think_time if answered else MAX_BACKOFF_SECONDS))

    async def _read_and_maybe_change(self, client: str, name: str) -> bool:
        """Read a register and change it half of the time. Return whether the read was answered."""
        read = await self._read(client, name, self._rng.choice(sorted(self._servers)))
        if read is not None and self._rng.random() < 0.5:
            await self._change(client, name, *read)
        return read is not None

    async def _read(self, client: str, name: str, server: str) -> tuple[str, int] | None:
        loop = asyncio.get_running_loop()
        called = loop.time()
        try:
            value, version = await self._servers[server].read(name)
        except NotFound:
            value, version = "", 0  # Registers are never deleted, so the checker must reject this.
        except HasysError:
            self.outcomes["no answer"] += 1
            return None
        self.outcomes["read"] += 1
        self.history.append(Operation(f"{client} at {server}", name, "read", called, loop.time(), value))
        return value, version

    async def _change(self, client: str, name: str, expected: str, version: int) -> None:
        loop = asyncio.get_running_loop()
        self._value_count += 1
        value, server = f"v{self._value_count}", self._rng.choice(sorted(self._servers))
        called = loop.time()
        done: bool | None = None
        try:
            done = await self._servers[server].change(name, version, value)
        finally:  # If cancelled, the outcome is unknown: the change may have taken effect or may still do so.
            self.outcomes[{True: "done", False: "not done", None: "unknown"}[done]] += 1
            returned = loop.time() if done else NEVER
            change = Operation(f"{client} at {server}", name, "change", called, returned, value, expected)
            (self.rejected if done is False else self.history).append(change)

    async def read_all_registers(self, timeout: float) -> None:
        """Read every register through every server after the faults have ended. Raise if a server does not answer."""
        deadline = asyncio.get_running_loop().time() + timeout
        for server in sorted(self._servers):
            for name in self._names:
                while await self._read("last", name, server) is None:
                    if asyncio.get_running_loop().time() > deadline:
                        raise TimedOut(f"{server} gives no answer though nothing is wrong any more")
                    await asyncio.sleep(MAX_BACKOFF_SECONDS)
