"""The event store as one user may see it.

The index holds the words of the unfiltered events. A search that relied on it alone would reveal a hidden text letter
by letter, so the events that the filter can change are matched again after filtering.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from google.protobuf.message import Message

from hasys.api.schema.redaction import OPERATION_REASONS
from hasys.api.schema.user_roles import Role
from hasys.api.schema.visibility import Visibility
from hasys.api.schema.visible_fields import PUBLIC_REASONS
from hasys.manager.auth.accounts import User
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.history.event_store import ALL_TIME, SEVERITIES, EventStore, StoredEvent, TimeSpan
from hasys.manager.history.group_history import group_terms, reason_terms
from hasys.manager.history.search_index_tokenizer import (
    SearchQuery,
    SearchTerm,
    event_index_terms,
    field_term,
)
from hasys.manager.live_updates import GroupFilter
from hasys.model.event_catalog import Severity

_BATCH_SIZE = 1_000
_MAX_RECHECKED_EVENTS = 100_000
"""The maximum number of events that one search matches again."""
_MAX_DELETED_GROUPS = 10_000
_NO_EVENT = (SearchTerm(field_term("seen", "")),)


@dataclass(frozen=True, slots=True)
class VisibleEvents:
    """Searches the stored events for one request of one user."""

    store: EventStore
    filters: Mapping[str, Visibility]
    """The filter for each cluster that the user does not administer."""
    required: tuple[tuple[SearchTerm, ...], ...]
    """The terms that restrict a search to the visible events."""

    @classmethod
    async def load(
        cls, store: EventStore, clusters: Iterable[WatchedCluster], user: User, can_see: GroupFilter
    ) -> VisibleEvents:
        filters, complete, shared = dict[str, Visibility](), list[SearchTerm](), list[SearchTerm]()
        for cluster in clusters:
            of_cluster = (SearchTerm(field_term("cluster", cluster.id)),)
            visibility = cluster.state.visibility(partial(can_see, cluster))
            if visibility.sees_all_groups:
                complete += of_cluster
            elif visible := [view.name for view in cluster.state.group_views() if visibility.can_view(view.name)]:
                complete += (term for name in visible for term in group_terms(cluster.id, name))
                shared += group_terms(cluster.id, "")
                search = SearchQuery((of_cluster, reason_terms(["GroupDeleted"])))
                deletions = await store.find(search, ALL_TIME, _MAX_DELETED_GROUPS)
                deleted = [stored.event.regarding.name for stored in deletions]
                visibility = cluster.state.visibility(partial(can_see, cluster), deleted)
            if cluster.rights(user).global_role < Role.ADMINISTRATOR:
                filters[cluster.id] = visibility
        # No Access objects protect the history of a removed cluster, so only the manager's administrators read it.
        if user.administrator and all(visibility.sees_all_groups for visibility in filters.values()):
            return cls(store, filters, ())
        if not shared:
            return cls(store, filters, (tuple(complete) or _NO_EVENT,))
        return cls(store, filters, ((*complete, *shared), (*complete, *reason_terms(PUBLIC_REASONS))))

    def filtered[MessageT: Message](self, cluster: str, message: MessageT) -> MessageT:
        """Return an event, or a report on a visible group, without the parts that the user may not see."""
        return self.filters[cluster].filtered(message, is_of_group=True) if cluster in self.filters else message

    async def find(
        self, search: SearchQuery, span: TimeSpan, limit: int, *, oldest_first: bool = False
    ) -> list[StoredEvent]:
        """Like :meth:`EventStore.find`."""
        indexed, candidates = self._split(search)
        stored = await self.store.find(indexed, span, limit, oldest_first=oldest_first)
        found = await asyncio.to_thread(self._filter_events, stored)
        if candidates is not None:
            found += await self._recheck(candidates, search, span, limit, oldest_first)
        return sorted(found, key=lambda item: item.id, reverse=not oldest_first)[:limit]

    async def histogram(self, search: SearchQuery, span: TimeSpan, width: int) -> dict[Severity, dict[int, int]]:
        """Like :meth:`EventStore.histogram`."""
        indexed, candidates = self._split(search)
        counts = await self.store.histogram(indexed, span, width)
        for stored in await self._recheck(candidates, search, span, _MAX_RECHECKED_EVENTS, False) if candidates else ():
            buckets = counts[Severity(stored.event.type) if stored.event.type in SEVERITIES else Severity.NORMAL]
            index = (stored.id - span.begin) // width
            buckets[index] = buckets.get(index, 0) + 1
        return counts

    def _split(self, search: SearchQuery) -> tuple[SearchQuery, SearchQuery | None]:
        """Return a search that the index can decide, and one for the candidates that must be matched again."""
        required = (*search.required, *self.required)
        has_words = any(term.is_word for terms in (*search.required, search.excluded) for term in terms)
        if not has_words or not self.filters:
            return SearchQuery(required, search.excluded), None
        changeable = {*reason_terms(OPERATION_REASONS)}
        for cluster, visibility in self.filters.items():
            if not visibility.sees_all_groups:
                changeable.add(SearchTerm(field_term("cluster", cluster)))
        return (
            SearchQuery(required, (*search.excluded, *changeable)),
            SearchQuery((*required, tuple(changeable)), tuple(term for term in search.excluded if not term.is_word)),
        )

    async def _recheck(
        self, candidates: SearchQuery, search: SearchQuery, span: TimeSpan, limit: int, oldest_first: bool
    ) -> list[StoredEvent]:
        def select(batch: Sequence[StoredEvent]) -> list[StoredEvent]:
            is_decided = search.excluded == candidates.excluded
            pairs = zip(batch, self._filter_events(batch), strict=True)
            return [shown for stored, shown in pairs if (is_decided and shown == stored) or _matches(search, shown)]

        found: list[StoredEvent] = []
        for _ in range(_MAX_RECHECKED_EVENTS // _BATCH_SIZE):
            batch = await self.store.find(candidates, span, _BATCH_SIZE, oldest_first=oldest_first)
            found += await asyncio.to_thread(select, batch)
            if len(found) >= limit or len(batch) < _BATCH_SIZE:
                break
            span = replace(span, begin=batch[-1].id + 1) if oldest_first else replace(span, end=batch[-1].id)
        return found

    def _filter_events(self, events: Iterable[StoredEvent]) -> list[StoredEvent]:
        return [replace(stored, event=self.filtered(stored.cluster, stored.event)) for stored in events]


def _matches(search: SearchQuery, stored: StoredEvent) -> bool:
    words = event_index_terms(stored.cluster, stored.event)

    def has(term: SearchTerm) -> bool:
        return any(word.startswith(term.text) for word in words) if term.is_prefix else term.text in words

    return all(any(map(has, terms)) for terms in search.required) and not any(map(has, search.excluded))
