"""A worker process of the shared witness, which runs the stores of several clusters.

Each store has a thread and an event loop of its own, so one that waits for its disk or computes for a long time does
not stop the others. The supervisor starts the process with the control socket as its standard input.
"""

import asyncio
import ctypes
import gc
import logging
import os
import secrets
import select
import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from dataclasses import replace
from logging.handlers import RotatingFileHandler
from typing import Any

import grpc

from hasys.config import NodeConfig
from hasys.config.identity import check_identity
from hasys.config.node_yaml_parser import load
from hasys.linux.priority import raise_priority
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.model.log_format import JsonFormatter, LogSource, OneLineFormatter
from hasys.node.shared_witness import channel, registry
from hasys.node.shared_witness.registry import ClusterStatus
from hasys.node.shared_witness.restore_detection import discard_restored_journal
from hasys.store.interfaces import EngineStatus
from hasys.store.main import GC_THRESHOLD, Store, leaf_exceptions, report_failure, run_components
from hasys.store.shared_ports import SharedPorts
from hasys.util import dataclass_json, grpc_event_loop
from hasys.util.role_lock import RoleLock

log = logging.getLogger("hasys.witness")

STOP_SECONDS = 3.0
"""The time that the stores get to stop after the supervisor has closed the control socket."""
MAX_API_CONNECTIONS = 128
"""The number of API connections of one cluster. Further ones are closed."""
_TRIM_REPORTS = 30
"""Freed memory is returned to the system once in this many report intervals."""
_COPY_BYTES = 16 * 1024
_LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
_current_store: ContextVar[StoreThread | None] = ContextVar("store", default=None)


class StoreInterrupted(Exception):
    """Is raised in the thread of a store whose event loop has stopped running."""


class _StoreEventLoop(asyncio.SelectorEventLoop):
    """An event loop that leaves gRPC's completion queue to the main thread.

    Every loop that uses gRPC would otherwise wake up for the events of all clusters. The loop that reads an event
    passes it on to the loop that waits for it.
    """

    def add_reader(self, fd: Any, callback: Callable[..., Any], *args: Any) -> None:  # type: ignore[override]
        if "PollerCompletionQueue" not in getattr(getattr(callback, "func", None), "__qualname__", ""):
            super().add_reader(fd, callback, *args)


class StoreThread(threading.Thread):
    """Runs the store of one cluster until it fails or the supervisor stops it."""

    def __init__(self, request: channel.StartRequest, sockets: list[socket.socket]) -> None:
        super().__init__(name=request.name, daemon=True)
        self.missed_reports = 0
        self.log_file: logging.Handler | None = None
        self._config_path, self._sockets, self._channel = request.config, sockets, sockets[0]
        self._api_name = f"hasys-witness-{secrets.token_hex(16)}"
        self._ports = SharedPorts(
            dict(zip(request.addresses, sockets[1:], strict=False)), f"unix-abstract:{self._api_name}"
        )
        self._api_relays: set[asyncio.Task[None]] = set()

    def run(self) -> None:
        _current_store.set(self)
        config: NodeConfig | None = None
        with ExitStack() as cleanup:
            for sock in self._sockets:  # The channel is closed last, because that tells the supervisor to go on.
                cleanup.enter_context(sock)
            try:
                loaded = load(self._config_path)
                self._prepare(loaded, cleanup)
                config = loaded
                with asyncio.Runner(loop_factory=_StoreEventLoop) as runner:
                    runner.run(self._serve(config))
                log.info("stopped")
            except Exception as error:
                errors = leaf_exceptions(error)
                self._send(ClusterStatus(state=registry.FAILED, message=join_texts("; ", map(_describe, errors))))
                if not all(isinstance(leaf, HasysError | OSError) for leaf in errors):
                    log.exception("the store failed")
                if config is not None:
                    report_failure(config, errors)

    def _prepare(self, config: NodeConfig, cleanup: ExitStack) -> None:
        """Take the member's locks, open its log file and check its data."""
        for role in ("supervisor", "store"):  # With the first lock, 'hasys node logs' reads the log file.
            lock = RoleLock(config.run_dir, role)
            lock.acquire()
            cleanup.callback(lock.release)
        self.log_file = RotatingFileHandler(config.run_dir / "store.log", "a", config.log.max_bytes, 1, "utf-8")
        is_json = config.log.format == "json"
        self.log_file.setFormatter(
            JsonFormatter(LogSource("store", config.name)) if is_json else OneLineFormatter(_LOG_FORMAT)
        )
        cleanup.callback(self.log_file.close)
        if discard_restored_journal(config.data_dir):
            log.error("%s was restored or copied, so its journal may lack votes and is not used", config.data_dir)

    async def _serve(self, config: NodeConfig) -> None:
        loop, stop = asyncio.get_running_loop(), asyncio.Event()
        check_identity(config)
        store = Store(config, self._ports)
        loop.add_reader(self._channel, self._on_readable, stop)
        reporter = loop.create_task(self._report(store))
        try:
            await run_components(store, stop)
        finally:
            reporter.cancel()
            loop.remove_reader(self._channel)

    async def _report(self, store: Store) -> None:
        while True:
            self.missed_reports = 0
            peers = {a for m in store.directory.members if m.name != store.config.name for a in m.addresses}
            self._send(
                replace(
                    summarize(store.config.name, store.engine.status()),
                    state_bytes=store.machine.total_bytes,
                    objects=store.machine.object_count,
                    peer_addresses=tuple(sorted(peers)),
                )
            )
            await asyncio.sleep(channel.REPORT_SECONDS)

    def _send(self, status: ClusterStatus) -> None:
        channel.send(self._channel, dataclass_json.encode(status))

    def _on_readable(self, stop: asyncio.Event) -> None:
        try:
            message, sockets = channel.receive(self._channel)
        except BlockingIOError:
            return
        if not message:
            asyncio.get_running_loop().remove_reader(self._channel)
            stop.set()
            return
        kind, local_address, source, datagram = channel.decode_input(message)
        if kind == channel.DATAGRAM and self._ports.on_datagram is not None:
            self._ports.on_datagram(datagram, (self._ports.lease_sockets[local_address], source))
        for connection in sockets:
            if kind == channel.PEER_CONNECTION and self._ports.on_peer_connection is not None:
                self._ports.on_peer_connection(connection, source[0])
            elif kind == channel.API_CONNECTION and len(self._api_relays) < MAX_API_CONNECTIONS:
                relay = asyncio.get_running_loop().create_task(self._relay_to_api(connection))
                self._api_relays.add(relay)
                relay.add_done_callback(self._api_relays.discard)
            else:
                connection.close()

    async def _relay_to_api(self, connection: socket.socket) -> None:
        """Copy the encrypted bytes to and from the store's gRPC server, which cannot adopt an accepted socket."""
        with connection, socket.socket(socket.AF_UNIX) as server, suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server.setblocking(False)
            server.connect(f"\0{self._api_name}")
            copies = [asyncio.create_task(_copy(*ends)) for ends in ((connection, server), (server, connection))]
            try:
                await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for copy in copies:
                    copy.cancel()
                await asyncio.wait(copies)

    def was_asked_to_stop(self) -> bool:
        """Return whether the supervisor has shut down its end of the channel. Any thread may call this."""
        poll = select.poll()
        with suppress(ValueError):  # The thread has just closed the channel.
            poll.register(self._channel, select.POLLRDHUP)
        return bool(poll.poll(0))

    def interrupt(self) -> None:
        """Raise :class:`StoreInterrupted` in the thread. This ends a loop in Python code, but not a system call."""
        assert self.ident is not None
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(self.ident), ctypes.py_object(StoreInterrupted))


async def _copy(source: socket.socket, target: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await loop.sock_recv(source, _COPY_BYTES):
            await loop.sock_sendall(target, data)


def summarize(name: str, status: EngineStatus) -> ClusterStatus:
    """Return the state of a cluster from the status of the consensus engine of its witness ``name``."""
    missing = ", ".join(voter for voter in status.voters if voter != name and voter not in status.connected)
    unreachable = missing and msg("shared_witness.unreachable", "cannot reach {names}", names=missing)
    if not status.is_member:
        state = registry.REMOVED
    elif status.role == "NonVoting" or name not in status.voters:
        state = registry.JOINING
    elif not status.quorum:
        state = registry.NO_QUORUM if status.term else registry.STARTING
    else:
        state = registry.DEGRADED if missing else registry.READY
    return ClusterStatus(state=state, message=status.message or unreachable, leader=status.leader or "")


def _describe(error: BaseException) -> str:
    if isinstance(error, OSError) and error.filename:
        return f"{error.filename}: {error.strerror}"
    return str(error) if isinstance(error, HasysError) else repr(error)


class _ClusterLogHandler(logging.StreamHandler):  # type: ignore[type-arg]
    """Writes a store's records to its own log file, and to standard error after the name of its cluster."""

    def format(self, record: logging.LogRecord) -> str:
        store = _current_store.get()
        return f"{store.name} | {super().format(record)}" if store is not None else super().format(record)

    def emit(self, record: logging.LogRecord) -> None:
        super().emit(record)
        if (store := _current_store.get()) is not None and store.log_file is not None:
            store.log_file.handle(record)


async def _serve(control: socket.socket) -> None:
    """Start the requested stores, and interrupt those that hang, until the control socket is closed."""
    loop, closed, stores = asyncio.get_running_loop(), asyncio.Event(), list[StoreThread]()

    def on_request() -> None:
        message, sockets = channel.receive(control)
        if not message:
            loop.remove_reader(control)
            closed.set()
        elif sockets:
            stores.append(StoreThread(dataclass_json.decode(channel.StartRequest, message), sockets))
            stores[-1].start()

    grpc.aio.init_grpc_aio()  # type: ignore[attr-defined]  # This loop reads gRPC's completion queue for all stores.
    gc.collect()
    gc.freeze()
    loop.add_reader(control, on_request)
    channel.send(control, b"ready")
    trim, rounds = getattr(ctypes.CDLL(None), "malloc_trim", lambda _: 0), 0
    while not closed.is_set():
        with suppress(TimeoutError):
            await asyncio.wait_for(closed.wait(), channel.REPORT_SECONDS)
        stores[:] = [store for store in stores if store.is_alive()]
        for store in stores:
            store.missed_reports += 1
            if store.missed_reports % (channel.HANG_REPORTS + 2) == 0 and store.was_asked_to_stop():
                store.interrupt()
        if (rounds := rounds + 1) % _TRIM_REPORTS == 0:
            await asyncio.to_thread(trim, 0)
    deadline = time.monotonic() + STOP_SECONDS
    for store in stores:
        await asyncio.to_thread(store.join, max(0.0, deadline - time.monotonic()))
    os._exit(0)  # A thread may be stuck on a hung file system.


def main() -> None:
    handler = _ClusterLogHandler()
    handler.setFormatter(OneLineFormatter(_LOG_FORMAT))
    logging.basicConfig(level=os.environ.get("HASYS_LOG", "INFO"), handlers=[handler])
    raise_priority()
    gc.set_threshold(GC_THRESHOLD, 10, 10)
    grpc_event_loop.run(_serve(socket.socket(fileno=0)))


if __name__ == "__main__":
    main()
