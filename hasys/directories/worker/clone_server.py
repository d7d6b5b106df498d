"""The worker's end of the connections from clone processes: it tells them what has changed, and freezes the replica."""

import json
import select
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from hasys.directories.clone import messages
from hasys.directories.clone.change_set import ChangeSet
from hasys.directories.clone.keeper import CloneKeeper
from hasys.directories.clone.recorder import ChangeRecorder
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.storage.local_replica import OpenReplica
from hasys.directories.worker.agent_channel import AgentChannel, bind_private_socket
from hasys.linux import syscalls
from hasys.model.coded_messages import msg
from hasys.util import dataclass_json

_MAX_REQUEST_BYTES = 64


class CloneServer:
    """Serves the clone processes of one replica. Changes are recorded only while one is connected."""

    def __init__(
        self, loop: EventLoop, path: Path, opened: OpenReplica, agent: AgentChannel, find_obstacle: Callable[[], str]
    ) -> None:
        """Listen at ``path``. ``find_obstacle`` returns why the files are not consistent at the moment, or ""."""
        self._loop, self._opened, self._agent, self._find_obstacle = loop, opened, agent, find_obstacle
        self._trees = {entry.path: opened.disks[entry.name].tree for entry in opened.settings.directories}
        self._recorder = ChangeRecorder(self._trees)
        self._stream: ChangeStream | None = None
        self._clients: set[socket.socket] = set()
        self.keeper = CloneKeeper(tuple(opened.root_descriptors.values()))
        self._listener = bind_private_socket(path, socket.SOCK_SEQPACKET)
        self._listener.listen(4)
        loop.watch(self._listener.fileno(), lambda _: self._accept())

    def on_promoted(self, stream: ChangeStream) -> None:
        """End the clones in progress. Later ones learn of changes from the primary's stream."""
        self.disconnect_all()
        self._stream = stream

    def disconnect_all(self) -> None:
        for client in tuple(self._clients):
            self._disconnect(client)

    def _accept(self) -> None:
        with suppress(OSError):
            client, _ = self._listener.accept()
            client.setblocking(False)
            self._clients.add(client)
            self._loop.watch(client.fileno(), partial(self._on_readable, client))
            self._on_clients_changed()

    def _disconnect(self, client: socket.socket) -> None:
        self._loop.unwatch(client.fileno())
        client.close()
        self._clients.remove(client)
        self._recorder.remove_reader(client)
        self._on_clients_changed()

    def _on_clients_changed(self) -> None:
        self.keeper.set_cloning(bool(self._clients))
        if self._stream is None:
            for tree in self._trees.values():
                tree.watcher = self._recorder if self._clients else None
        elif self._clients:
            self._stream.add_watcher(self._recorder)
        else:
            self._stream.remove_watcher(self._recorder)

    def _on_readable(self, client: socket.socket, _events: int) -> None:
        try:
            match client.recv(_MAX_REQUEST_BYTES):
                case messages.TAKE:
                    self._send_changes(client)
                case messages.FREEZE:
                    self._freeze(client)
                case messages.THAW:  # One that arrives in time is read during the freeze.
                    self._reply(client, msg("directory_clone.freeze_ended", "the last changes took too long to copy"))
                case _:
                    self._disconnect(client)
        except OSError:
            self._disconnect(client)

    def _freeze(self, client: socket.socket) -> None:
        """Block the event loop. Any message from the agent ends that, so that no promotion or stop waits."""
        if obstacle := self._find_obstacle():
            self._reply(client, obstacle)
            return
        deadline = time.monotonic() + messages.MAX_FREEZE_SECONDS
        self._send_changes(client)
        poll = select.poll()
        poll.register(client, select.POLLIN)
        self._agent.register_with(poll)
        ready = dict(poll.poll(max(0.0, deadline - time.monotonic()) * 1000))
        if client.fileno() in ready and client.recv(_MAX_REQUEST_BYTES) == messages.THAW:
            self._reply(client)

    def _send_changes(self, client: socket.socket) -> None:
        for disk in self._opened.disks.values():
            disk.apply_primary_mtimes()  # They would otherwise be set later, without a record.
        self._reply(client, changes=self._recorder.take(client))

    def _reply(self, client: socket.socket, refusal: str = "", changes: Mapping[str, ChangeSet] | None = None) -> None:
        """Send a reply as a file in memory, which never blocks, whatever its size."""
        opened = self._opened
        replicated = (entry for entry in opened.settings.directories if entry.name not in opened.virtual_root.skipped)
        exclusions = {entry.path: entry.exclude for entry in replicated}
        reply = messages.WorkerReply(refusal, exclusions, opened.metadata_file.metadata.until)
        with open(syscalls.memfd_create("changes"), "wb") as file:
            file.write(dataclass_json.encode(reply) + b"\n")
            file.write(json.dumps({path: item.to_json() for path, item in (changes or {}).items()}).encode())
            file.seek(0)
            socket.send_fds(client, [b"."], [file.fileno()])
