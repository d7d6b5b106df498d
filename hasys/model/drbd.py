"""What DRBD says of a replicated volume, as text and as values. Pure.

Two kinds of kernels: one with DRBD 8.4 (that of Debian 12, for one) says everything in ``/proc/drbd``; one with DRBD 9
says there which version it is and leaves the rest to ``drbdsetup status --json``. Sources: DRBD 8.4 user's guide,
"Status information in /proc/drbd"; drbdsetup-9.0(8); the fields of the JSON as drbd-utils 9 prints them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from hasys.model.errors import HasysError

PRIMARY, UP_TO_DATE = "Primary", "UpToDate"
STAND_ALONE = "StandAlone"
"""No connection, and none is tried: after a split brain, or because somebody asked for it."""
FAILED_DISK_STATES = frozenset(("Diskless", "Failed"))
"""States of a local disk that do not get better by waiting."""
_DISCONNECTED_STATES = frozenset((
    STAND_ALONE, "Disconnecting", "Unconnected", "Timeout", "BrokenPipe", "NetworkFailure", "ProtocolError",
    "TearDown", "WFConnection", "Connecting", "WFReportParams",
))  # fmt: skip
"""States of a connection that is none. DRBD 8.4 has one word for the connection and for what goes on over it."""
_VERSION = re.compile(r"^version: ([0-9]{1,3})\.", re.ASCII | re.MULTILINE)
_MINOR = re.compile(r"^ *([0-9]{1,7}): cs:(.*)$", re.ASCII | re.MULTILINE)
_STATES = re.compile(
    r"([A-Za-z]{1,32}) ro:([A-Za-z]{1,32})/([A-Za-z]{1,32}) ds:([A-Za-z]{1,32})/([A-Za-z]{1,32})"
    r" ([ABC]?) *(s?)",
    re.ASCII,
)
_PEER_NAME = re.compile(r'^\s*_name\s+"?([^";\n]*)"?;', re.ASCII | re.MULTILINE)
_PROTOCOL = re.compile(r"^\s*protocol\s+([ABC]);", re.ASCII | re.MULTILINE)
_NO_QUORUM = "writes are blocked because DRBD has no quorum"
_SUSPENDED = "writes are blocked because DRBD has suspended I/O"
_OUT_OF_SYNC = re.compile(r" oos:([0-9]{1,16})\b", re.ASCII)
_FINISH = re.compile(r"\tfinish: ([0-9]{1,9}):([0-9]{2}):([0-9]{2}) ", re.ASCII)
_STATE_NAME = re.compile(r"[A-Za-z]{1,32}", re.ASCII)
_NODE_NAME = re.compile(r"[ -~]{1,128}", re.ASCII)
_MAX_NUMBER = 1 << 53
_STALLED_ESTIMATE = 987654321
"""What drbdsetup estimates when nothing moves."""


class StatusParseError(HasysError):
    """What DRBD said is not understood; the text says where."""


@dataclass(frozen=True, slots=True)
class Peer:
    """The other side of one connection."""

    name: str
    """As drbd.conf names the node; empty: DRBD 8.4 has one peer and does not name it."""
    state: str
    """Of the connection, or of what goes on over it: ``Connected``, ``Established``, ``SyncTarget``, ``StandAlone``."""
    role: str
    disk: str
    out_of_sync: int
    """KiB that are known to differ."""
    client: bool = False
    """It has no disk on purpose: DRBD 9 uses it, or asks it as the third vote. It never has a copy."""
    protocol: str = "C"
    """A and B confirm a write before the other disk has it. For DRBD 9 see :func:`with_protocols`."""
    seconds_left: int | None = field(default=None, compare=False)
    """Seconds until the copies are the same, or compared, as DRBD estimates them. None: nothing goes on."""

    @property
    def is_connected(self) -> bool:
        return self.state not in _DISCONNECTED_STATES

    @property
    def is_in_sync(self) -> bool:
        """It has every write that was confirmed."""
        return self.is_connected and self.disk == UP_TO_DATE and self.protocol == "C"

    def __str__(self) -> str:
        return self.name or "the other node"


@dataclass(frozen=True, slots=True)
class Volume:
    """One replicated device, as this node sees it."""

    role: str
    disk: str
    """State of the local disk: ``UpToDate``, ``Inconsistent``, ``Outdated``, ``Diskless`` ..."""
    size: int
    """KiB; 0: unknown."""
    peers: tuple[Peer, ...]
    blocked: str = ""
    """Why writes currently hang or fail although the disk is healthy; empty if they do not."""

    @property
    def is_primary(self) -> bool:
        return self.role == PRIMARY

    @property
    def replicas(self) -> tuple[Peer, ...]:
        """The peers that keep a copy."""
        return tuple(peer for peer in self.peers if not peer.client)

    @property
    def out_of_sync(self) -> int:
        """KiB by which the peer that differs most is known to differ."""
        return max((peer.out_of_sync for peer in self.replicas), default=0)

    @property
    def percent_in_sync(self) -> float:
        """Percent, beside the peer that differs most. Of a size that is not known: all or nothing."""
        if not self.size:
            return 0.0 if self.out_of_sync else 100.0
        return 100.0 * max(0, self.size - self.out_of_sync) / self.size

    def start_blocker(self) -> str:
        """Why nothing may be started on it now: its data may not be the latest, or are another node's. "" nothing."""
        if self.disk != UP_TO_DATE:
            return f"the local disk is {self.disk}, not {UP_TO_DATE}"
        for peer in self.peers:
            if peer.is_connected and peer.role == PRIMARY:
                return f"{peer} is {PRIMARY}"
            if peer.state == STAND_ALONE and not peer.client:
                return _stand_alone_message(peer)
        return ""

    def replication_problems(self) -> str:
        """What keeps the copies from being the same, without running figures; "" nothing."""
        problems = [self.blocked] if self.blocked else []
        if self.disk != UP_TO_DATE:
            problems.append(f"the local disk is {self.disk}")
        for peer in self.replicas:
            if peer.state == STAND_ALONE:
                problems.append(_stand_alone_message(peer))
            elif not peer.is_connected:
                problems.append(f"not connected to {peer} ({peer.state})")
            elif peer.disk != UP_TO_DATE:
                problems.append(f"the disk of {peer} is {peer.disk} ({peer.state})")
            elif not peer.is_in_sync:
                problems.append(f"protocol {peer.protocol}: {peer} may lack the last writes")
        return "; ".join(problems)


def _stand_alone_message(peer: Peer) -> str:
    return f"{STAND_ALONE}: DRBD gave the connection to {peer} up: a split brain, or it was told to disconnect"


# ---------------------------------------------------------------- texts
def major_version(text: str) -> int:
    """Of DRBD in this kernel, by ``/proc/drbd``. Raises :class:`StatusParseError`."""
    match = _VERSION.search(text)
    if match is None:
        raise StatusParseError("/proc/drbd does not tell its version")
    return int(match[1])


def from_proc(text: str, minor: int, size: int) -> Volume | None:
    """The device of that minor number in ``/proc/drbd`` of DRBD 8.4; None: it is not up. ``size``: KiB, 0 unknown.
    Raises :class:`StatusParseError`."""
    blocks = list(_MINOR.finditer(text))
    for index, block in enumerate(blocks):
        if int(block[1]) != minor:
            continue
        if block[2].strip() == "Unconfigured":
            return None
        states = _STATES.match(block[2])
        end = blocks[index + 1].start() if index + 1 < len(blocks) else len(text)
        oos_match = _OUT_OF_SYNC.search(text, block.end(), end)
        if states is None or oos_match is None:
            raise StatusParseError(f"/proc/drbd says of minor {minor} what is not understood")
        connection, role, peer_role, disk, peer_disk, protocol, suspended = states.groups()
        out_of_sync = min(int(oos_match[1]), _MAX_NUMBER)
        finish = _FINISH.search(text, block.end(), end)
        seconds_left = (
            sum(int(n) * unit for n, unit in zip(finish.groups(), (3600, 60, 1), strict=True)) if finish else None
        )
        peer = Peer(
            "", connection, peer_role, peer_disk, out_of_sync, protocol=protocol or "C", seconds_left=seconds_left
        )
        return Volume(role, disk, size, (peer,), _SUSPENDED if suspended else "")
    return None


def from_json(text: str, resource: str, minor: int) -> Volume | None:
    """The device of that minor number in ``drbdsetup status RESOURCE --json`` of DRBD 9; None: the resource does not
    have it. Raises :class:`StatusParseError`."""
    try:
        status = json.loads(text)
    except (ValueError, RecursionError):
        raise StatusParseError(f"drbdsetup status {resource}: no JSON") from None
    try:
        entry = next((r for r in _as_list(status) if r["name"] == resource), None)
        device = (
            next((d for d in _as_list(entry["devices"]) if _get_number(d, "minor") == minor), None) if entry else None
        )
        if entry is None or device is None:
            return None
        volume = _get_number(device, "volume")
        peers = tuple(_parse_peer(c, p) for c in _as_list(entry["connections"]) for p in _peer_devices(c, volume))
        blocked = _NO_QUORUM if device.get("quorum") is False else _SUSPENDED if entry.get("suspended") is True else ""
        return Volume(
            _get_state(entry, "role"), _get_state(device, "disk-state"), _get_number(device, "size", 0), peers, blocked
        )
    except (KeyError, TypeError, ValueError):
        raise StatusParseError(f"drbdsetup status {resource}: not understood") from None


def with_protocols(volume: Volume, show_output: str) -> Volume:
    """Return the volume with each peer's protocol, which DRBD 9 prints only in ``drbdsetup show RESOURCE``.

    That output omits the default, protocol C. A peer that it does not list cannot be taken for synchronous.
    """
    protocols = {}
    for connection in show_output.split("connection {")[1:]:
        if name := _PEER_NAME.search(connection):
            protocol = _PROTOCOL.search(connection)
            protocols[name[1]] = protocol[1] if protocol else "C"
    peers = tuple(replace(peer, protocol=protocols.get(peer.name, "unknown")) for peer in volume.peers)
    return replace(volume, peers=peers)


def _peer_devices(connection: Mapping[str, Any], volume: int) -> list[Mapping[str, Any]]:
    """What a connection says of a volume; one that never came about says nothing of any."""
    devices = [device for device in _as_list(connection["peer_devices"]) if _get_number(device, "volume") == volume]
    return devices or [{}]


def _parse_peer(connection: Mapping[str, Any], device: Mapping[str, Any]) -> Peer:
    name, state = connection["name"], _get_state(connection, "connection-state")
    if not isinstance(name, str) or not _NODE_NAME.fullmatch(name):
        raise ValueError
    if state == "Connected":
        state = _get_state(device, "replication-state", state)
    disk = _get_state(device, "peer-disk-state", "DUnknown")
    out_of_sync, client = _get_number(device, "out-of-sync", 0), device.get("peer-client") is True
    estimate = _get_number(device, "estimated-seconds-to-finish", _MAX_NUMBER)
    return Peer(
        name,
        state,
        _get_state(connection, "peer-role"),
        disk,
        out_of_sync,
        client,
        seconds_left=estimate if estimate < _STALLED_ESTIMATE else None,
    )


def _as_list(value: Any) -> list[Mapping[str, Any]]:
    if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
        raise TypeError
    return value


def _get_state(entry: Mapping[str, Any], key: str, default: str | None = None) -> str:
    value = entry[key] if default is None else entry.get(key, default)
    if not isinstance(value, str) or not _STATE_NAME.fullmatch(value):
        raise ValueError
    return value


def _get_number(entry: Mapping[str, Any], key: str, default: int | None = None) -> int:
    value = entry[key] if default is None else entry.get(key, default)
    if type(value) is not int or not 0 <= value <= _MAX_NUMBER:
        raise ValueError
    return value
