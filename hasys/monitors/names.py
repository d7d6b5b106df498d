"""Looks up the name of a machine apart from asking it: a name service that is away says nothing of the machine."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Sequence

import anyio

from hasys.monitors.port import CheckResult
from hasys.monitors.threads import PreviousCallHung, ThreadRunner


class ResolutionError(Exception):
    """The name has no address now; the text says why."""

    @property
    def result(self) -> CheckResult:
        """What a look has seen that got no further."""
        return CheckResult(f"{self}; with an address no name service is needed", inconclusive=True)


class HostResolver:
    """A machine by its name or address."""

    def __init__(self, host: str, thread: ThreadRunner, timeout: float) -> None:
        """``timeout``: seconds that the name service gets."""
        self.host = host
        self._thread = thread
        self._timeout = timeout

    async def resolve(self) -> Sequence[str]:
        """In the order in which they should be tried, at least one. Raises :class:`ResolutionError`."""
        with contextlib.suppress(ValueError):
            return [str(ipaddress.ip_address(self.host))]
        try:
            with anyio.fail_after(self._timeout):
                records = await self._thread.call(self._getaddrinfo, self.host)
        except (TimeoutError, PreviousCallHung):
            raise ResolutionError(f"the name {self.host} was not resolved within {self._timeout:g} s") from None
        except (OSError, UnicodeError) as e:
            raise ResolutionError(
                f"the name {self.host} cannot be resolved ({getattr(e, 'strerror', '') or e})"
            ) from None
        return list(dict.fromkeys(str(address[0]) for *_, address in records))

    def _getaddrinfo(self) -> list[tuple[object, object, object, str, tuple[object, ...]]]:
        return socket.getaddrinfo(self.host, None, type=socket.SOCK_STREAM)  # type: ignore[return-value]
