"""Parse the status that DRBD reports for a replicated volume. This module performs no I/O.

DRBD 8.4 (in the kernel of Debian 12, for example) reports everything in ``/proc/drbd``. DRBD 9 reports only its version
there and the rest through ``drbdsetup status --json``.

Sources: the DRBD 8.4 user's guide, "Status information in /proc/drbd"; drbdsetup-9.0(8); the JSON fields as drbd-utils
9 prints them.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import field, replace
from typing import Any

from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.model.value_class import value_class

PRIMARY, UP_TO_DATE = "Primary", "UpToDate"
CONSISTENT = "Consistent"
"""With a fencing policy, the state of a disk that was up to date and has not met its peer since it was attached."""
OUTDATED = "Outdated"
"""With a fencing policy, the state of a disk that was disconnected cleanly from a Primary."""
STAND_ALONE = "StandAlone"
"""The state in which DRBD is not connected and does not try to connect, after a split brain or a manual disconnect."""
FAILED_DISK_STATES = frozenset(("Diskless", "Failed"))
"""The states of a local disk that do not recover by themselves."""
_DISCONNECTED_STATES = frozenset((
    STAND_ALONE, "Disconnecting", "Unconnected", "Timeout", "BrokenPipe", "NetworkFailure", "ProtocolError",
    "TearDown", "WFConnection", "Connecting", "WFReportParams",
))  # fmt: skip
"""The states in which there is no connection.

DRBD 8.4 uses one field for both the connection and the replication state.
"""
_VERSION = re.compile(r"^version: ([0-9]{1,3})\.", re.ASCII | re.MULTILINE)
_MINOR = re.compile(r"^ *([0-9]{1,7}): cs:(.*)$", re.ASCII | re.MULTILINE)
_STATES = re.compile(
    r"([A-Za-z]{1,32}) ro:([A-Za-z]{1,32})/([A-Za-z]{1,32}) ds:([A-Za-z]{1,32})/([A-Za-z]{1,32})"
    r" ([ABC]?) *(s?)",
    re.ASCII,
)
_PEER_NAME = re.compile(r'^\s*_name\s+"?([^";\n]*)"?;', re.ASCII | re.MULTILINE)
_PROTOCOL = re.compile(r"^\s*protocol\s+([ABC]);", re.ASCII | re.MULTILINE)
_NO_QUORUM = msg("drbd_status.no_quorum", "writes are blocked because DRBD has no quorum")
_SUSPENDED = msg("drbd_status.suspended", "writes are blocked because DRBD has suspended I/O")
_OUT_OF_SYNC = re.compile(r" oos:([0-9]{1,16})\b", re.ASCII)
_FINISH = re.compile(r"\tfinish: ([0-9]{1,9}):([0-9]{2}):([0-9]{2}) ", re.ASCII)
_STATE_NAME = re.compile(r"[A-Za-z]{1,32}", re.ASCII)
_NODE_NAME = re.compile(r"[ -~]{1,128}", re.ASCII)
_MAX_NUMBER = 1 << 53
_STALLED_ESTIMATE = 987654321
"""The number of seconds that drbdsetup estimates when there is no progress."""


class StatusParseError(HasysError):
    """DRBD's output could not be parsed. The message says which output."""


@value_class
class Peer:
    """The remote end of one DRBD connection."""

    name: str
    """The node's name in drbd.conf. Empty for DRBD 8.4, which has a single, unnamed peer."""
    state: str
    """The connection or replication state, such as ``Connected``, ``Established``, ``SyncTarget`` or ``StandAlone``."""
    role: str
    disk: str
    out_of_sync: int
    """The amount of data known to differ, in KiB."""
    client: bool = False
    """Whether the peer is intentionally diskless, as a DRBD 9 client or quorum tiebreaker. It never has a replica."""
    protocol: str = "C"
    """The replication protocol. A and B acknowledge a write before the peer's disk has it.

    For DRBD 9, see :func:`with_peer_protocols`.
    """
    seconds_left: int | None = field(default=None, compare=False)
    """DRBD's estimate of the time until the resync or verification ends. None if neither is in progress."""

    @property
    def is_connected(self) -> bool:
        return self.state not in _DISCONNECTED_STATES

    @property
    def is_in_sync(self) -> bool:
        """Whether the peer has every acknowledged write."""
        return self.is_connected and self.disk == UP_TO_DATE and self.protocol == "C"

    def __str__(self) -> str:
        return self.name or msg("drbd_status.unnamed_peer", "the other node")


@value_class
class Volume:
    """One replicated device, as seen from this node."""

    role: str
    disk: str
    """The state of the local disk, such as ``UpToDate``, ``Inconsistent``, ``Outdated`` or ``Diskless``."""
    size: int
    """The size in KiB, or 0 if it is unknown."""
    peers: tuple[Peer, ...]
    blocked: str = ""
    """Why writes currently hang or fail although the disk is healthy; empty if they do not."""

    @property
    def is_primary(self) -> bool:
        return self.role == PRIMARY

    @property
    def replicas(self) -> tuple[Peer, ...]:
        """The peers that store a replica."""
        return tuple(peer for peer in self.peers if not peer.client)

    @property
    def out_of_sync_kib(self) -> int:
        """The amount of data known to differ from the most outdated peer, in KiB."""
        return max((peer.out_of_sync for peer in self.replicas), default=0)

    @property
    def percent_in_sync(self) -> float:
        """The percentage of data that is in sync with the most outdated peer. It is 0 or 100 if the size is unknown."""
        if not self.size:
            return 0.0 if self.out_of_sync_kib else 100.0
        return 100.0 * max(0, self.size - self.out_of_sync_kib) / self.size

    def start_blocker(self, *, may_be_consistent: bool = False, may_stand_alone: bool = False) -> str:
        """Return why nothing may start on this volume now, or "" if there is no obstacle.

        The local data may be outdated, or another node may be using the volume. If ``may_be_consistent`` is true, a
        ``Consistent`` disk without a peer counts as up to date, as it does for DRBD without a fencing policy. If
        ``may_stand_alone`` is true, the caller knows which side of a split brain has the latest data: this one.
        """
        is_alone = not any(peer.is_connected for peer in self.peers)
        if self.disk != UP_TO_DATE and not (may_be_consistent and is_alone and self.disk == CONSISTENT):
            return msg(
                "drbd_status.local_disk_not_up_to_date",
                "the local disk is {disk}, not {expected}",
                disk=self.disk,
                expected=UP_TO_DATE,
            )
        for peer in self.peers:
            if peer.is_connected and peer.role == PRIMARY:
                return msg("drbd_status.peer_primary", "{peer} is {primary}", peer=str(peer), primary=PRIMARY)
            if peer.state == STAND_ALONE and not (peer.client or may_stand_alone):
                return _stand_alone_message(peer)
        return ""

    def replication_problems(self) -> str:
        """Describe what keeps the replicas from being in sync, or return "". The text has no changing numbers."""
        problems = [self.blocked] if self.blocked else []
        if self.disk != UP_TO_DATE:
            problems.append(msg("drbd_status.local_disk_state", t"the local disk is {self.disk}"))
        for peer in self.replicas:
            if peer.state == STAND_ALONE:
                problems.append(_stand_alone_message(peer))
            elif not peer.is_connected:
                problems.append(
                    msg(
                        "drbd_status.peer_disconnected",
                        "not connected to {peer} ({connection})",
                        peer=str(peer),
                        connection=peer.state,
                    )
                )
            elif peer.disk != UP_TO_DATE:
                problems.append(
                    msg(
                        "drbd_status.peer_disk_state",
                        "the disk of {peer} is {disk} ({connection})",
                        peer=str(peer),
                        disk=peer.disk,
                        connection=peer.state,
                    )
                )
            elif not peer.is_in_sync:
                problems.append(
                    msg(
                        "drbd_status.peer_asynchronous",
                        "protocol {protocol}: {peer} may lack the latest writes",
                        protocol=peer.protocol,
                        peer=str(peer),
                    )
                )
        return join_texts("; ", problems)


def explain_missed_writes(node: str, peer: str) -> str:
    """Return why a node must not start alone after it has served from its peer's disk."""
    return msg("drbd_status.missed_writes", t"the disk of {node} had failed, so only {peer} has the writes since then")


def _stand_alone_message(peer: Peer) -> str:
    return msg(
        "drbd_status.stand_alone",
        "{connection}: DRBD dropped the connection to {peer} because of a split brain or a disconnect command",
        connection=STAND_ALONE,
        peer=str(peer),
    )


# ---------------------------------------------------------------- parsing
def major_version(text: str) -> int:
    """Return DRBD's major version from the text of ``/proc/drbd``. Raise :class:`StatusParseError` if it has none."""
    match = _VERSION.search(text)
    if match is None:
        raise StatusParseError(msg("drbd_status.no_version", "/proc/drbd does not contain a version"))
    return int(match[1])


def parse_proc_drbd(text: str, minor: int, size: int) -> Volume | None:
    """Parse one device from the ``/proc/drbd`` of DRBD 8.4. Return None if the device is not up.

    ``size`` is the device's size in KiB, or 0 if it is unknown. Raise :class:`StatusParseError` on unexpected input.
    """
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
            raise StatusParseError(
                msg("drbd_status.proc_unparsable", t"cannot parse the status of minor {minor} in /proc/drbd")
            )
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
    """Parse one device from the output of ``drbdsetup status RESOURCE --json`` of DRBD 9.

    Return None if the resource has no device with this minor number. Raise :class:`StatusParseError` on unexpected
    input.
    """
    try:
        status = json.loads(text)
    except ValueError, RecursionError:
        raise StatusParseError(
            msg("drbd_status.not_json", t"drbdsetup status {resource}: the output is not JSON")
        ) from None
    try:
        entry = next((r for r in _require_dict_list(status) if r["name"] == resource), None)
        device = (
            next((d for d in _require_dict_list(entry["devices"]) if _get_number(d, "minor") == minor), None)
            if entry
            else None
        )
        if entry is None or device is None:
            return None
        volume = _get_number(device, "volume")
        peers = tuple(
            _parse_peer(c, p) for c in _require_dict_list(entry["connections"]) for p in _peer_devices(c, volume)
        )
        blocked = _NO_QUORUM if device.get("quorum") is False else _SUSPENDED if entry.get("suspended") is True else ""
        return Volume(
            _get_state(entry, "role"), _get_state(device, "disk-state"), _get_number(device, "size", 0), peers, blocked
        )
    except KeyError, TypeError, ValueError:
        raise StatusParseError(
            msg("drbd_status.json_unparsable", t"drbdsetup status {resource}: cannot parse the output")
        ) from None


def with_peer_protocols(volume: Volume, show_output: str) -> Volume:
    """Return the volume with each peer's protocol, which DRBD 9 prints only in ``drbdsetup show RESOURCE``.

    That output omits the default, protocol C. A peer that the output does not list cannot be assumed to be synchronous.
    """
    protocols = {}
    for connection in show_output.split("connection {")[1:]:
        if name := _PEER_NAME.search(connection):
            protocol = _PROTOCOL.search(connection)
            protocols[name[1]] = protocol[1] if protocol else "C"
    peers = tuple(replace(peer, protocol=protocols.get(peer.name, "unknown")) for peer in volume.peers)
    return replace(volume, peers=peers)


def _peer_devices(connection: Mapping[str, Any], volume: int) -> list[Mapping[str, Any]]:
    """Return a connection's entries for a volume. A connection that was never established gets one empty entry."""
    devices = [
        device for device in _require_dict_list(connection["peer_devices"]) if _get_number(device, "volume") == volume
    ]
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


def _require_dict_list(value: Any) -> list[Mapping[str, Any]]:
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
