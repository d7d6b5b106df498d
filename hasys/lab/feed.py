"""Follow the cluster status by running ``hasys status -w -o json --repeat`` on the client, restarting it if it
exits.
"""

import json
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from hasys.lab.machine import Machine

Status = Mapping[str, Any]

_RESTART_SECONDS = 0.3
"""The delay before the command is restarted after it has exited, as it does when no server is reachable."""


class StatusFeed:
    """Holds the latest status and its arrival time. One thread reads the updates, and any thread can wait for them."""

    def __init__(self, client: Machine, command: Sequence[str]) -> None:
        self._client = client
        self._command = list(command)
        self._changed = threading.Condition()
        self._latest: Status | None = None
        self._arrived_at = 0.0
        self._listener: Callable[[Status], None] | None = None
        self._closing = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None
        self._thread = threading.Thread(target=self._run, name="status-feed", daemon=True)
        self._thread.start()

    @property
    def latest(self) -> Status | None:
        """The latest status, or None before the first one arrives."""
        with self._changed:
            return self._latest

    def on_change(self, listener: Callable[[Status], None]) -> None:
        """Call ``listener`` with each status that arrives, from the feed's thread."""
        self._listener = listener

    def wait(self, condition: Callable[[Status], object], timeout: float, what: str) -> Status:
        """Return the first status that arrives after this call and meets ``condition``.

        A condition that raises :class:`KeyError` (the group does not exist yet) is not met. Raises
        :class:`TimeoutError`, with ``what`` in its message, after ``timeout`` seconds.
        """
        started = time.monotonic()
        with self._changed:
            while True:
                if self._latest is not None and self._arrived_at > started and holds(condition, self._latest):
                    return self._latest
                remaining = started + timeout - time.monotonic()
                if remaining <= 0:
                    last_seen = (
                        _with_redundancy(self._latest)
                        if self._latest and self._arrived_at > started
                        else "no status received"
                    )
                    raise TimeoutError(f"after {timeout:g} s still waiting for {what}; last seen: {last_seen}")
                self._changed.wait(remaining)

    def close(self) -> None:
        """Stop the command and the thread."""
        self._closing.set()
        if self._process is not None:
            self._client.kill_all("status", "-w")
        self._thread.join(timeout=5)

    def _run(self) -> None:
        while not self._closing.is_set():
            self._process = self._client.spawn(*self._command, output=subprocess.PIPE)
            assert self._process.stdout
            with self._process.stdout as lines:
                for line in lines:
                    self._handle_line(line)
            self._closing.wait(_RESTART_SECONDS)

    def _handle_line(self, line: bytes) -> None:
        try:
            status = json.loads(line)
        except ValueError:  # a truncated line
            return
        with self._changed:
            self._latest, self._arrived_at = status, time.monotonic()
            self._changed.notify_all()
        if self._listener is not None:
            self._listener(status)


def holds(condition: Callable[[Status], object], status: Status) -> bool:
    """Return whether ``status`` meets ``condition``.

    A :class:`KeyError` (the group does not exist yet) counts as no.
    """
    try:
        return bool(condition(status))
    except KeyError:
        return False


def _with_redundancy(status: Status) -> str:
    """Return the summary of a status, followed by the reasons why its groups are not redundant."""
    return "; ".join([brief(status), *(f"{g['name']}: {g['alone']}" for g in status["groups"] if g.get("alone"))])


def brief(status: Status) -> str:
    """Return a one-line summary of a status."""
    cluster = status["cluster"]
    nodes = " ".join(f"{n['name']}:{n['state']}" for n in status["nodes"])
    groups = " ".join(
        f"{g['name']}:{g['phase']}@{g.get('active') or '-'} {g.get('reason') or ''}".strip() for g in status["groups"]
    )
    return f"leader {cluster.get('leader') or '-'}, {nodes}, {groups}"
