"""Send datagrams through the router, and receive the datagrams of the ``gateway`` policy from every network.

The protocol is in docs/development/decisions/0046.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class RouterLink(Protocol):
    """The guard's access to the router. No method blocks or raises."""

    @property
    def router_mac(self) -> bytes:
        """The MAC address to which frames are sent, or six zero bytes while there is none."""

    @property
    def problem(self) -> str:
        """Why no frame can be sent to the router, or ""."""

    def open(self, on_datagram: Callable[[bytes], None]) -> None:
        """Start to pass the payload of each received heartbeat and echo to ``on_datagram``, in order of arrival."""

    def maintain(self, now: float, *, may_change_router: bool) -> None:
        """Find the interface and the router if they are not known. Call this before each heartbeat.

        A known :attr:`router_mac` changes only in a call with ``may_change_router``.
        """

    def send_to_peer(self, payload: bytes) -> bool:
        """Send a datagram to the peer through the router, and return whether the kernel accepted it."""

    def send_to_self(self, payload: bytes) -> None:
        """Send a datagram to this node through the router."""

    def close(self) -> None: ...
