"""Acknowledgements, with which a user takes responsibility for an event and for the current problem of a group.

An acknowledged group no longer asks for attention. The acknowledgement lapses when the group's condition gets worse or
when the group recovers, so a later problem asks for attention again.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

import sqlalchemy as sa

from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.cluster_state import GroupAcknowledgement
from hasys.manager.database import Database
from hasys.manager.database.tables import EVENT_ACKNOWLEDGEMENTS, EVENTS, GROUP_ACKNOWLEDGEMENTS
from hasys.manager.history.search_index_tokenizer import event_group
from hasys.manager.services.login import timestamp_from_seconds
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Unavailable
from hasys.v1 import objects_pb2 as objects

SYNC_INTERVAL_SECONDS = 1.0
"""How often lapsed acknowledgements are removed from the database."""


class AcknowledgementStore:
    """Holds users' acknowledgements of events and group problems in memory, and persists them in the database."""

    def __init__(self, database: Database, clusters: ClusterRegistry, clock: Callable[[], float]) -> None:
        self._database = database
        self._clusters = clusters
        self._clock = clock
        self._by_event: dict[int, pb.Acknowledgement] = {}
        self._stored: dict[str, dict[str, GroupAcknowledgement]] = {}
        """The group acknowledgements that are in the database, by cluster and group."""
        self._restored: set[str] = set()
        """The clusters whose in-memory state has received the stored acknowledgements."""

    def get(self, event_id: int) -> pb.Acknowledgement | None:
        """Return the acknowledgement of the event with this ID in the event store, or None."""
        return self._by_event.get(event_id)

    async def load(self) -> None:
        """Load the acknowledgements of the previous run, and delete those of events that have expired."""

        def read(connection: sa.Connection) -> tuple[list[sa.Row[tuple[object, ...]]], ...]:
            connection.execute(
                sa.delete(EVENT_ACKNOWLEDGEMENTS).where(EVENT_ACKNOWLEDGEMENTS.c.event.not_in(sa.select(EVENTS.c.id)))
            )
            connection.execute(
                sa.delete(GROUP_ACKNOWLEDGEMENTS).where(
                    GROUP_ACKNOWLEDGEMENTS.c.event.not_in(sa.select(EVENT_ACKNOWLEDGEMENTS.c.event))
                )
            )
            groups = sa.select(GROUP_ACKNOWLEDGEMENTS, EVENTS.c.event.label("body")).join(
                EVENTS, EVENTS.c.id == GROUP_ACKNOWLEDGEMENTS.c.event
            )
            return tuple([*connection.execute(query)] for query in (sa.select(EVENT_ACKNOWLEDGEMENTS), groups))

        events, groups = await self._database.transact(read)
        for row in events:
            self._by_event[row.event] = pb.Acknowledgement(
                person=row.person, time=timestamp_from_seconds(row.time), word=row.word, event=row.name
            )
        for row in groups:
            self._stored.setdefault(row.cluster, {})[row.group] = GroupAcknowledgement(
                row.event, row.level, self._by_event[row.event], not event_group(objects.Event.FromString(row.body))
            )

    async def put(
        self, event_id: int, event: objects.Event, user_name: str, comment: str, cluster: str, groups: Iterable[str]
    ) -> pb.Acknowledgement:
        """Acknowledge an event, and the current problem of each of ``groups`` that has one."""
        now, event_name = self._clock(), event.metadata.name
        acknowledgement = pb.Acknowledgement(
            person=user_name, time=timestamp_from_seconds(now), word=comment, event=event_name
        )
        row = {"event": event_id, "person": user_name, "time": now, "word": comment, "name": event_name}

        def write(connection: sa.Connection) -> None:
            connection.execute(sa.delete(EVENT_ACKNOWLEDGEMENTS).where(EVENT_ACKNOWLEDGEMENTS.c.event == event_id))
            connection.execute(sa.insert(EVENT_ACKNOWLEDGEMENTS).values(row))

        await self._database.transact(write)
        self._by_event[event_id] = acknowledgement
        state = self._clusters.find(cluster).state
        for group in groups:
            state.acknowledge_group_problem(group, event_id, acknowledgement, is_shared=not event_group(event))
        await self._restore_and_save_changes()
        self._clusters.notify_change()
        return acknowledgement

    async def delete(self, event_id: int, cluster: str) -> None:
        """Withdraw the acknowledgement of an event, so that the event and its groups ask for attention again."""
        if event_id not in self._by_event:
            return
        state = self._clusters.find(cluster).state
        for group, acknowledgement in list(state.acknowledgements.items()):
            if acknowledgement.event_id == event_id:
                state.acknowledge_group_problem(group, 0, None)
        await self._restore_and_save_changes()
        statement = sa.delete(EVENT_ACKNOWLEDGEMENTS).where(EVENT_ACKNOWLEDGEMENTS.c.event == event_id)
        await self._database.transact(lambda connection: connection.execute(statement))
        del self._by_event[event_id]
        self._clusters.notify_change()

    async def run(self) -> None:
        """Persist the lapse of acknowledgements whose group has recovered or got worse, until cancelled.

        After a restart, a lapse could no longer be detected.
        """
        while True:
            with suppress(Unavailable):  # the event recorder reports a failing database
                await self._restore_and_save_changes()
            await asyncio.sleep(SYNC_INTERVAL_SECONDS)

    async def _restore_and_save_changes(self) -> None:
        """Restore the stored acknowledgements into new clusters, and write those that have changed."""
        for cluster in self._clusters:
            stored = self._stored.get(cluster.id, {})
            if cluster.id not in self._restored:
                self._restored.add(cluster.id)
                cluster.state.restore_acknowledgements(stored)
            current = dict(cluster.state.acknowledgements)
            if current == stored:
                continue
            await self._database.transact(
                lambda connection, key=cluster.id, current=current: _replace_rows(connection, key, current)  # type: ignore[misc]
            )
            self._stored[cluster.id] = current


def _replace_rows(connection: sa.Connection, cluster: str, by_group: dict[str, GroupAcknowledgement]) -> None:
    connection.execute(sa.delete(GROUP_ACKNOWLEDGEMENTS).where(GROUP_ACKNOWLEDGEMENTS.c.cluster == cluster))
    rows = [
        {"cluster": cluster, "group": group, "event": entry.event_id, "level": entry.level}
        for group, entry in by_group.items()
    ]
    if rows:
        connection.execute(sa.insert(GROUP_ACKNOWLEDGEMENTS), rows)
