"""What the two roles of a copy share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.port import ReplicaState, ReplicaStatus
from hasys.postgresql.safekeeping import QuarantineWriter
from hasys.postgresql.server import PostgresServer
from hasys.postgresql.settings import ManagedConfig
from hasys.postgresql.writes import WriteProbe


@dataclass
class ReplicaContext:
    """One copy on this node."""

    cluster: PostgresCluster
    node: str
    password: str
    server: PostgresServer
    settings: ManagedConfig
    write_probe: WriteProbe
    quarantine_writer: QuarantineWriter
    on_change: Callable[[], None]
    record_event: Callable[[str, str], None]
    """An event: its reason, and the cause in one line."""
    status: ReplicaStatus = field(default_factory=ReplicaStatus)

    def set_state(self, state: ReplicaState, message: str = "", **fields: object) -> None:
        """Figures that are not named stay, but for those of another state."""
        previous = self.status
        base = previous if previous.state is state else ReplicaStatus(line=previous.line, position=previous.position)
        self.status = base.with_(state=state, message=message, **fields)
        if _reported_fields(previous) != _reported_fields(self.status):
            self.on_change()


def _reported_fields(status: ReplicaStatus) -> tuple[object, ...]:
    return status.state, status.message, status.line, status.partner
