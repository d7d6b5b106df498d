"""The TCP port that directory workers, migration tunnels and connection lists share. It opens at its first use."""

import logging
import socket
from collections.abc import Callable

import anyio
from anyio.abc import TaskGroup

from hasys.config import NodeConfig
from hasys.directories.replication_listener import ReplicationListener

log = logging.getLogger(__name__)

LISTEN_RETRY_SECONDS = 10.0
"""The delay before another attempt to listen on a port that is in use."""


class ReplicationPort(ReplicationListener):
    """The listener on this node's addresses."""

    def __init__(self, config: NodeConfig, tasks: TaskGroup) -> None:
        super().__init__(config.run_dir)
        self._member, self._tasks = config.me, tasks
        self._is_listening = False

    def accept_migrations(self, on_migration: Callable[[socket.socket, str], None]) -> None:
        """Pass the tunnels of migrating applications to ``on_migration``."""
        self._handlers["migration"] = on_migration
        self.ensure_listening()

    def ensure_listening(self) -> None:
        if not self._is_listening:
            self._is_listening = True
            self._tasks.start_soon(self._serve_with_retry)

    async def _serve_with_retry(self) -> None:
        while True:
            try:
                await self.serve(self._member.addresses, self._member.lease_port)
            except OSError as e:
                log.warning("cannot listen on TCP port %d for other nodes: %s", self._member.lease_port, e)
                await anyio.sleep(LISTEN_RETRY_SECONDS)
