"""Bare Python processes that exchange the messages of an idle cluster and do nothing else, for ``bench.idle --floor``.

Their cost is a lower bound for a node that consists of Python processes with asyncio and gRPC. They import nothing from
hasys, keep no state and validate nothing but a signature. They also renew no nftables set, and use gRPC without TLS.

The rates are those of the profile ``default`` with two nodes, a witness and two networks. Everything runs on loopback.
Each process imports only the libraries of its role, so this file imports them by name.
"""

import importlib
import os
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

HEARTBEAT_SECONDS = 0.14
"""The interval of heartbeats and of keep-alives, which are sent just before each heartbeat."""
KEEPALIVE_LEAD_SECONDS = 0.003
PROBE_SECONDS, REPORT_SECONDS = 0.5, 3.0
NETWORKS = 2
KEY, MAC_BYTES = bytes(32), 32
KEEPALIVE = ["boot", [1, 2, 3], [["web", 1]], [], [True, "none", 100, True, "0.2.0", ""], []]
PROBE = [["n2", 0, False], []]
HEARTBEAT, QUIET_HEARTBEAT, ANSWER = b"H" * 24, b"Q" * 24, b"A" * 52
_MCL_CURRENT_AND_FUTURE = 3

load = importlib.import_module


class Codec:
    """Signs and verifies JSON datagrams."""

    def __init__(self) -> None:
        self._json, self._keyed = load("json"), load("hmac").new(KEY, digestmod="sha256")

    def encode(self, body: object) -> bytes:
        data: bytes = self._json.dumps(body).encode()
        return data + self._sign(data)

    def decode(self, datagram: bytes) -> object:
        assert self._sign(datagram[:-MAC_BYTES]) == datagram[-MAC_BYTES:]
        return self._json.loads(datagram[:-MAC_BYTES])

    def _sign(self, data: bytes) -> bytes:
        code = self._keyed.copy()
        code.update(data)
        return bytes(code.digest())


def next_multiple(interval: float) -> float:
    """Return the next multiple of ``interval`` on the monotonic clock that is not imminent."""
    return ((time.monotonic() + 2 * KEEPALIVE_LEAD_SECONDS) // interval + 1) * interval


def run_supervisor() -> None:
    while True:
        time.sleep(1)


def run_guard(leader_port: str, *probed_ports: str) -> None:
    codec, poll, sock = Codec(), load("select").epoll(), socket.socket(type=socket.SOCK_DGRAM)
    poll.register(sock, 1)
    load("ctypes").CDLL(None).mlockall(_MCL_CURRENT_AND_FUTURE)
    keepalive_at = probe_at = 0.0
    while True:
        if poll.poll(max(0.0, min(keepalive_at, probe_at) - time.monotonic())):
            codec.decode(sock.recv(2048))
        if time.monotonic() >= keepalive_at:
            keepalive_at = next_multiple(HEARTBEAT_SECONDS) - KEEPALIVE_LEAD_SECONDS
            sock.sendto(codec.encode(KEEPALIVE), ("127.0.0.1", int(leader_port)))
        if time.monotonic() >= probe_at:
            probe_at = next_multiple(PROBE_SECONDS)
            for port in probed_ports * NETWORKS:
                sock.sendto(codec.encode(PROBE), ("127.0.0.1", int(port)))


async def run_store(role: str, directory: str, datagram_fd: str, *stream_fds: str) -> None:
    """Answer datagrams and reports. The leader also sends heartbeats, which the followers answer in turns."""
    asyncio, grpc, ssl, codec = load("asyncio"), load("grpc"), load("ssl"), Codec()
    load("google.protobuf.descriptor_pool")
    loop, sock = asyncio.get_running_loop(), socket.socket(fileno=int(datagram_fd))

    def answer_datagram() -> None:
        datagram, source = sock.recvfrom(2048)
        sock.sendto(codec.encode(codec.decode(datagram)), source)

    async def answer_report(request: bytes, context: object) -> bytes:
        return b""

    class Peer(asyncio.Protocol):  # type: ignore[name-defined,misc]
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            if data == HEARTBEAT:
                self.transport.write(ANSWER)

    loop.add_reader(sock, answer_datagram)
    handlers = {"Report": grpc.unary_unary_rpc_method_handler(answer_report)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Floor", handlers)])
    server.add_insecure_port(f"unix:{directory}/{role}.sock")
    await server.start()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if role == "leader" else ssl.PROTOCOL_TLS_CLIENT)
    context.load_cert_chain(f"{directory}/key.pem")
    context.load_verify_locations(f"{directory}/key.pem")
    streams = [socket.socket(fileno=int(fd)) for fd in stream_fds]
    if role != "leader":
        await loop.create_connection(Peer, sock=streams[0], ssl=context, server_hostname="hasys")
        await asyncio.Event().wait()
    followers = [(await loop.connect_accepted_socket(Peer, stream, ssl=context))[0] for stream in streams]

    def send_heartbeats() -> None:
        followers.reverse()
        followers[0].write(HEARTBEAT)
        followers[1].write(QUIET_HEARTBEAT)
        loop.call_at(next_multiple(HEARTBEAT_SECONDS), send_heartbeats)

    send_heartbeats()
    await asyncio.Event().wait()


async def run_agent(directory: str) -> None:
    asyncio, grpc = load("asyncio"), load("grpc")
    load("google.protobuf.descriptor_pool")
    report = grpc.aio.insecure_channel(f"unix:{directory}/leader.sock").unary_unary("/Floor/Report")
    while True:
        await report(bytes(500), wait_for_ready=True)
        await asyncio.sleep(REPORT_SECONDS)


@contextmanager
def running_floor() -> Iterator[dict[str, int]]:
    """Run the processes of three members, and yield the pids of the node that leads, by role."""
    subprocess = load("subprocess")
    with ExitStack() as stack:
        directory = stack.enter_context(load("tempfile").TemporaryDirectory())
        with open(f"{directory}/key.pem", "wb") as file:
            subprocess.run([sys.executable, "-m", "hasys.resources.postgresql.certificate"], stdout=file, check=True)

        def start(*arguments: object, sockets: tuple[socket.socket, ...] = ()) -> int:
            fds = [sock.fileno() for sock in sockets]
            command = [sys.executable, "-P", os.path.abspath(__file__), *map(str, (*arguments, *fds))]
            process = stack.enter_context(subprocess.Popen(command, pass_fds=fds))
            stack.callback(process.kill)
            processes.append(process)
            return int(process.pid)

        processes: list[Any] = []
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        clients = [stack.enter_context(socket.create_connection(listener.getsockname())) for _ in range(2)]
        accepted = [stack.enter_context(listener.accept()[0]) for _ in clients]
        datagrams = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(3)]
        for sock in datagrams:
            sock.bind(("127.0.0.1", 0))
        leader, standby, witness = (sock.getsockname()[1] for sock in datagrams)
        pids = {
            "node": start("node"),
            "store": start("store", "leader", directory, sockets=(datagrams[0], *accepted)),
            "guard": start("guard", leader, standby, witness),
            "agent": start("agent", directory),
        }
        start("store", "standby", directory, sockets=(datagrams[1], clients[0]))
        start("store", "witness", directory, sockets=(datagrams[2], clients[1]))
        start("guard", leader, leader, witness)
        start("agent", directory)
        yield pids
        if any(process.poll() is not None for process in processes):
            raise RuntimeError("a process of the floor has exited, so its results are invalid")


def main(role: str, *arguments: str) -> None:
    if role == "node":
        run_supervisor()
    elif role == "guard":
        run_guard(*arguments)
    else:
        load("asyncio").run(run_store(*arguments) if role == "store" else run_agent(*arguments))


if __name__ == "__main__":
    main(*sys.argv[1:])
