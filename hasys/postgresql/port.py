"""What a copy needs of the group and its store, and what it says of itself."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Protocol

from hasys.model.copies import Change, ReplicaRecord


class ReplicaRecordStore(Protocol):
    """The store's record of the copies, as one run of the group sees it."""

    @property
    def record(self) -> ReplicaRecord:
        """The newest that this node knows; may be old. Once :meth:`apply` was answered, by a refusal too, it is at
        least as new as that answer."""
        ...

    @property
    def epoch(self) -> int:
        """Of this run of the group."""
        ...

    async def apply(self, change: Change) -> ReplicaRecord:
        """Ask for a change, on the generation of :attr:`record`. Raises ``Refused``: the store said no. Any other
        ``HasysError``: no answer, so it may yet happen; whoever asks again until there is an answer knows."""
        ...


@dataclass(frozen=True, slots=True)
class Peer:
    """Another node of the group."""

    name: str
    host: str
    """Its address, where its copy listens at the same port as here; several have commas between them."""
    is_remote: bool = False
    """At another site, where the group goes by an operator's word alone: the partner only if there is no other."""
    is_destination: bool = False
    """A planned move is about to go to this node, so its replica becomes the synchronous standby."""


class ReplicaState(StrEnum):
    """Of a node's copy."""

    STOPPED = "Stopped"
    """Not running, and nobody asked for more; or it ended in order."""
    CRASHED = "Crashed"
    """It ended by itself."""
    COPYING = "Copying"
    """It is being made anew from the primary."""
    REWINDING = "Rewinding"
    """What nobody confirmed is taken out of it."""
    STARTING = "Starting"
    """It recovers, or looks for the primary; its position and the rest tell how far it is."""
    FOLLOWING = "Following"
    """It streams, and may not take over."""
    IN_SYNC = "InStep"
    """It is the partner: has everything that was confirmed, and may take over."""
    PROMOTING = "Promoting"
    """On its way to be the primary: confirms nothing yet."""
    PRIMARY = "Primary"
    """It confirms commits."""
    BROKEN = "Broken"
    """It does not go on by itself; the message says why and what to do."""


@dataclass(frozen=True, slots=True)
class ReplicaStatus:
    """How a copy is. ``told`` of :class:`hasys.postgresql.copy.PostgresReplica` is called when the first four differ; the figures
    are renewed each second, and are there to be read."""

    state: ReplicaState = ReplicaState.STOPPED
    message: str = ""
    """One line for people: why it is so, or what is being waited for."""
    line: int = 0
    """The timeline that it is on; 0: not known yet."""
    partner: str = ""
    """Of a primary: the node whose copy has every confirmed commit; empty: none."""
    position: int = 0
    """Up to where its log is on disk, in bytes."""
    rest: int = 0
    """Of a standby: bytes that it has and still has to replay before it could take over."""
    rate: float = 0.0
    """Bytes that it replays, or copies, in a second."""
    lag: int = 0
    """Of a standby: bytes that the primary has written and that are not here yet."""
    behind: float = 0.0
    """Of a standby: how old its data are, in seconds."""
    copied: int = 0
    """Bytes that have arrived of a copy that is being made."""
    size: int = 0
    """Bytes that it will have."""

    def with_(self, **changes: object) -> ReplicaStatus:
        return replace(self, **changes)  # type: ignore[arg-type]
