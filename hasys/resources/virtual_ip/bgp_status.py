"""What the driver of a BGP address needs to know of the BGP daemon. :mod:`hasys.monitors.bgp_monitor` provides it."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol


class ExportStatus(Protocol):
    """The export state of an address that this node holds."""

    is_pending: bool
    problem: str
    needs_route: bool


class BgpStatus(Protocol):
    """The state of the sessions and exports of the node's BGP daemon."""

    async def find_session_problem(self, address: str) -> str:
        """Return why this node could not announce the address, or ""."""

    def watch(self, address: str, on_change: Callable[[], None]) -> AbstractContextManager[ExportStatus]:
        """Check the export of an address while the context is active, and call ``on_change`` when it changes."""
