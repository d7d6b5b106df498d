"""Start a primary's regular verifications, apply their hours and rate limit, and save and report their progress."""

import time
from collections.abc import Callable
from dataclasses import replace

from hasys.directories.control_protocol import Settings, VerificationStatus
from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.messages import ReplyFlag, VerificationState
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.verification_set import state_for_replica
from hasys.directories.storage.verification_file import VerificationFile
from hasys.directories.worker.resync_progress import ResyncProgress, TreeSize

SAVE_SECONDS = 10.0
"""The interval at which positions are saved. A crash repeats at most this much work."""


class VerificationSchedule:
    """Connects the primary's verifications to the clock, the settings, the disk and the status."""

    def __init__(
        self, primary: Primary, file: VerificationFile, measure: Callable[[Callable[[TreeSize], None]], None]
    ) -> None:
        """Resume from the saved state. ``measure`` determines the size of the directories in the background."""
        self._primary = primary
        self._verifications = primary.verifications
        self._file = file
        self._measure = measure
        self._verified_at = int(min(file.state.verified_at or time.time(), time.time()))
        self._interval_start = time.monotonic() - (time.time() - self._verified_at)
        self._saved_at = time.monotonic()
        self._sent: dict[Peer, VerificationState] = {}
        self._progress: dict[str, ResyncProgress] = {}
        """The progress of each running verification since its last pause."""
        self._total: TreeSize | None = None
        self._verifications.restore(file.state)
        self._verifications.is_window_open = False  # until the first tick has read the settings
        self.save()

    def tick(self, settings: Settings, now: float) -> None:
        """Apply the settings, start a verification that is due, and save the positions if it is time."""
        verifications, hours = self._verifications, settings.compare_hours
        verifications.max_rate = settings.compare_limit
        verifications.is_window_open = not hours or any(window.includes(time.time()) for window in hours)
        in_sync = [peer for peer in self._primary.peers.values() if peer.state == PeerState.IN_SYNC]
        is_upgraded = self._file.predates_upgrade and all(peer.flags & ReplyFlag.KEEPS_SETID_BITS for peer in in_sync)
        if in_sync and settings.compare_every and (is_upgraded or settings.compare_every <= now - self._interval_start):
            self._interval_start = now
            self._file.predates_upgrade &= not is_upgraded
            verifications.schedule(peer.node for peer in in_sync)
        state = verifications.state(self._verified_at)
        for node in state.positions:
            if node not in settings.peers or not (settings.compare_every or node in state.requested):
                verifications.cancel(node)
        was_running = set(self._progress)
        self._update_progress(state, now)
        if now - self._saved_at >= SAVE_SECONDS or was_running != self._progress.keys():
            self.save()

    def on_verified(self) -> None:
        """Restart the interval, because a replica was found to be identical."""
        self._verified_at, self._interval_start = int(time.time()), time.monotonic()
        self.save()

    def save(self) -> None:
        """Store the positions here and on the in-sync replicas, any of which may be the next primary."""
        primary, state = self._primary, self._verifications.state(self._verified_at)
        self._saved_at = time.monotonic()
        self._file.store(state)
        peers = [peer for peer in primary.pending.needed if peer.flags & ReplyFlag.STORES_VERIFICATION]
        for peer in peers:
            if self._sent.get(peer) != state:
                primary.stream.send_to_receiver(peer, state_for_replica(state, peer.node, primary.replica.node))
        self._sent = dict.fromkeys(peers, state)

    def _update_progress(self, state: VerificationState, now: float) -> None:
        self._progress = {
            node: self._progress.get(node) or ResyncProgress(now, position.bytes_done, position.files_done)
            for node, position in state.positions.items()
            if self._verifications.may_run(node)
        }
        if not state.positions:
            self._total = None
        elif self._progress and self._total is None:
            self._total = TreeSize()
            self._measure(self._on_measured)
        for node, progress in self._progress.items():
            progress.total = self._total
            progress.update(state.positions[node].bytes_done, state.positions[node].files_done, now)

    def _on_measured(self, total: TreeSize) -> None:
        self._total = total

    def status(self, node: str) -> VerificationStatus | None:
        """Return the progress of the node's verification, or None if none is unfinished."""
        position = self._verifications.state(self._verified_at).positions.get(node)
        if position is None:
            return None
        total, paused = self._total.size if self._total else 0, not self._verifications.may_run(node)
        status = VerificationStatus(position.bytes_done, position.files_done, total, paused)
        progress = self._progress.get(node)
        return replace(status, rate=progress.rate, seconds_left=progress.seconds_left()) if progress else status
