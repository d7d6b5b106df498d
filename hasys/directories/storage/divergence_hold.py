"""Hold a resync back until the writes that it takes out of service are recorded, and the cluster shows them."""

from pathlib import Path

from hasys.config.state.divergences import WAITING_FOR_REPORT, Divergence
from hasys.config.state.quarantine import Quarantine
from hasys.directories.control_protocol import Settings
from hasys.directories.fuse.event_loop import Callback, EventLoop
from hasys.model.coded_messages import concat
from hasys.model.in_sync_set import CopySet

_POLL_SECONDS = 0.2


class DivergenceHold:
    """The replica is idle meanwhile, so the few small reads and writes may block the event loop."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._is_holding = False
        self._waiting: list[Callback] = []
        self._error = ""

    def describe(self) -> str:
        """Return what the status says about the replica, or "" if nothing waits."""
        if not self._is_holding:
            return ""
        return concat(WAITING_FOR_REPORT, ": ", self._error) if self._error else WAITING_FOR_REPORT

    def start(self, settings: Settings, written_under: CopySet, since: int) -> None:
        """Record the writes that the replica has acknowledged under this in-sync set, since this Unix time."""
        if not self._is_holding:
            quarantine = Quarantine(Path(settings.data_dir) / "quarantine")
            names = sorted(item.name for item in settings.directories)
            state = f"{written_under.line} {written_under.generation}"
            divergence = quarantine.describe_divergence(settings.group, "ReplicatedDirectory", names, state, since)
            self._is_holding = True
            self._poll(quarantine, divergence, is_stored=False)

    def call_when_released(self, callback: Callback) -> None:
        """Call back as soon as the replica may be changed."""
        if not self._is_holding:
            callback()
        else:
            self._waiting.append(callback)

    def _poll(self, quarantine: Quarantine, divergence: Divergence, is_stored: bool) -> None:
        try:
            if not is_stored:
                quarantine.divergences.add(divergence)
            is_stored, self._error = True, ""
            must_wait = quarantine.divergences.awaits_report(divergence.group, divergence.resources)
        except OSError as error:
            must_wait, self._error = True, str(error)
        if must_wait:
            self._loop.call_later(_POLL_SECONDS, lambda: self._poll(quarantine, divergence, is_stored))
            return
        waiting, self._waiting, self._is_holding = self._waiting, [], False
        for callback in waiting:
            callback()
