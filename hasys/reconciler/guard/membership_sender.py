"""Keep this node's processes informed of the current cluster members.

node.yaml lists only the members that existed when it was written. The guard needs to know where to send keep-alives,
and the agent's client needs the addresses of the servers. The last known list is part of the disk cache, so a rebooted
node finds the stores even if none of those in its node.yaml is left.
"""

import logging
from collections.abc import Callable, Sequence

from hasys.api.client.context import targets_of
from hasys.config import Member
from hasys.config.member_conversion import member_from_proto
from hasys.guard.protocol import StoreEndpoint
from hasys.model.errors import Refused
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.state_sender_base import ChangeSender

log = logging.getLogger(__name__)


class StoreMembershipSender(ChangeSender):
    """Sends the list of stores to the guard and to the API client.

    Call ``notify`` when the members or the cluster level change, and when the guard connects.
    """

    def __init__(
        self, cache: ObjectCache, guard: GuardConnection, set_servers: Callable[[Sequence[str]], None], local: Member
    ) -> None:
        super().__init__("cannot send the member list to the guard yet")
        self._cache = cache
        self._guard = guard
        self._set_servers = set_servers
        self.on_servers_change: Callable[[Sequence[str]], None] = lambda _: None
        """Receives the voters' API endpoints whenever they change."""
        self._local = local
        self._servers: tuple[str, ...] = ()
        self._last_sent: tuple[int, tuple[StoreEndpoint, ...], int] = (0, (), 0)
        """The guard session, and the stores and cluster level that were sent in it."""

    def _store_members(self) -> tuple[Member, ...]:
        """Return the members that run a store.

        This node's own store comes first, at the address in node.yaml, because it is the first to notice a lost leader.
        """
        nodes = [
            member_from_proto(name, node.spec) for name, node in self._cache.nodes.items() if name != self._local.name
        ]
        local = [self._local] if self._local.has_store and self._local.name in self._cache.nodes else []
        return (
            *local,
            *sorted(
                (member for member in nodes if member.is_voter and member.addresses), key=lambda member: member.name
            ),
        )

    async def _send(self) -> None:
        members = self._store_members()
        if not members:
            return  # The cache is still empty.
        servers = targets_of(members)
        if servers != self._servers:
            self._servers = servers
            self._set_servers(servers)
            self.on_servers_change(servers)
        if not self._guard.is_connected:
            return
        stores = tuple(StoreEndpoint(member.name, member.addresses, member.lease_port) for member in members)
        current = (self._guard.session, stores, self._cache.level)
        if current == self._last_sent:
            return
        try:
            await self._guard.set_stores(stores, self._cache.level)
        except Refused as e:
            log.warning("the guard keeps using the stores in node.yaml: %s", e)
        self._last_sent = current
