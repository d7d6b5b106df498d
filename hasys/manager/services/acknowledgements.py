"""The ``Acknowledgements`` service, with which users acknowledge events and the problems of groups."""

from collections.abc import Iterator

from hasys.api.schema.errors import Denied
from hasys.api.schema.redaction import hide_command
from hasys.api.schema.user_roles import Role
from hasys.api.schema.visibility import Visibility
from hasys.manager.acknowledgements import AcknowledgementStore
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.cluster_registry import ClusterRegistry, WatchedCluster
from hasys.manager.history.event_store import ALL_TIME, EventStore, StoredEvent
from hasys.manager.history.group_history import group_terms
from hasys.manager.history.search_index_tokenizer import SearchQuery, SearchTerm, event_group, field_term
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.event_catalog import Severity

_MAX_COMMENT_LENGTH = 200


class Acknowledgements:
    """Acknowledges events for users who may operate the group.

    An event about no group can be acknowledged by the operator of any group.
    """

    def __init__(
        self, store: AcknowledgementStore, events: EventStore, clusters: ClusterRegistry, accounts: AccountStore
    ) -> None:
        self._store = store
        self._events = events
        self._clusters = clusters
        self._accounts = accounts

    async def put(self, request: pb.AcknowledgeRequest, requester: Requester) -> pb.Acknowledgement:
        """Acknowledge an event. Raises ``Denied``, ``NotFound`` or ``Refused``."""
        if len(request.word) > _MAX_COMMENT_LENGTH or not request.word.isprintable():
            raise Refused(
                msg(
                    "acknowledgement.comment_invalid",
                    "word: the comment must be one line of at most {limit} characters",
                    limit=_MAX_COMMENT_LENGTH,
                )
            )
        cluster = self._clusters.find(request.cluster)
        stored = await self._find_event(cluster, request, requester)
        groups = _affected_groups(cluster, stored, requester)
        acknowledgement = await self._store.put(
            stored.id, stored.event, requester.name, request.word.strip(), cluster.id, groups
        )
        await self._accounts.audit(
            requester.name,
            msg("audit.acknowledged", "acknowledged {text!r}", text=stored.event.message[:100]),
            requester.address,
        )
        return acknowledgement

    async def delete(self, request: pb.AcknowledgeRequest, requester: Requester) -> pb.Acknowledgement:
        """Withdraw the acknowledgement of an event."""
        cluster = self._clusters.find(request.cluster)
        stored = await self._find_event(cluster, request, requester)
        await self._store.delete(stored.id, cluster.id)
        await self._accounts.audit(
            requester.name,
            msg(
                "audit.acknowledgement_withdrawn",
                "withdrew the acknowledgement of {text!r}",
                text=stored.event.message[:100],
            ),
            requester.address,
        )
        return pb.Acknowledgement()

    async def _find_event(
        self, cluster: WatchedCluster, request: pb.AcknowledgeRequest, requester: Requester
    ) -> StoredEvent:
        """Return the named event, or the group's latest warning or critical event.

        Raises ``Denied`` or ``NotFound``.
        """
        group, visibility = request.group, Visibility(cluster.rights(requester.current_user).can_view)
        if request.event:
            stored = await self._events.find_by_name(cluster.id, request.event)
            if stored is not None and not visibility.allows(stored.event):
                stored = None  # A refusal would name the event's group.
            group = event_group(stored.event) if stored is not None else ""
        else:
            severe = tuple(
                SearchTerm(field_term("grade", severity)) for severity in (Severity.WARNING, Severity.CRITICAL)
            )
            of_this_group = group_terms(cluster.id, group)
            newest = await self._events.find(SearchQuery((of_this_group, severe)), ALL_TIME, 1)
            # a group that was never healthy may have no warning
            newest = newest or await self._events.find(SearchQuery((of_this_group,)), ALL_TIME, 1)
            stored = newest[0] if newest else None
        if not _can_operate(cluster, requester, group):
            raise Denied(
                msg(
                    "acknowledgement.denied_for_group",
                    "{user} may not acknowledge this event; the Operator role for {group} is required",
                    user=requester.name,
                    group=group,
                )
                if group
                else msg(
                    "acknowledgement.denied",
                    "{user} may not acknowledge this event; the Operator role is required",
                    user=requester.name,
                )
            )
        if stored is None or not visibility.allows(stored.event):
            raise NotFound(msg("acknowledgement.event_not_found", "the event to acknowledge was not found"))
        hide_command(stored.event)  # The audit log quotes the event.
        return stored


def _affected_groups(cluster: WatchedCluster, stored: StoredEvent, requester: Requester) -> Iterator[str]:
    """Yield the event's group. For a node event, yield the groups that cannot use the node and that the user
    operates.
    """
    event = stored.event
    if group := event_group(event):
        yield group
    elif event.regarding.kind == "Node":
        for view in cluster.state.group_views():
            if event.regarding.name in view.hindered and _can_operate(cluster, requester, view.name):
                yield view.name


def _can_operate(cluster: WatchedCluster, requester: Requester, group: str) -> bool:
    """Return whether the requester may operate the group, or any group if ``group`` is empty."""
    rights = cluster.rights(requester.current_user)
    role = rights.role_in_group(group) if group else rights.highest_role
    return role >= Role.OPERATOR
