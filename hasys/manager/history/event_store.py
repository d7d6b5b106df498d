"""The event store: events are written once, found through a full-text index, and deleted when they expire.

The ID of an event is its time in microseconds since 1970, so a search returns the newest events without sorting.

The manager adds its own events about the outages in which a cluster records none. Their names begin with ``m``, and
their sequence numbers are negative, so they say nothing about the completeness of the cluster's events.

An event that a node reports without a leader gets such a name too, which follows from its ID. When it is committed,
only its sequence number is noted, so that the history keeps what users have seen.
"""

import asyncio
import hashlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import sqlalchemy as sa

from hasys.api.schema.internal_commands import is_internal
from hasys.manager.database import Database
from hasys.manager.database.tables import EVENT_TERMS, EVENT_WATERMARKS, EVENTS
from hasys.manager.history import event_selection
from hasys.manager.history.failover_timelines import group_of_lifecycle_event
from hasys.manager.history.search_index_tokenizer import SearchQuery, SearchTerm, event_index_terms, field_term
from hasys.manager.v1.manager_pb2 import EventSelection
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as pb

SEVERITIES = tuple(Severity)
MATCH_ALL = SearchQuery()
_EVENT_NAME = re.compile(r"[em][0-9]{1,18}", re.ASCII)
_IS_FROM_CLUSTER = EVENTS.c.number >= 0
_INTERNAL_GRADE, _INTERNAL_TERM = -1, field_term("reason", "InternalCommand")
"""An internal event is stored with no severity and only this term, so that no other search finds or counts it."""
_BATCH_SIZE = 1_000
"""The maximum number of events in one SQL statement."""
_MAX_PREFIX_EXPANSIONS = 50
"""A prefix is replaced with the indexed terms that it matches if there are at most this many."""


@dataclass(frozen=True, slots=True)
class StoredEvent:
    """An event with its ID in the store and the ID of its cluster."""

    id: int
    cluster: str
    event: pb.Event
    gap_start: int | None
    """If events are missing before this one, the start of that gap in microseconds since 1970."""


@dataclass(frozen=True, slots=True)
class TimeSpan:
    """A half-open range of times, and thus of event IDs, in microseconds since 1970."""

    begin: int = 0
    end: int = 2**62


ALL_TIME = TimeSpan()


class EventStore:
    """Stores and searches the events of all clusters."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._insert_lock = asyncio.Lock()
        """Serializes inserts, so that the checks for unused IDs and for duplicates hold until the commit."""

    # ------------------------------------------------------------ writing
    async def add(self, cluster: str, received: Sequence[pb.Event], since: int = 0) -> int:
        """Store the events that are new and not older than ``since``, and return their number.

        Excluded events are only counted. The operation is atomic. If it raises ``Unavailable``, no event was stored.
        """

        def write(connection: sa.Connection) -> int:
            committed = (event for event in received if event.metadata.name and _event_micros(event) >= since)
            events = sorted(committed, key=_sequence_number)
            existing = _existing_events(connection, cluster, [_sequence_number(event) for event in events])
            new = [event for event in events if (_sequence_number(event), _recorded_micros(event)) not in existing]
            repeated = _find_uncommitted(connection, cluster, new)
            if new := _drop_repeated_after_gap(new, repeated, {number for number, _ in existing}):
                latest: dict[int, int] = {}
                for number, recorded in existing:
                    latest[number] = max(recorded, latest.get(number, 0))
                _insert_events(connection, cluster, new, latest, repeated)
            uncommitted = [event for event in received if not event.metadata.name and _time_micros(event) >= since]
            return sum(event.id not in repeated for event in new) + _insert_uncommitted(
                connection, cluster, uncommitted
            )

        async with self._insert_lock:
            try:
                return await self._database.transact(write)
            except sa.exc.IntegrityError:
                raise Unavailable(
                    msg("manager_database.shared", "another web manager is writing to the same database")
                ) from None

    async def selection(self) -> EventSelection:
        return await self._database.transact(event_selection.read_selection)

    async def set_selection(self, selection: EventSelection) -> None:
        """Set which events are not stored from now on. Raises ``Refused``."""
        event_selection.check_selection(selection)
        await self._database.transact(lambda connection: event_selection.write_selection(connection, selection))

    async def set_watermarks(self, until: dict[str, int]) -> None:
        """Record, for each given cluster, the time up to which all of its events are stored."""

        def write(connection: sa.Connection) -> None:
            connection.execute(sa.delete(EVENT_WATERMARKS).where(EVENT_WATERMARKS.c.cluster.in_(until)))
            connection.execute(
                sa.insert(EVENT_WATERMARKS), [{"cluster": cluster, "until": time} for cluster, time in until.items()]
            )

        if until:
            await self._database.transact(write)

    async def prune(self, before: int, limit: int = 5_000) -> int:
        """Delete events older than ``before`` and return their number. ``limit`` keeps the transaction short."""

        def write(connection: sa.Connection) -> int:
            expired = sa.select(EVENTS.c.id).where(EVENTS.c.id < before).order_by(EVENTS.c.id).limit(limit)
            ids = list(connection.execute(expired).scalars())
            for batch in batched(ids):
                connection.execute(sa.delete(EVENT_TERMS).where(EVENT_TERMS.c.rowid.in_(batch)))
                connection.execute(sa.delete(EVENTS).where(EVENTS.c.id.in_(batch)))
            return len(ids)

        return await self._database.transact(write)

    # ------------------------------------------------------------ reading
    async def find(
        self, search: SearchQuery, span: TimeSpan, limit: int, *, oldest_first: bool = False
    ) -> list[StoredEvent]:
        """Return up to ``limit`` matching events, starting with the newest or, if ``oldest_first``, with the oldest."""

        def read(connection: sa.Connection) -> list[StoredEvent]:
            ids = connection.execute(_select_ids(connection, search, span, oldest_first).limit(limit)).scalars().all()
            rows = [
                row
                for batch in batched(ids)
                for row in connection.execute(sa.select(EVENTS).where(EVENTS.c.id.in_(batch)))
            ]
            return sorted(map(_event_from_row, rows), key=lambda stored: stored.id, reverse=not oldest_first)

        return await self._database.transact(read)

    async def find_by_name(self, cluster: str, name: str) -> StoredEvent | None:
        """Return the cluster's newest event with this name, for example ``e1234``, or None."""
        if not _EVENT_NAME.fullmatch(name):
            return None
        matching = sa.select(EVENTS).where(EVENTS.c.cluster == cluster, EVENTS.c.number == _parse_sequence_number(name))
        query = matching.order_by(EVENTS.c.recorded.desc()).limit(1)
        row = await self._database.transact(lambda connection: connection.execute(query).first())
        return None if row is None else _event_from_row(row)

    async def lifecycle_events(
        self, cluster: str, span: TimeSpan, group: str = "", limit: int = -1, *, newest_first: bool = False
    ) -> list[StoredEvent]:
        """Return the lifecycle events of one group, or of all groups of the cluster if ``group`` is empty.

        The oldest event comes first unless ``newest_first`` is set. A negative ``limit`` means no limit.
        """
        query = sa.select(EVENTS).where(EVENTS.c.cluster == cluster, EVENTS.c.id >= span.begin, EVENTS.c.id < span.end)
        query = query.where(EVENTS.c.story == group if group else EVENTS.c.story.is_not(None))
        query = query.order_by(EVENTS.c.id.desc() if newest_first else EVENTS.c.id)
        query = query.limit(limit) if limit >= 0 else query
        return await self._database.transact(
            lambda connection: [_event_from_row(row) for row in connection.execute(query)]
        )

    async def histogram(self, search: SearchQuery, span: TimeSpan, width: int) -> dict[Severity, dict[int, int]]:
        """Count the matching events by severity and by time bucket.

        Each bucket is ``width`` microseconds wide. Buckets are numbered from the start of the span.
        """

        def read(connection: sa.Connection) -> dict[Severity, dict[int, int]]:
            if search == MATCH_ALL:
                return {
                    severity: _count_severity_per_bucket(connection, span, width, severity) for severity in SEVERITIES
                }
            expanded = _expand_prefixes(connection, search)
            # most events have the lowest severity, so that count is derived from the total
            lowest, *others = SEVERITIES
            counts = {
                severity: _count_matches_per_bucket(
                    connection,
                    replace(expanded, required=(*expanded.required, (SearchTerm(field_term("grade", severity)),))),
                    span,
                    width,
                )
                for severity in others
            }
            totals = _count_matches_per_bucket(connection, expanded, span, width)
            remainder = {
                index: count - sum(buckets.get(index, 0) for buckets in counts.values())
                for index, count in totals.items()
            }
            return {lowest: remainder, **counts}

        return await self._database.transact(read)

    async def stored_time_ranges(self, clusters: Iterable[str]) -> dict[str, tuple[int, int]]:
        """Return, for each cluster that has events, the time of the first one and the time up to which all are
        stored.
        """

        def read(connection: sa.Connection) -> dict[str, tuple[int, int]]:
            watermarks = {row.cluster: row.until for row in connection.execute(sa.select(EVENT_WATERMARKS))}
            ranges = {}
            for cluster in clusters:
                ids = sa.select(EVENTS.c.id).where(EVENTS.c.cluster == cluster, _IS_FROM_CLUSTER).limit(1)
                first = connection.execute(ids.order_by(EVENTS.c.id)).scalar()
                last = connection.execute(ids.order_by(EVENTS.c.id.desc())).scalar()
                if first is not None and last is not None:
                    ranges[cluster] = (first, max(last, watermarks.get(cluster, 0)))
            return ranges

        return await self._database.transact(read)

    async def gaps(self, cluster: str, span: TimeSpan) -> list[tuple[int, int]]:
        """Return the start and end of each gap in the cluster's events that overlaps the span."""
        query = sa.select(EVENTS.c.gap, EVENTS.c.id).where(
            EVENTS.c.cluster == cluster, EVENTS.c.gap.is_not(None), EVENTS.c.id >= span.begin, EVENTS.c.gap < span.end
        )
        return await self._database.transact(
            lambda connection: [(row.gap, row.id) for row in connection.execute(query)]
        )

    async def statistics(self) -> tuple[int, int, int | None]:
        """Return the number of events, the disk usage in bytes, and the time of the oldest event."""

        def read(connection: sa.Connection) -> tuple[int, int, int | None]:
            count, first = connection.execute(sa.select(sa.func.count(), sa.func.min(EVENTS.c.id))).one()
            if connection.dialect.name == "sqlite":
                pages, free, page_size = (
                    int(connection.exec_driver_sql(f"PRAGMA {name}").scalar_one())
                    for name in ("page_count", "freelist_count", "page_size")
                )
                return count, (pages - free) * page_size, first
            size_query = "SELECT pg_total_relation_size('events') + pg_total_relation_size('event_words')"
            return count, int(connection.exec_driver_sql(size_query).scalar_one()), first

        return await self._database.transact(read)


# ---------------------------------------------------------------- writing
def _existing_events(connection: sa.Connection, cluster: str, numbers: Sequence[int]) -> set[tuple[int, int]]:
    """Return the sequence number and recording time of the stored events in the range of the sorted ``numbers``.

    The range includes the event before the first number. Events that were omitted on purpose count as stored.
    """
    if not numbers:
        return set()
    in_range = EVENTS.c.number.between(numbers[0] - 1, numbers[-1])
    query = sa.select(EVENTS.c.number, EVENTS.c.recorded).where(EVENTS.c.cluster == cluster, in_range)
    existing = {(row.number, row.recorded) for row in connection.execute(query)}
    for batch in batched({*numbers, *(number - 1 for number in numbers)}):
        existing |= event_selection.find_omitted(connection, cluster, batch)
    return existing


def _uncommitted_name(event: pb.Event) -> str:
    """Return the name for an uncommitted event. Its number is above those of the manager's own events."""
    return f"m{10**17 + int.from_bytes(hashlib.blake2b(event.id.encode(), digest_size=7).digest())}"


def _find_uncommitted(connection: sa.Connection, cluster: str, events: Iterable[pb.Event]) -> set[str]:
    """Return the IDs of those events that were stored while they were uncommitted."""
    ids = {_parse_sequence_number(_uncommitted_name(event)): event.id for event in events if event.id}
    query = sa.select(EVENTS.c.number).where(EVENTS.c.cluster == cluster)
    return {
        ids[number]
        for batch in batched(ids)
        for number in connection.execute(query.where(EVENTS.c.number.in_(batch))).scalars()
    }


def _drop_repeated_after_gap(events: Iterable[pb.Event], repeated: Collection[str], known: set[int]) -> list[pb.Event]:
    """Leave out the repeated events that follow a gap, so that the next event that gets a row marks it."""
    kept = []
    for event in events:
        if event.id not in repeated or _sequence_number(event) - 1 in known:
            known.add(_sequence_number(event))
            kept.append(event)
    return kept


def _insert_uncommitted(connection: sa.Connection, cluster: str, events: Sequence[pb.Event]) -> int:
    """Insert the uncommitted events that are new, and return their number."""
    if not events:
        return 0
    stored, selection = _find_uncommitted(connection, cluster, events), event_selection.read_selection(connection)
    new = {}
    for event in events:
        if event.id not in stored and not event_selection.is_excluded(selection, cluster, event):
            new[event.id] = pb.Event(metadata=pb.Metadata(name=_uncommitted_name(event), created=event.time))
            new[event.id].MergeFrom(event)
    _insert_events(connection, cluster, list(new.values()), {})
    return len(new)


def _insert_events(
    connection: sa.Connection,
    cluster: str,
    new: Sequence[pb.Event],
    recorded: Mapping[int, int],
    repeated: Collection[str] = (),
) -> None:
    """Insert events and their search terms, and mark each event whose predecessor is missing.

    ``recorded`` maps the nearby sequence numbers to the time at which the cluster last recorded an event with that
    number. ``repeated`` holds the IDs of the events that already have a row.
    """
    ids = _allocate_ids(connection, new)
    numbers = {_sequence_number(event) for event in new}
    selection = event_selection.read_selection(connection)
    rows, terms = [], {}
    for event, event_id in zip(new, ids, strict=True):
        number = _sequence_number(event)
        follows = number - 1 in numbers or (number - 1 in recorded and recorded.get(number, -1) < recorded[number - 1])
        is_excluded = follows and event_selection.is_excluded(selection, cluster, event)  # a gap must be marked
        if is_excluded or event.id in repeated:
            event_selection.record_omitted(connection, cluster, number, _recorded_micros(event))
            continue
        gap = None if follows or number < 0 else _history_complete_until(connection, cluster, event_id)
        grade = SEVERITIES.index(Severity(event.type)) if event.type in SEVERITIES else 0
        is_hidden = is_internal(event) and gap is None
        terms[event_id] = [_INTERNAL_TERM] if is_hidden else event_index_terms(cluster, event)
        rows.append(
            {
                "id": event_id,
                "cluster": cluster,
                "number": number,
                "recorded": _recorded_micros(event),
                "grade": _INTERNAL_GRADE if is_hidden else grade,
                "gap": gap,
                "event": event.SerializeToString(),
                "story": group_of_lifecycle_event(event),
            }
        )
    successors = {number + 1 for number in numbers} - numbers
    gap_closed = (EVENTS.c.cluster == cluster) & EVENTS.c.number.in_(successors) & EVENTS.c.gap.is_not(None)
    connection.execute(sa.update(EVENTS).where(gap_closed).values(gap=None))  # the missing events have arrived
    if not rows:
        return
    connection.execute(sa.insert(EVENTS), rows)
    if connection.dialect.name == "sqlite":
        text_rows = [{"rowid": event_id, "words": " ".join(event_terms)} for event_id, event_terms in terms.items()]
        connection.execute(sa.insert(EVENT_TERMS), text_rows)
    else:
        array_rows = [{"rowid": event_id, "words": event_terms} for event_id, event_terms in terms.items()]
        insert = sa.text("INSERT INTO event_words (rowid, words) VALUES (:rowid, array_to_tsvector(:words))")
        connection.execute(insert, array_rows)


def _history_complete_until(connection: sa.Connection, cluster: str, event_id: int) -> int | None:
    """Return the time up to which the events before ``event_id`` are complete, or None if there is no earlier event."""
    previous = sa.select(sa.func.max(EVENTS.c.id)).where(EVENTS.c.cluster == cluster, EVENTS.c.id < event_id)
    last = connection.execute(previous.where(_IS_FROM_CLUSTER)).scalar()
    watermark = connection.execute(
        sa.select(EVENT_WATERMARKS.c.until).where(EVENT_WATERMARKS.c.cluster == cluster)
    ).scalar()
    return None if last is None else min(event_id, max(last, watermark or 0))


def _allocate_ids(connection: sa.Connection, events: Sequence[pb.Event]) -> list[int]:
    """Return an unused ID for each event: its time in microseconds, or the next unused value."""
    ids: dict[int, int] = {}
    taken: set[int] = set()
    for batch in batched(range(len(events))):
        candidates = {index: _event_micros(events[index]) for index in batch}
        while candidates:
            query = sa.select(EVENTS.c.id).where(EVENTS.c.id.in_(set(candidates.values())))
            taken.update(connection.execute(query).scalars())
            retry = {}
            for index, event_id in candidates.items():
                if event_id in taken:
                    retry[index] = event_id + 1
                else:
                    taken.add(event_id)
                    ids[index] = event_id
            candidates = retry
    return [ids[index] for index in range(len(events))]


def _sequence_number(event: pb.Event) -> int:
    return _parse_sequence_number(event.metadata.name)


def _parse_sequence_number(name: str) -> int:
    return -int(name[1:]) if name.startswith("m") else int(name[1:])


def _recorded_micros(event: pb.Event) -> int:
    return int(event.metadata.created.ToMicroseconds())


def _time_micros(event: pb.Event) -> int:
    return int(event.time.ToMicroseconds())


def _event_micros(event: pb.Event) -> int:
    """Return the time of the event. In case a clock was wrong, it is capped at the time at which it was recorded."""
    return int(min(event.time.ToMicroseconds(), event.metadata.created.ToMicroseconds()))


# ---------------------------------------------------------------- reading
def _event_from_row(row: sa.Row[tuple[object, ...]]) -> StoredEvent:
    columns = row._mapping
    return StoredEvent(columns["id"], columns["cluster"], pb.Event.FromString(columns["event"]), columns["gap"])


def _select_ids(
    connection: sa.Connection, search: SearchQuery, span: TimeSpan, oldest_first: bool
) -> sa.Select[tuple[int]]:
    column: sa.ColumnElement[int]
    if search == MATCH_ALL:
        column = EVENTS.c.id
        query = sa.select(column).where(EVENTS.c.grade != _INTERNAL_GRADE)
    else:
        column = EVENT_TERMS.c.rowid
        query = sa.select(column).where(_match_clause(connection, _expand_prefixes(connection, search)))
    return query.where(column >= span.begin, column < span.end).order_by(column if oldest_first else column.desc())


def _expand_prefixes(connection: sa.Connection, search: SearchQuery) -> SearchQuery:
    """Replace each prefix with the indexed terms that it matches. SQLite would otherwise sort all of its matches."""
    if connection.dialect.name != "sqlite":
        return search
    connection.exec_driver_sql(
        "CREATE VIRTUAL TABLE IF NOT EXISTS temp.event_terms USING fts5vocab('main', 'event_words', 'row')"
    )
    statement = "SELECT term FROM temp.event_terms WHERE term >= ? AND term < ? LIMIT ?"

    def expand(term: SearchTerm) -> tuple[SearchTerm, ...]:
        if not term.is_prefix:
            return (term,)
        matches = (
            connection.exec_driver_sql(statement, (term.text, f"{term.text}\U0010ffff", _MAX_PREFIX_EXPANSIONS + 1))
            .scalars()
            .all()
        )
        return tuple(map(SearchTerm, matches or [term.text])) if len(matches) <= _MAX_PREFIX_EXPANSIONS else (term,)

    def expand_all(group: Iterable[SearchTerm]) -> tuple[SearchTerm, ...]:
        return tuple(expanded for term in group for expanded in expand(term))

    return SearchQuery(tuple(map(expand_all, search.required)), expand_all(search.excluded))


def _match_clause(connection: sa.Connection, search: SearchQuery) -> sa.ColumnElement[bool]:
    if connection.dialect.name == "sqlite":
        return sa.text("event_words MATCH :words").bindparams(words=_to_fts5(search))  # type: ignore[return-value]
    return sa.text("words @@ CAST(:words AS tsquery)").bindparams(words=_to_tsquery(search))  # type: ignore[return-value]


def _count_severity_per_bucket(
    connection: sa.Connection, span: TimeSpan, width: int, severity: Severity
) -> dict[int, int]:
    """Count all events of one severity per bucket. One index range scan per bucket is faster than ``GROUP BY``."""
    has_severity = EVENTS.c.grade == SEVERITIES.index(severity)
    counts = {
        index: connection.execute(
            sa.select(sa.func.count()).where(
                has_severity, EVENTS.c.id >= start, EVENTS.c.id < min(start + width, span.end)
            )
        ).scalar_one()
        for index, start in enumerate(range(span.begin, span.end, width))
    }
    return {index: count for index, count in counts.items() if count}


def _count_matches_per_bucket(
    connection: sa.Connection, search: SearchQuery, span: TimeSpan, width: int
) -> dict[int, int]:
    """Count the events that match a search, per bucket."""
    bucket = ((EVENT_TERMS.c.rowid - span.begin) // width).label("bar")
    in_span = (EVENT_TERMS.c.rowid >= span.begin) & (EVENT_TERMS.c.rowid < span.end)
    query = sa.select(bucket, sa.func.count().label("events")).where(_match_clause(connection, search), in_span)
    return {row.bar: row.events for row in connection.execute(query.group_by(sa.text("bar")))}


def _to_fts5(search: SearchQuery) -> str:
    """Format a search for FTS5. Terms need no escaping, because they contain only letters, digits and underscores."""
    required = " AND ".join(f"({_join_terms(terms, ' OR ', '*')})" for terms in search.required)
    return f"({required}) NOT ({_join_terms(search.excluded, ' OR ', '*')})" if search.excluded else required


def _to_tsquery(search: SearchQuery) -> str:
    parts = [f"({_join_terms(terms, ' | ', ':*', quote=chr(39))})" for terms in search.required]
    parts += [f"!({_join_terms(search.excluded, ' | ', ':*', quote=chr(39))})"] if search.excluded else []
    return " & ".join(parts)


def _join_terms(terms: Iterable[SearchTerm], separator: str, prefix_marker: str, quote: str = '"') -> str:
    return separator.join(f"{quote}{term.text}{quote}{prefix_marker * term.is_prefix}" for term in terms)


def batched[Item](items: Collection[Item], size: int = _BATCH_SIZE) -> Iterator[list[Item]]:
    """Yield the items in lists that are small enough for one SQL statement."""
    values = list(items)
    yield from (values[start : start + size] for start in range(0, len(values), size))
