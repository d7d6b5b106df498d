"""Somebody says that he has seen what is wrong."""

from __future__ import annotations

from collections.abc import Iterator

from hasys.api.schema.access import Role
from hasys.api.schema.errors import Denied
from hasys.manager.accounts import AccountStore
from hasys.manager.acknowledging import AcknowledgementStore
from hasys.manager.calls import Requester
from hasys.manager.clusters import ClusterRegistry, WatchedCluster
from hasys.manager.past.events import ALL_TIME, EventStore, StoredEvent
from hasys.manager.past.history import group_terms
from hasys.manager.past.words import SearchQuery, SearchTerm, event_group, field_term
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound, Refused
from hasys.model.events import Severity

_MAX_COMMENT_LENGTH = 200


class Acknowledgements:
    """For those who may operate the group; what is about no group: for those who operate any."""

    def __init__(
        self, store: AcknowledgementStore, events: EventStore, clusters: ClusterRegistry, accounts: AccountStore
    ) -> None:
        self._store = store
        self._events = events
        self._clusters = clusters
        self._accounts = accounts

    async def put(self, request: pb.AcknowledgeRequest, requester: Requester) -> pb.Acknowledgement:
        """Raises ``Denied``, ``NotFound``, ``Refused``."""
        if len(request.word) > _MAX_COMMENT_LENGTH or not request.word.isprintable():
            raise Refused(f"word: give one line of at most {_MAX_COMMENT_LENGTH} characters")
        cluster = self._clusters.find(request.cluster)
        stored = await self._find_event(cluster, request, requester)
        name, groups = stored.event.metadata.name, _affected_groups(cluster, stored, requester)
        acknowledgement = await self._store.put(
            stored.id, name, requester.name, request.word.strip(), cluster.id, groups
        )
        await self._accounts.audit(requester.name, f"acknowledged {stored.event.message[:100]!r}", requester.address)
        return acknowledgement

    async def delete(self, request: pb.AcknowledgeRequest, requester: Requester) -> pb.Acknowledgement:
        cluster = self._clusters.find(request.cluster)
        stored = await self._find_event(cluster, request, requester)
        await self._store.delete(stored.id, cluster.id)
        await self._accounts.audit(
            requester.name, f"took back: acknowledged {stored.event.message[:100]!r}", requester.address
        )
        return pb.Acknowledgement()

    async def _find_event(
        self, cluster: WatchedCluster, request: pb.AcknowledgeRequest, requester: Requester
    ) -> StoredEvent:
        """The event, for somebody who may say so."""
        group = request.group
        if request.event:
            stored = await self._events.find_by_name(cluster.id, request.event)
            group = event_group(stored.event) if stored is not None else ""
        else:
            severe = tuple(
                SearchTerm(field_term("grade", severity)) for severity in (Severity.WARNING, Severity.CRITICAL)
            )
            of_this_group = group_terms(cluster.id, group)
            newest = await self._events.find(SearchQuery((of_this_group, severe)), ALL_TIME, 1)
            newest = newest or await self._events.find(
                SearchQuery((of_this_group,)), ALL_TIME, 1
            )  # it was never well: nobody told so
            stored = newest[0] if newest else None
        if not _can_operate(cluster, requester, group):
            raise Denied(
                f"{requester.name} may not acknowledge that: it is for those who may operate {group or 'groups'}"
            )
        if stored is None:
            raise NotFound("there is no such event: nothing to acknowledge")
        return stored


def _affected_groups(cluster: WatchedCluster, stored: StoredEvent, requester: Requester) -> Iterator[str]:
    """Its group; of a node: those that cannot use it, and are his to operate."""
    event = stored.event
    if group := event_group(event):
        yield group
    elif event.regarding.kind == "Node":
        for view in cluster.state.group_views():
            if event.regarding.name in view.hindered and _can_operate(cluster, requester, view.name):
                yield view.name


def _can_operate(cluster: WatchedCluster, requester: Requester, group: str) -> bool:
    """A cluster that does not know persons lets all who see it do so: nothing there changes by it."""
    rights = cluster.rights(requester.current_user)
    role = rights.role_in(group) if group else rights.highest_role
    return role >= (Role.OPERATOR if cluster.state.supports_users else Role.VIEWER)
