"""A connection that carries one JSON object per line. QEMU's monitor and the guest agent both use this format."""

import itertools
import json
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

Message = dict[str, Any]


class Channel:
    """Matches replies to requests by their ``id``, and keeps all other messages in ``unsolicited``."""

    def __init__(self, connection: socket.socket) -> None:
        self.unsolicited: list[Message] = []
        self._socket = connection
        self._ids = itertools.count(1)
        self._replies: dict[str, Message] = {}
        self._ended = False
        self._changed = threading.Condition()
        self._sending = threading.Lock()
        self._reader = threading.Thread(target=self._read, name="vmlab-channel", daemon=True)
        self._reader.start()

    def request(self, message: Message, timeout: float) -> Message:
        """Send a request and return its reply. Raises :class:`TimeoutError`, also when the guest has lost power."""
        id = str(next(self._ids))
        with self._sending:
            self._socket.sendall(json.dumps({**message, "id": id}).encode() + b"\n")
        if not self.wait(lambda: id in self._replies, timeout):
            raise TimeoutError(f"no reply to {message} within {timeout:g} s")
        return self._replies.pop(id)

    def wait(self, condition: Callable[[], bool], timeout: float) -> bool:
        """Wait until the condition holds, the connection ends or the timeout expires. Return whether it holds."""
        with self._changed:
            self._changed.wait_for(lambda: condition() or self._ended, timeout)
            return condition()

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._reader.join()
        self._socket.close()

    def _read(self) -> None:
        with suppress(OSError), self._socket.makefile("rb") as lines:
            for line in lines:
                with suppress(ValueError):  # A reset of the guest can truncate a line.
                    self._receive(json.loads(line))
        with self._changed:
            self._ended = True
            self._changed.notify_all()

    def _receive(self, message: Message) -> None:
        with self._changed:
            if "id" in message:
                self._replies[message["id"]] = message
            else:
                self.unsolicited.append(message)
            self._changed.notify_all()
