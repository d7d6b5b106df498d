"""The nodes that are shutting down, as one primary knows them.

Such a node may lose its network before its worker closes the connection. Its replica therefore leaves the in-sync set
while it still acknowledges writes, so that no write has to wait for a timeout.
"""

from collections.abc import Iterable

from hasys.model.coded_messages import msg

MAX_DEPARTURE_SECONDS = 120.0
"""A node that is still there after this time is replicated to again, because its shutdown may have been canceled."""
DEPARTURE_REASON = msg("directory_replica.node_shutting_down", "the node is shutting down")


class Departures:
    """The set of the nodes that have recently begun to shut down."""

    def __init__(self) -> None:
        self._deadlines: dict[str, float] = {}
        self._now = 0.0

    def __contains__(self, node: str) -> bool:
        return self._now < self._deadlines.get(node, self._now)

    def update(self, nodes: Iterable[str]) -> None:
        """Replace the nodes. A node that is named again keeps its deadline."""
        self._deadlines = {node: self._deadlines.get(node, self._now + MAX_DEPARTURE_SECONDS) for node in nodes}

    def advance_time(self, seconds: float) -> None:
        self._now += seconds
