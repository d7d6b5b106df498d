"""The live stream to a browser: first everything that its user may see, then only the changes."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from functools import partial

from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.user_roles import Role
from hasys.manager.cluster_registry import ClusterRegistry, WatchedCluster
from hasys.manager.cluster_state import SentRevisions
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.login import timestamp_from_seconds
from hasys.manager.v1 import manager_pb2 as pb

HEARTBEAT_SECONDS = 1.0
"""A message is sent at least this often, so that the browser can detect and show a lost connection."""
COALESCE_SECONDS = 0.05
"""The delay after a change in which further changes are collected into the same message."""
STALE_SECONDS = 3.0
"""The state of a cluster is marked as possibly outdated after this long without a response."""

GroupFilter = Callable[[WatchedCluster, pb.GroupNews], bool]


def visible_groups_predicate(requester: Requester) -> GroupFilter:
    """Return a predicate for the groups that the requester may see, according to each cluster's permissions."""
    user = requester.current_user
    return lambda cluster, group: cluster.rights(user).can_view(group.view.name)


async def stream_updates(
    clusters: ClusterRegistry,
    requester: Requester,
    clock: Callable[[], float],
    annotate: Callable[[pb.Live], None] = lambda _: None,
) -> AsyncGenerator[pb.Live]:
    """Yield updates for a browser indefinitely: first all that its user may see, then only the changes.

    ``annotate`` adds further fields to each message.
    """
    changed = asyncio.Event()
    changed.set()
    unsubscribe = clusters.subscribe(changed)
    sent: dict[str, SentRevisions] = {}
    try:
        while True:
            changed.clear()
            message = _build_update(clusters, requester, sent, clock())
            annotate(message)
            yield message
            try:
                async with asyncio.timeout(HEARTBEAT_SECONDS):
                    await changed.wait()
            except TimeoutError:
                continue
            await asyncio.sleep(COALESCE_SECONDS)
    finally:
        unsubscribe()


def _build_update(
    clusters: ClusterRegistry, requester: Requester, sent: dict[str, SentRevisions], now: float
) -> pb.Live:
    """Build the next message and record its content in ``sent``. Clusters without changes are omitted."""
    message, can_see = pb.Live(time=timestamp_from_seconds(now)), visible_groups_predicate(requester)
    cluster_ids = set()
    for cluster in clusters:
        cluster_ids.add(cluster.id)
        summary = _cluster_summary(cluster, requester, now)
        previous = sent.get(cluster.id)
        if previous is None or (previous.summary.role and not summary.role):
            previous = sent[cluster.id] = SentRevisions()
        update = cluster.state.take_unsent_changes(previous, partial(can_see, cluster)) if summary.role else None
        if update is not None or summary != previous.summary:
            previous.summary = summary
            update = update or pb.ClusterNews()
            update.MergeFrom(summary)
            message.clusters.append(update)
    for removed in sent.keys() - cluster_ids:
        del sent[removed]
        message.gone.append(removed)
    return message


def _cluster_summary(cluster: WatchedCluster, requester: Requester, now: float) -> pb.ClusterNews:
    """Return the fields of a cluster that every user receives, even one without a role in that cluster."""
    summary = pb.ClusterNews(id=cluster.id, name=cluster.name, older=cluster.state.is_too_old)
    set_prose(summary, trouble=cluster.error)
    summary.manager, summary.ceiling = cluster.manager_name, cluster.state.ceiling_of(cluster.manager_name)
    role = cluster.rights(requester.current_user).highest_role
    if role >= Role.VIEWER:
        summary.role = str(role)
    if (age := cluster.contact_age) is None or age > STALE_SECONDS:
        summary.heard.CopyFrom(timestamp_from_seconds(0 if age is None else round(now - age)))
    return summary
