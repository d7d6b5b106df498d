"""Resolve host names separately from checking the host, because a DNS outage says nothing about the host."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Sequence

import anyio

from hasys.model.coded_messages import msg
from hasys.monitors.base import CheckResult
from hasys.monitors.threads import PreviousCallHung, SerialThreadRunner


class ResolutionError(Exception):
    """The host name cannot be resolved at present. The message gives the reason."""

    @property
    def result(self) -> CheckResult:
        """The inconclusive result of a check that this error prevented."""
        return CheckResult(
            msg("check.resolution_advice", "{error}; use an IP address to avoid depending on DNS", error=str(self)),
            inconclusive=True,
        )


class HostResolver:
    """Resolves one host, given by name or by address."""

    def __init__(self, host: str, thread: SerialThreadRunner, timeout: float) -> None:
        """Create a resolver that waits at most ``timeout`` seconds for the name service."""
        self.host = host
        self._thread = thread
        self._timeout = timeout

    async def resolve(self) -> Sequence[str]:
        """Return at least one address, in the order in which to try them. Raises :class:`ResolutionError`."""
        with contextlib.suppress(ValueError):
            return [str(ipaddress.ip_address(self.host))]
        try:
            with anyio.fail_after(self._timeout):
                records = await self._thread.call(self._getaddrinfo, self.host)
        except (TimeoutError, PreviousCallHung):
            raise ResolutionError(
                msg(
                    "check.resolution_timeout",
                    "resolving {host} timed out after {seconds:g} s",
                    host=self.host,
                    seconds=self._timeout,
                )
            ) from None
        except (OSError, UnicodeError) as e:
            raise ResolutionError(
                msg(
                    "check.resolution_failed",
                    "cannot resolve {host} ({error})",
                    host=self.host,
                    error=getattr(e, "strerror", "") or e,
                )
            ) from None
        return list(dict.fromkeys(str(address[0]) for *_, address in records))

    def _getaddrinfo(self) -> list[tuple[object, object, object, str, tuple[object, ...]]]:
        return socket.getaddrinfo(self.host, None, type=socket.SOCK_STREAM)  # type: ignore[return-value]
