"""Have a diverged replica copied whole to the quarantine, before a resync changes it.

A resync preserves only the files that differ. The service later changes the others, so only a whole copy can be put
back into service. The helper process of ``hasys data restore`` makes the copy.
"""

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass

from hasys.directories.control_protocol import Directory, Settings
from hasys.directories.fuse.event_loop import Callback, EventLoop
from hasys.model.coded_messages import msg
from hasys.model.in_sync_set import CopySet
from hasys.util import commands, dataclass_json

_POLL_SECONDS = 0.05
_COPYING = msg("quarantine_restore.copying", "hasys is copying the diverged data to the quarantine before the resync")


@dataclass(frozen=True, slots=True)
class WholeCopyRequest:
    """The input of ``python -m hasys.restore``. It fails with the reason on its standard error."""

    group: str
    node: str
    directories: tuple[Directory, ...]
    data_dir: str
    name: str
    """Identifies the state of the replica, so that each state is copied once."""
    parent: int
    """The process ID of the worker."""


class WholeCopy:
    """Runs one copy at a time. After a failure, the resync goes on, because it still preserves what it replaces."""

    def __init__(self, loop: EventLoop, on_failed: Callable[[str], None]) -> None:
        self._loop, self._on_failed = loop, on_failed
        self._process: commands.Process | None = None
        self._waiting: list[Callback] = []

    def describe(self) -> str:
        """Return what the status says about the replica, or "" if no copy is running."""
        return "" if self._process is None else _COPYING

    def start(self, settings: Settings, written_under: CopySet) -> None:
        """Begin a copy of the replica that was last written under this in-sync set, unless one is running."""
        if self._process is not None:
            return
        name = f"diverged-{written_under.line}-{written_under.generation}"
        request = WholeCopyRequest(
            settings.group, settings.node, settings.directories, os.path.abspath(settings.data_dir), name, os.getpid()
        )
        argv = (sys.executable, "-P", "-m", "hasys.restore", settings.group)
        try:
            self._process = commands.Process(
                argv, timeout=commands.UNTIL_STALLED, stdin=dataclass_json.encode(request), cwd="/"
            )
        except OSError as error:
            self._fail(error)
        self._poll()

    def call_when_idle(self, callback: Callback) -> None:
        """Call back as soon as the replica may be changed."""
        if self._process is None:
            callback()
        else:
            self._waiting.append(callback)

    def cancel(self) -> None:
        """Kill the process, because the replica is about to change. Nobody is called back."""
        if self._process is not None:
            self._process.close()
        self._process, self._waiting = None, []

    def _poll(self) -> None:
        if self._process is None:
            return
        try:
            if (result := self._process.poll()) is None:
                self._loop.call_later(_POLL_SECONDS, self._poll)
                return
            if result.status:
                self._fail(result.stderr.strip() or result.status)
        except OSError as error:
            self._fail(error)
        waiting = self._waiting
        self.cancel()
        for callback in waiting:
            callback()

    def _fail(self, error: object) -> None:
        self._on_failed(
            msg(
                "quarantine_restore.no_whole_copy",
                t"the quarantine keeps only the differing files, which cannot be put back as a whole: {error}",
            )
        )
