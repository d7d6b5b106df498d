"""A clone process's connection to the worker of one group."""

import json
import socket
from collections.abc import Mapping
from pathlib import Path

from hasys.directories.clone.change_set import ChangeSet
from hasys.directories.clone.messages import WorkerReply
from hasys.directories.paths import clone_socket_path
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import dataclass_json

REPLY_TIMEOUT_SECONDS = 120.0
"""The worker may be waiting for a busy disk."""


class DirectLink:
    """The connection to a worker that records changes."""

    def __init__(self, run_dir: Path, group: str) -> None:
        self._group = group
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.settimeout(REPLY_TIMEOUT_SECONDS)
        self._socket.connect_ex(str(clone_socket_path(run_dir, group)))  # The first request reports a failure.

    def request(self, request: bytes, changes: Mapping[str, ChangeSet]) -> WorkerReply:
        """Send a request, and add the reported changes to the sets of their paths. Raises ``Refused``."""
        try:
            self._socket.send(request)
            descriptors = socket.recv_fds(self._socket, 1, 1)[1]
        except TimeoutError:
            raise Refused(msg("agent_directory.worker_unresponsive", "the directory worker does not respond")) from None
        except OSError:
            descriptors = []
        if not descriptors:
            raise Refused(
                msg(
                    "directory_clone.worker_gone",
                    t"the replica of {self._group} stopped or changed its role while it was being cloned",
                )
            )
        with open(descriptors[0], "rb") as file:
            reply: WorkerReply = dataclass_json.decode(WorkerReply, file.readline())
            for path, value in json.load(file).items():
                if path in changes:
                    changes[path].merge_json(value)
        return reply

    def close(self) -> None:
        self._socket.close()
