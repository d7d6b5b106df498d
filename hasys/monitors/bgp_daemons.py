"""Query BIRD or FRR through its control socket for established BGP sessions and exported routes.

Only ``show`` commands are sent. hasys never changes the configuration of the daemon.
"""

import ipaddress
import json
import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field
from typing import Any, ClassVar

import anyio
from anyio.abc import ByteStream
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.model.coded_messages import join_texts, msg
from hasys.model.value_class import value_class

TIMEOUT_SECONDS = 5.0
"""The time limit for one reply. It is generous, because an overloaded machine must not cause a failover."""
MAX_REPLY_BYTES = 4 * 1024 * 1024
IP_VERSIONS = (4, 6)

_PROTOCOL_ERRORS = (anyio.BrokenResourceError, anyio.IncompleteRead, anyio.DelimiterNotFound, TimeoutError, ValueError)


@value_class
class BgpState:
    """The result of one query of the daemon."""

    daemon: str = ""
    error: str = ""
    """Why the daemon could not be queried, or ""."""
    sessions: Mapping[int, Sequence[str]] = field(default_factory=dict)
    """The names of the established sessions, by the IP version of the routes that they carry."""
    exported: frozenset[str] = frozenset()
    """Those of the queried addresses for which the daemon sends this machine's own route to a neighbor."""

    def session_problem(self, version: int) -> str:
        """Return why no address of this IP version can be announced, or ""."""
        if self.error or self.sessions.get(version):
            return self.error
        return msg("bgp.no_session", t"{self.daemon} has no established BGP session for IPv{version}")

    def describe_missing_export(self, address: str) -> str:
        return msg(
            "bgp.not_exported", t"{self.daemon} does not announce {address}; check its export filter ('hasys help bgp')"
        )


class DaemonClient(ABC):
    """A connection to the control socket of a BGP daemon."""

    name: ClassVar[str]

    def __init__(self, stream: ByteStream) -> None:
        self._stream = stream
        self._replies = BufferedByteReceiveStream(stream)

    @abstractmethod
    async def list_sessions(self) -> dict[int, list[str]]:
        """Return the established sessions by IP version. This must be the first call."""

    @abstractmethod
    async def is_exported(self, address: str, sessions: Sequence[str]) -> bool:
        """Return whether a host route that originates on this machine is sent over one of the sessions."""


class BirdClient(DaemonClient):
    """A client for BIRD 2. A reply line begins with a code and a hyphen, or with a space if it repeats the code."""

    name = "BIRD"
    _LAST_LINE = re.compile(r"\d{4} ")
    _ESTABLISHED = re.compile(r"BGP state:\s+Established")
    _CHANNEL_UP = re.compile(r"Channel ipv([46])\n\s+State:\s+UP")

    async def list_sessions(self) -> dict[int, list[str]]:
        await self._read_reply()  # the greeting
        sessions: dict[int, list[str]] = {version: [] for version in IP_VERSIONS}
        for protocol in (await self._run("show protocols all")).split("\n1002-")[1:]:
            if self._ESTABLISHED.search(protocol):
                for version in self._CHANNEL_UP.findall(protocol):
                    sessions[int(version)].append(protocol.split()[0])
        return sessions

    async def is_exported(self, address: str, sessions: Sequence[str]) -> bool:
        prefix = _host_prefix(address)
        for session in sessions:
            if prefix in await self._run(f"show route {prefix} where source != RTS_BGP export '{session}'"):
                return True
        return False

    async def _run(self, command: str) -> str:
        await self._stream.send(command.encode() + b"\n")
        return await self._read_reply()

    async def _read_reply(self) -> str:
        lines: list[str] = []
        with anyio.fail_after(TIMEOUT_SECONDS):
            while not lines or not self._LAST_LINE.match(lines[-1]):
                lines.append((await self._replies.receive_until(b"\n", MAX_REPLY_BYTES)).decode(errors="replace"))
        return "\n".join(lines)


class FrrClient(DaemonClient):
    """A client for the bgpd of FRR. A command ends with a null byte, and a reply with three and a status byte."""

    name = "FRR"

    async def list_sessions(self) -> dict[int, list[str]]:
        summary = await self._run("show bgp summary json")
        return {
            version: [
                name
                for name, peer in summary.get(f"ipv{version}Unicast", {}).get("peers", {}).items()
                if peer.get("state") == "Established"
            ]
            for version in IP_VERSIONS
        }

    async def is_exported(self, address: str, sessions: Sequence[str]) -> bool:
        route = await self._run(f"show bgp ipv{ip_version(address)} unicast {_host_prefix(address)} json")
        return any(
            path.get("sourced") and path.get("bestpath") and (route.get("advertisedTo") or path.get("advertisedTo"))
            for path in route.get("paths", ())
        )

    async def _run(self, command: str) -> dict[str, Any]:
        await self._stream.send(command.encode() + b"\0")
        with anyio.fail_after(TIMEOUT_SECONDS):
            reply = await self._replies.receive_until(b"\0\0\0", MAX_REPLY_BYTES)
            await self._replies.receive_exactly(1)
        # Without a BGP instance, the reply is a sentence.
        return dict(json.loads(reply)) if reply.lstrip().startswith(b"{") else {}


CONTROL_SOCKETS: Mapping[str, type[DaemonClient]] = {"/run/bird/bird.ctl": BirdClient, "/run/frr/bgpd.vty": FrrClient}


async def query_daemon(
    addresses: Collection[str] = (), sockets: Mapping[str, type[DaemonClient]] = CONTROL_SOCKETS
) -> BgpState:
    """Return the sessions of the first daemon that runs, and which of the addresses it exports."""
    for path, client_type in sockets.items():
        try:
            async with await anyio.connect_unix(path) as stream:
                client = client_type(stream)
                sessions = await client.list_sessions()
                exported = [a for a in addresses if await client.is_exported(a, sessions[ip_version(a)])]
                return BgpState(client.name, "", sessions, frozenset(exported))
        except FileNotFoundError, ConnectionRefusedError:
            continue
        except PermissionError:
            error = msg("bgp.socket_denied", t"no permission to open {path}; run this as root")
        except (OSError, *_PROTOCOL_ERRORS):
            error = msg("bgp.no_response", "{daemon} does not respond at {path}", daemon=client_type.name, path=path)
        return BgpState(client_type.name, error)
    paths = join_texts(", ", sockets)
    return BgpState(error=msg("bgp.no_daemon", t"neither BIRD nor FRR is running (tried {paths})"))


def ip_version(address: str) -> int:
    return 6 if ":" in address else 4


def _host_prefix(address: str) -> str:
    return str(ipaddress.ip_network(address))
