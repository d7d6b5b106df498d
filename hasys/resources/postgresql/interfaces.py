"""The interfaces that a replica needs from its group and the store, and the status that it reports."""

from dataclasses import replace
from enum import StrEnum
from typing import Protocol

import anyio

from hasys.model.database_replica_record import Change, ReplicaRecord
from hasys.model.errors import HasysError, Refused
from hasys.model.value_class import value_class

RETRY_SECONDS = 0.1
"""The delay before a request to the store is retried."""


class ReplicaRecordStore(Protocol):
    """Access to the store's replica record during one run of the group."""

    @property
    def record(self) -> ReplicaRecord:
        """The newest record that this node knows, which may be stale.

        After the store has answered :meth:`apply`, even with a refusal, the record is at least as new as that answer.
        """
        ...

    @property
    def epoch(self) -> int:
        """The epoch of this run of the group."""
        ...

    async def apply(self, change: Change) -> ReplicaRecord:
        """Request a change, conditional on the generation of :attr:`record`.

        Raise ``Refused`` if the store rejects it. Any other ``HasysError`` means that there was no answer, so the
        change may still take effect. A caller learns the outcome by retrying until it gets an answer.
        """
        ...


@value_class
class Peer:
    """Another node of the group."""

    name: str
    host: str
    """The node's addresses, separated by commas. Its replica listens on the same port as the local one."""
    is_remote: bool = False
    """Whether the node is at another site, to which only an operator moves the group.

    Such a node becomes the synchronous standby only if there is no other candidate.
    """
    is_destination: bool = False
    """Whether a planned move is about to go to this node, so that its replica becomes the synchronous standby."""
    is_lost: bool = False
    """Whether the cluster has declared the node lost."""
    is_sealed: bool = False
    """For the primary that a standby follows, whether the standby must stay disconnected for a failover."""


class ReplicaState(StrEnum):
    """The state of a node's replica. The values are part of the API."""

    STOPPED = "Stopped"
    """The server is not running, because it was not asked to or was stopped gracefully."""
    CRASHED = "Crashed"
    """The server exited by itself."""
    COPYING = "Copying"
    """The replica is being cloned from the primary."""
    REWINDING = "Rewinding"
    """Changes that were never acknowledged are being removed from the replica."""
    STARTING = "Starting"
    """The server is recovering or looking for the primary. ``position`` and ``replay_backlog`` show its progress."""
    FOLLOWING = "Following"
    """The replica streams from the primary, and is not known to have every acknowledged commit."""
    IN_SYNC = "InStep"
    """The replica is the synchronous standby. It has every acknowledged commit and may take over."""
    PROMOTING = "Promoting"
    """The replica is becoming the primary and does not acknowledge commits yet."""
    PRIMARY = "Primary"
    """The replica is the primary and acknowledges commits."""
    BROKEN = "Broken"
    """The replica cannot continue without intervention. The message says why and what to do."""


@value_class
class ReplicaStatus:
    """The status of a replica.

    The ``on_change`` callback of :class:`hasys.resources.postgresql.replica.PostgresReplica` is called when one of the
    first five fields changes. The other fields are metrics that are updated every second and must be polled.
    """

    state: ReplicaState = ReplicaState.STOPPED
    message: str = ""
    """A single line for the user that explains the state or says what the replica is waiting for."""
    timeline: int = 0
    """The current timeline, or 0 if it is not known yet."""
    sync_standby: str = ""
    """For a primary, the nodes of the standbys that may take over, separated by commas, or "" if there are none."""
    commits_waiting_since: float | None = None
    """For a primary whose commits wait for a standby that acknowledges nothing, the monotonic time when that began."""
    position: int = 0
    """The byte position up to which the WAL is on disk."""
    replay_backlog: int = 0
    """For a standby, the bytes of received WAL that it must replay before it could take over."""
    lag: int = 0
    """For a standby, the bytes of WAL that the primary has written and that have not arrived yet."""
    age: float = 0.0
    """For a standby, the age of its data in seconds."""
    has_invalid_settings: bool = False
    """For a broken standby, whether the cause is in its settings and not in its data."""

    def with_(self, **changes: object) -> ReplicaStatus:
        return replace(self, **changes)  # type: ignore[arg-type]


async def update_record_with_retry(store: ReplicaRecordStore, change: Change) -> ReplicaRecord:
    """Send ``change`` until the store answers, and return the new record. Raise ``Refused`` if a rule forbids it.

    Every change is safe to request twice. A refusal because this node's record was outdated is not final: the newer
    record may result from our own request, whose response was lost. The next request is then based on the newer record,
    so the lost request can never take effect later.
    """
    while True:
        generation = store.record.generation
        try:
            return await store.apply(change)
        except Refused:
            if store.record.generation == generation:
                raise
        except HasysError:
            await anyio.sleep(RETRY_SECONDS)
