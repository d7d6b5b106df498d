"""Probe whether the stores on other machines are reachable, on each network, with small and large packets."""

import itertools
import math
from collections import Counter

from hasys.guard.event_loop import Timer
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.state import GuardState
from hasys.lease.connectivity_probe import NetworkPath, ProbeReply, ProbeRequest, encode

INTERVAL_SECONDS, URGENT_INTERVAL_SECONDS = 0.5, 0.1
"""The interval between two rounds of probes: normally, and while the leader does not answer keep-alives."""
LOSS_THRESHOLD = 2
"""The number of unanswered probes after which a path counts as lost."""


class StoreProber:
    """Probes whether one guard can reach the stores on other machines, alternating small and large packets.

    While the leader does not answer keep-alives, it sends only small probes.
    """

    def __init__(self, deps: GuardDependencies, state: GuardState) -> None:
        self._deps, self._state = deps, state
        self.replied_at = -math.inf
        """When the store of another node that may have groups last replied."""
        self._answered: set[str] = set()
        self._numbers = itertools.count(1)
        self._unanswered: Counter[NetworkPath] = Counter()
        """The number of probes sent on each path since its last reply."""
        self._large = self._urgent = False
        self._timer: Timer | None = None

    def on_keepalive_sent(self) -> None:
        """Probe immediately if the leader has just stopped answering keep-alives."""
        urgent, was_urgent = self._deps.holder.schedule.was_broadcast, self._urgent
        self._urgent = urgent
        if urgent and not was_urgent and self._timer is not None:
            self._timer.cancel()
            self.start()

    def start(self) -> None:
        """Run a round of probes and schedule the next."""
        urgent = self._deps.holder.schedule.was_broadcast
        self._large = not self._large and not urgent
        self._send_probe_round(large=self._large)
        self._timer = self._deps.loop.call_at(
            self._deps.clock() + (URGENT_INTERVAL_SECONDS if urgent else INTERVAL_SECONDS), self.start
        )

    def on_reply(self, reply: ProbeReply) -> None:
        """Record a store's reply. Large probes that were lost along with small ones say nothing about packet size."""
        self._answered.add(reply.path.store)
        if reply.path.store not in self._deps.outside_pair:
            self.replied_at = self._deps.clock()
        if self._unanswered.pop(reply.path, 0) > 1 and not reply.path.large:
            self._unanswered.pop(reply.path._replace(large=True), None)

    @property
    def has_heard_any(self) -> bool:
        """Whether the store of any other member has replied since this guard started."""
        return bool(self._answered)

    def list_unheard_servers(self) -> set[str]:
        """Return the other servers whose store has not replied since this guard started."""
        return {store for store, _ in self._deps.sockets.paths()} - self._answered - {*self._deps.witnesses}

    def _is_path_lost(self, path: NetworkPath) -> bool:
        return self._unanswered[path] >= LOSS_THRESHOLD and not (
            path.large and self._unanswered[path._replace(large=False)]
        )

    def _send_probe_round(self, *, large: bool) -> None:
        deps = self._deps
        paths = {NetworkPath(store, network, large) for store, network in deps.sockets.paths()}
        current = {(path.store, path.network) for path in paths}
        for obsolete in [path for path in self._unanswered if (path.store, path.network) not in current]:
            del self._unanswered[obsolete]
        lost = frozenset(path for path in self._unanswered if self._is_path_lost(path))
        for path in sorted(paths):
            request = ProbeRequest(deps.node, next(self._numbers), path, lost)
            length = deps.sockets.max_payload(path.store, path.network) if large else 0
            deps.sockets.send_on_path(path.store, path.network, encode(request, deps.cluster, deps.key, length))
            self._unanswered[path] += 1
