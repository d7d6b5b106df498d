"""The unfinished verifications of one primary: when they run, how fast they read, and where they resume."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from math import inf

from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.messages import VerificationPosition, VerificationState
from hasys.directories.protocol.resync_queue import LISTING_SIZE, LISTING_SIZE_UNDER_LOAD
from hasys.directories.protocol.verification import Verifier

MISMATCH_COLLECTION_SECONDS = 60.0
"""How long a verification continues after its first mismatch. Each repair briefly costs the redundancy."""
DROP_PAUSE_SECONDS = 600.0
"""The pause after a replica was dropped, because the verification may be what made its disk too slow."""


class VerificationSet:
    """Runs a :class:`Verifier` for each in-sync replica that has an unfinished verification, whenever it may run."""

    def __init__(
        self,
        peers: Mapping[str, Peer],
        create_verifier: Callable[[Peer, VerificationPosition], Verifier],
        on_result: Callable[[Peer, Verifier], None],
    ) -> None:
        """Start without any verification. ``on_result`` gets each verifier that is complete or has a finding."""
        self.max_rate = 0.0
        """The bytes per second that all verifications together may read, or 0 for no limit."""
        self.is_window_open = True
        self._peers = peers
        self._create_verifier = create_verifier
        self._on_result = on_result
        self._positions: dict[str, VerificationPosition] = {}
        """Where each verification resumes. It never passes a mismatch that has not been reported."""
        self._requested: set[str] = set()
        """The replicas that a user has asked to verify. They do not wait for the window."""
        self._superseded: set[Verifier] = set()
        self._report_at: dict[Verifier, float] = {}
        self._paused_until: dict[str, float] = {}
        self._budget = self._now = 0.0

    def state(self, verified_at: int) -> VerificationState:
        """Return what a later primary needs to resume."""
        return VerificationState(verified_at, dict(self._positions), tuple(sorted(self._requested)))

    def restore(self, state: VerificationState) -> None:
        """Resume the verifications of an earlier primary."""
        self._positions, self._requested = dict(state.positions), set(state.requested) & state.positions.keys()

    def schedule(self, nodes: Iterable[str]) -> None:
        """Start the regular verification of these replicas, except for those that have an unfinished one."""
        for node in nodes:
            self._positions.setdefault(node, VerificationPosition())

    def request(self, nodes: Iterable[str]) -> None:
        """Verify these replicas from the beginning for a user, or continue what a user has already requested."""
        for node in sorted(set(nodes) - self._requested):
            self.cancel(node)
            self._positions[node] = VerificationPosition()
            self._requested.add(node)
        self._start_verifiers()

    def cancel(self, node: str) -> None:
        """Abandon a verification. Mismatches that it has found are still reported."""
        self._positions.pop(node, None)
        self._requested.discard(node)
        if (peer := self._peers.get(node)) is not None and peer.verifier is not None:
            peer.verifier.close()
            self._superseded.add(peer.verifier)

    def on_dropped(self, node: str) -> None:
        """End a user's request, which the drop has answered. The rest continues later as a regular verification."""
        self._requested.discard(node)
        self._paused_until[node] = self._now + DROP_PAUSE_SECONDS

    def may_run(self, node: str) -> bool:
        """Return whether the node has an unfinished verification that waits for nothing."""
        peer = self._peers.get(node)
        if node not in self._positions or peer is None or peer.state != PeerState.IN_SYNC:
            return False
        return node in self._requested or (self.is_window_open and self._now >= self._paused_until.get(node, -inf))

    def tick(self, now: float) -> None:
        """Add the read budget for the elapsed time. At most one second's worth accumulates."""
        self._budget = min(self._budget + self.max_rate * (now - self._now), self.max_rate) if self.max_rate else 0
        self._now = now

    def step(self, under_load: bool) -> bool:
        """Do one step of each verification. Return False if nothing can be done until a message or the next tick."""
        if not self._positions and not self._superseded:
            return False
        self._start_verifiers()
        busy, has_budget = False, not self.max_rate or self._budget > 0
        for peer in list(self._peers.values()):
            if (verifier := peer.verifier) is None:
                continue
            if not self.may_run(peer.node) or self._now >= self._report_at.get(verifier, inf):
                verifier.close()
            elif has_budget:
                verifier.listing_size = LISTING_SIZE_UNDER_LOAD if under_load else LISTING_SIZE
                size = verifier.step()
                self._budget -= size
                busy = busy or size > 0
            if verifier.has_ended:
                self.end_verifier(peer)
            elif verifier.mismatches:
                self._report_at.setdefault(verifier, self._now + MISMATCH_COLLECTION_SECONDS)
            elif verifier not in self._superseded:
                self._positions[peer.node] = verifier.position
        return busy

    def _start_verifiers(self) -> None:
        for node, position in self._positions.items():
            if self.may_run(node) and self._peers[node].verifier is None:
                self._peers[node].verifier = self._create_verifier(self._peers[node], position)

    def end_verifier(self, peer: Peer) -> None:
        """Take the position and the result from a verifier that has ended, or whose connection has."""
        verifier, peer.verifier = peer.verifier, None
        if verifier is None:
            return
        verifier.close()
        is_current = verifier not in self._superseded
        is_complete = is_current and verifier.is_complete and verifier.has_ended
        self._superseded.discard(verifier)
        self._report_at.pop(verifier, None)
        if is_complete:
            self.cancel(peer.node)
        elif is_current:
            self._positions[peer.node] = verifier.position
        if verifier.mismatches or verifier.read_error:
            self.on_dropped(peer.node)
        if is_complete or verifier.mismatches or verifier.read_error:
            self._on_result(peer, verifier)


def state_for_replica(state: VerificationState, replica: str, primary: str) -> VerificationState:
    """Return the state from which ``replica`` would resume as the primary. A comparison holds in both directions."""
    names = {node: primary if node == replica else node for node in state.positions}
    positions = {names[node]: position for node, position in state.positions.items()}
    return replace(state, positions=positions, requested=tuple(names[node] for node in state.requested))
