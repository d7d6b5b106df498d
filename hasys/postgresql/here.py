"""What the two roles of a copy share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from hasys.postgresql.cluster import Cluster
from hasys.postgresql.port import Standing, State
from hasys.postgresql.safekeeping import Safekeeper
from hasys.postgresql.server import Server
from hasys.postgresql.settings import Settings
from hasys.postgresql.writes import Writes


@dataclass
class Here:
    """One copy on this node."""

    cluster: Cluster
    node: str
    password: str
    server: Server
    settings: Settings
    writes: Writes
    safekeeper: Safekeeper
    told: Callable[[], None]
    record: Callable[[str, str], None]
    """An event: its reason, and the cause in one line."""
    standing: Standing = field(default_factory=Standing)

    def become(self, state: State, message: str = "", **figures: object) -> None:
        """Figures that are not named stay, but for those of another state."""
        before = self.standing
        base = before if before.state is state else Standing(line=before.line, position=before.position)
        self.standing = base.with_(state=state, message=message, **figures)
        if _said(before) != _said(self.standing):
            self.told()


def _said(standing: Standing) -> tuple[object, ...]:
    return standing.state, standing.message, standing.line, standing.partner
