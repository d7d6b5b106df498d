"""Provide a common interface to the products of the store benchmark: hasys, etcd and stock PySyncObj.

Each product has three members. hasys and etcd are called over mutual TLS through the same Python gRPC library. Rates
are measured with bare calls to the leader, so that the client overhead is equal. The hasys client library is used to
measure what users see, and to recover from the loss of the leader. The etcd messages are encoded by hand, because only
four fields of four messages are needed.

PySyncObj has no network clients. Its results are for callers inside the leader's process, without TLS and, as is its
default, without fsync.
"""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc

from bench.api_writes import ApplyFunction, connect_stubs
from bench.loopback import LoopbackCluster
from bench.store_raw import free_ports
from hasys.api.client import Client, load_context
from hasys.linux.priority import NICE
from hasys.store.limits import MAX_GROUP_MEMBERS
from hasys.v1 import objects_pb2 as pb
from tests.support.certs import issue, make_ca

CONNECTIONS = 4
"""The number of connections that all clients share."""
MEMBER_NAMES = ("m1", "m2", "m3")
GROUP = "bench-store"
WATCHED_GROUP = "bench-watched"
"""A separate group for watches, because a hasys watch starts with the existing objects and an etcd watch does not."""
BATCH_GROUPS = tuple(f"bench-batch{i}" for i in range(CONNECTIONS))
"""The groups for batched writes, which use more objects than a single group may have."""
ATTEMPT_TIMEOUT_SECONDS = 0.15
"""The timeout of one write attempt while a cluster recovers."""
READY_TIMEOUT_SECONDS = 30.0
"""The time within which a cluster must accept writes."""


def with_store_priority(argv: Sequence[str]) -> list[str]:
    """Wrap a command so that it runs at the priority that a hasys store gives itself, where that is permitted."""
    return ["nice", "-n", str(NICE - os.getpriority(os.PRIO_PROCESS, 0)), *argv]


class StoreProduct(ABC):
    """A store with three members on loopback. The product names its members, and a killed member can be restarted."""

    name: str
    supports_watches = True
    """Whether the product has watches and network clients."""

    @abstractmethod
    async def start(self) -> None:
        """Start all members and wait until a write succeeds."""

    @abstractmethod
    async def stop(self) -> None:
        """Stop every process and remove the files."""

    @abstractmethod
    async def put(self, client: int, value: bytes, *, timeout: float = 10.0) -> None:
        """Write durably to the key that belongs to ``client``. A failure can raise any exception."""

    async def put_direct(self, client: int, value: bytes) -> None:
        """Write like :meth:`put`, but with the cheapest call to the leader. This is used to measure rates."""
        await self.put(client, value)

    async def put_watched(self, value: bytes) -> None:
        """Make one durable write that the watchers receive."""
        await self.put(0, value)

    @abstractmethod
    async def fill(self, count: int) -> None:
        """Store ``count`` small objects."""

    @abstractmethod
    async def leader(self) -> str:
        """Return the name of the current leader."""

    @abstractmethod
    def pids(self) -> dict[str, int]:
        """Return the process ID of each member."""

    @abstractmethod
    def start_member(self, name: str) -> None:
        """Start a member that is not running."""

    def auxiliary_pids(self) -> list[int]:
        """Return the IDs of the processes that the members depend on. No measurement kills these."""
        return []

    def watch(self, watcher: int) -> AsyncIterator[int]:
        """Yield once when the watch is established, and then the number of changes in each message."""
        raise NotImplementedError

    def freeze(self, name: str) -> None:
        """Send SIGSTOP to a member. The caller kills the member later."""
        os.kill(self.pids()[name], signal.SIGSTOP)

    def kill(self, name: str) -> None:
        """Send SIGKILL to a member and wait until it has exited."""
        pid = self.pids()[name]
        os.kill(pid, signal.SIGKILL)
        self.reap(name)

    @abstractmethod
    def reap(self, name: str) -> None:
        """Wait until a killed member has exited."""

    async def wait_writable(self) -> None:
        """Wait until a write succeeds.

        Each attempt writes a new value, because a request that changes nothing is not a write. Attempts have a short
        timeout, so that a request that hangs at a member without a leader does not inflate the result.
        """
        async with asyncio.timeout(READY_TIMEOUT_SECONDS):
            while True:
                try:
                    await self.put(0, b"settled %d" % time.monotonic_ns(), timeout=ATTEMPT_TIMEOUT_SECONDS)
                except Exception:  # each product raises its own errors while unavailable
                    await asyncio.sleep(0.01)
                else:
                    return


class Hasys(StoreProduct):
    """Three hasys store processes, called through the API over mutual TLS."""

    name = "hasys"

    def __init__(self, options: Sequence[str] = ()) -> None:
        self._cluster = LoopbackCluster(init_options=options)
        self._stack = AsyncExitStack()
        self._clients: list[Client] = []
        self._watchers: list[Client] = []
        self._stubs: list[ApplyFunction] = []

    async def start(self) -> None:
        self._cluster.__enter__()
        context = load_context(self._cluster.context)
        for clients in (self._clients, self._watchers):
            clients += [await self._stack.enter_async_context(Client(context)) for _ in range(CONNECTIONS)]
        for name in (GROUP, WATCHED_GROUP, *BATCH_GROUPS):
            await self._clients[0].apply([make_manual_group(name)])
        for client in (*self._clients, *self._watchers):
            await client.list("Group")
        self._stubs = await connect_stubs(self._clients[0], context, CONNECTIONS, self._stack)

    async def stop(self) -> None:
        await self._stack.aclose()
        self._cluster.__exit__(None, None, None)

    async def put(self, client: int, value: bytes, *, timeout: float = 10.0) -> None:
        await self._clients[client % CONNECTIONS].apply([make_application(client, value)], timeout=timeout)

    async def put_direct(self, client: int, value: bytes) -> None:
        await self._stubs[client % CONNECTIONS]([make_application(client, value)])

    async def put_watched(self, value: bytes) -> None:
        await self._clients[0].apply([make_application(0, value, WATCHED_GROUP)])

    async def put_batch(self, client: int, count: int, value: bytes) -> None:
        """Write ``count`` objects in one call."""
        connection = client % CONNECTIONS
        await self._stubs[connection](
            [make_application(client * count + i, value, BATCH_GROUPS[connection]) for i in range(count)]
        )

    async def fill(self, count: int) -> None:
        for first in range(0, count, MAX_GROUP_MEMBERS):
            objects = [make_manual_group(name := f"fill{first // MAX_GROUP_MEMBERS}")]
            for number in range(first, min(count, first + MAX_GROUP_MEMBERS)):
                obj = pb.Object()
                obj.delay.metadata.name, obj.delay.metadata.group = f"d{number}", name
                obj.delay.spec.duration.nanos = 1
                objects.append(obj)
            await self._clients[0].apply(objects, timeout=60)

    async def leader(self) -> str:
        return (await self._clients[0].status()).cluster.leader

    def pids(self) -> dict[str, int]:
        return {name: process.pid for name, process in self._cluster.processes.items()}

    def start_member(self, name: str) -> None:
        self._cluster.start_member(name)

    def reap(self, name: str) -> None:
        self._cluster.processes[name].wait()

    async def watch(self, watcher: int) -> AsyncIterator[int]:
        async for response in self._watchers[watcher % CONNECTIONS].watch(["Application"], WATCHED_GROUP):
            yield len(response.changes)


def make_manual_group(name: str) -> pb.Object:
    """Return a Group in Manual failover mode. Nothing starts it, because no guard runs."""
    obj = pb.Object()
    obj.group.metadata.name = name
    obj.group.spec.failover.mode = pb.Failover.Manual
    obj.group.spec.nodes.add(name="n1")
    return obj


def make_application(number: int, value: bytes, group: str = GROUP) -> pb.Object:
    """Return an Application that carries a value of any size."""
    obj = pb.Object()
    obj.application.metadata.name, obj.application.metadata.group = f"a{number}", group
    obj.application.spec.run.command.append("/bin/true")
    obj.application.spec.run.env["V"] = value.decode("ascii")
    return obj


# ---------------------------------------------------------------- etcd
def encode_field(number: int, data: bytes) -> bytes:
    """Encode a length-delimited protobuf field."""
    return encode_varint(number << 3 | 2) + encode_varint(len(data)) + data


def encode_varint(number: int) -> bytes:
    """Encode a number as a protobuf varint."""
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    return bytes([*out, number])


def count_events(message: bytes) -> int:
    """Return the number of events in an etcd watch response, which are the occurrences of field 11."""
    offset = count = 0
    while offset < len(message):
        tag, offset = _decode_varint(message, offset)
        if tag & 7 == 2:
            length, offset = _decode_varint(message, offset)
            offset += length
            count += tag >> 3 == 11
        else:
            _, offset = _decode_varint(message, offset)
    return count


def _decode_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the varint at ``offset`` and the offset of the byte after it."""
    value = shift = 0
    while True:
        byte = data[offset]
        offset += 1
        value |= (byte & 127) << shift
        if byte < 128:
            return value, offset
        shift += 7


class Etcd(StoreProduct):
    """Three etcd processes with the defaults for a local cluster: a 100 ms heartbeat and a 1 s election timeout."""

    name = "etcd"
    options: Sequence[str] = ()

    def __init__(self) -> None:
        self._directory = Path(tempfile.mkdtemp(prefix="etcd-bench."))
        self._tls_files = issue(make_ca("etcd"), self._directory / "tls", "bench", ips=("127.0.0.1",))
        ports = free_ports(6)
        self._client_ports = dict(zip(MEMBER_NAMES, ports[:3], strict=True))
        self._peer_ports = dict(zip(MEMBER_NAMES, ports[3:], strict=True))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._channels: dict[str, list[Any]] = {}
        self._target = MEMBER_NAMES[0]

    def start_member(self, name: str) -> None:
        tls = [f"--{p}{o}={f}" for p in ("", "peer-") for o, f in self._tls_options().items()]
        peer, client = (f"https://127.0.0.1:{ports[name]}" for ports in (self._peer_ports, self._client_ports))
        members = ",".join(f"{n}=https://127.0.0.1:{p}" for n, p in self._peer_ports.items())
        argv = [
            "etcd", "--name", name, "--data-dir", str(self._directory / name), "--listen-peer-urls", peer,
            "--initial-advertise-peer-urls", peer, "--listen-client-urls", client, "--advertise-client-urls", client,
            "--initial-cluster", members, "--client-cert-auth", "--peer-client-cert-auth", "--logger", "zap",
            "--log-outputs", str(self._directory / f"{name}.log"), *tls, *self.options,
        ]  # fmt: skip
        null = subprocess.DEVNULL
        self._processes[name] = subprocess.Popen(with_store_priority(argv), stdout=null, stderr=null)

    def _tls_options(self) -> dict[str, Path]:
        return {
            "cert-file": self._tls_files.certificate,
            "key-file": self._tls_files.key,
            "trusted-ca-file": self._tls_files.ca,
        }

    def hasys_init_options(self) -> list[str]:
        """Return the ``hasys init`` options for a cluster that keeps its state in this etcd."""
        endpoints = ",".join(f"127.0.0.1:{port}" for port in self._client_ports.values())
        files = (self._tls_files.ca, self._tls_files.certificate, self._tls_files.key)
        tls_options = [f"--etcd-{option}={file}" for option, file in zip(("ca", "cert", "key"), files, strict=True)]
        return ["--store=etcd", f"--etcd={endpoints}", *tls_options]

    def database_bytes(self) -> int:
        """Return the size of one server's database file."""
        return (self._directory / MEMBER_NAMES[0] / "member" / "snap" / "db").stat().st_size

    async def start(self) -> None:
        credentials = grpc.ssl_channel_credentials(
            self._tls_files.ca.read_bytes(), self._tls_files.key.read_bytes(), self._tls_files.certificate.read_bytes()
        )
        reconnect = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 1000)]
        for name in MEMBER_NAMES:
            self.start_member(name)
            target = f"127.0.0.1:{self._client_ports[name]}"
            self._channels[name] = [
                grpc.aio.secure_channel(
                    target, credentials, options=[*reconnect, ("grpc.use_local_subchannel_pool", 1)]
                )
                for _ in range(2 * CONNECTIONS)
            ]
        await self.wait_writable()
        self._target = await self.leader()

    async def stop(self) -> None:
        for channels in self._channels.values():
            await asyncio.gather(*(channel.close(None) for channel in channels))
        for process in self._processes.values():
            process.kill()
            process.wait()
        shutil.rmtree(self._directory, ignore_errors=True)

    async def put(self, client: int, value: bytes, *, timeout: float = 10.0) -> None:
        """Write to the last known leader. After a failure, the next write goes to another member."""
        call = self._channels[self._target][client % CONNECTIONS].unary_unary("/etcdserverpb.KV/Put")
        try:
            await call(encode_field(1, b"k%d" % client) + encode_field(2, value), timeout=timeout)
        except grpc.aio.AioRpcError:
            self._target = MEMBER_NAMES[(MEMBER_NAMES.index(self._target) + 1) % len(MEMBER_NAMES)]
            raise

    async def fill(self, count: int) -> None:
        for first in range(0, count, 256):
            numbers = range(first, min(count, first + 256))
            await asyncio.gather(*(self.put(1_000 + n, b"x" * 64, timeout=60) for n in numbers))

    async def leader(self) -> str:
        options = [f"--{o}={f}" for o, f in zip(("cert", "key", "cacert"), self._tls_options().values(), strict=True)]
        for name in MEMBER_NAMES:
            endpoint = f"https://127.0.0.1:{self._client_ports[name]}"
            argv = ["etcdctl", "--endpoints", endpoint, *options, "endpoint", "status", "-w", "json"]
            result = await asyncio.to_thread(
                subprocess.run, argv, capture_output=True, check=False, env={**os.environ, "ETCDCTL_API": "3"}
            )
            if result.returncode == 0:
                status = json.loads(result.stdout)[0]["Status"]
                if status["leader"] == status["header"]["member_id"]:
                    return name
        raise RuntimeError("etcd has no leader")

    def pids(self) -> dict[str, int]:
        return {name: process.pid for name, process in self._processes.items()}

    def reap(self, name: str) -> None:
        self._processes[name].wait()

    async def watch(self, watcher: int) -> AsyncIterator[int]:
        channel = self._channels[self._target][CONNECTIONS + watcher % CONNECTIONS]
        call = channel.stream_stream("/etcdserverpb.Watch/Watch")()
        await call.write(encode_field(1, encode_field(1, b"k") + encode_field(2, b"l")))
        async for response in call:
            yield count_events(response)


class EtcdTuned(Etcd):
    """etcd with the heartbeat and election timings of the default hasys profile."""

    name = "etcd, tuned"
    options = ("--heartbeat-interval=50", "--election-timeout=500")


class HasysOnEtcd(Hasys):
    """Three hasys store processes that keep their state in three etcd servers, whose resource use is included."""

    name = "hasys, etcd"

    def __init__(self) -> None:
        self._etcd = Etcd()
        super().__init__(self._etcd.hasys_init_options())

    async def start(self) -> None:
        await self._etcd.start()
        await super().start()

    async def stop(self) -> None:
        await super().stop()
        await self._etcd.stop()

    def auxiliary_pids(self) -> list[int]:
        return list(self._etcd.pids().values())


# ---------------------------------------------------------------- stock PySyncObj
class StockPySyncObj(StoreProduct):
    """Three PySyncObj members with default settings and a journal file. The callers run in the leader's process."""

    name = "PySyncObj"
    supports_watches = False

    def __init__(self) -> None:
        self._directory = Path(tempfile.mkdtemp(prefix="stock-bench."))
        self._addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._frozen = ""

    def freeze(self, name: str) -> None:
        super().freeze(name)
        self._frozen = name

    def start_member(self, name: str) -> None:
        self._frozen = ""
        index = MEMBER_NAMES.index(name)
        peers = [a for a in self._addresses if a != self._addresses[index]]
        argv = [
            sys.executable,
            "-m",
            "bench.pysyncobj_member",
            str(self._directory / name),
            self._addresses[index],
            *peers,
        ]
        pipe = subprocess.PIPE
        null = subprocess.DEVNULL
        self._processes[name] = subprocess.Popen(with_store_priority(argv), stdin=pipe, stdout=pipe, stderr=null)

    def _is_alive(self, name: str) -> bool:
        return name != self._frozen and self._processes[name].poll() is None

    async def start(self) -> None:
        for name in MEMBER_NAMES:
            self.start_member(name)
        await self.wait_writable()

    async def send_request(self, name: str, *request: Any) -> Any:
        """Send a request to a member and return its response. Raise :class:`EOFError` if the member has exited."""
        process = self._processes[name]
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
        line = await asyncio.to_thread(process.stdout.readline)
        if not line:
            raise EOFError(f"{name} ended")
        return json.loads(line)

    async def wait_writable(self) -> None:
        async with asyncio.timeout(READY_TIMEOUT_SECONDS):
            while not any([await self.send_request(n, "put", 7) for n in MEMBER_NAMES if self._is_alive(n)]):
                pass

    async def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()
        shutil.rmtree(self._directory, ignore_errors=True)

    async def put(self, client: int, value: bytes, *, timeout: float = 10.0) -> None:
        for name in MEMBER_NAMES:
            if self._is_alive(name) and await self.send_request(name, "put", len(value)):
                return
        raise RuntimeError("not written")

    async def fill(self, count: int) -> None:
        await self.send_request(await self.leader(), "fill", count)

    async def leader(self) -> str:
        for name in MEMBER_NAMES:
            if self._is_alive(name) and await self.send_request(name, "leads"):
                return name
        raise RuntimeError("PySyncObj has no leader")

    def pids(self) -> dict[str, int]:
        return {name: process.pid for name, process in self._processes.items()}

    def reap(self, name: str) -> None:
        self._processes[name].wait()


PRODUCTS: dict[str, type[StoreProduct]] = {
    "hasys": Hasys,
    "hasys-etcd": HasysOnEtcd,
    "etcd": Etcd,
    "etcd-tuned": EtcdTuned,
    "pysyncobj": StockPySyncObj,
}
