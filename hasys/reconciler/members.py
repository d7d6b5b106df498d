"""Keeps the node's own processes in step with the members: node.yaml names those of the day on which it was written.

The guard learns where stores take keep-alives, the agent's client where servers are. The last known list is kept on
disk with the other objects: a node finds stores after a reboot though none of its node.yaml is left.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from hasys.api.client.context import targets_of
from hasys.config import Member
from hasys.config.members import member_from
from hasys.guard.protocol import StoreEndpoint
from hasys.model.errors import Refused
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.link import GuardConnection
from hasys.reconciler.telling import ChangeSender

log = logging.getLogger(__name__)


class MemberSender(ChangeSender):
    """One per agent. ``notify`` when the members or their level changed, or the guard connected."""

    def __init__(
        self, cache: ObjectCache, guard: GuardConnection, set_servers: Callable[[Sequence[str]], None], local: Member
    ) -> None:
        super().__init__("the guard does not know the members yet")
        self._cache = cache
        self._guard = guard
        self._set_servers = set_servers
        self._local = local
        self._servers: tuple[str, ...] = ()
        self._last_sent: tuple[int, tuple[StoreEndpoint, ...], int] = (0, (), 0)
        """(session of the guard, and what it was told)."""

    def _store_members(self) -> tuple[Member, ...]:
        """Those with a store; first the own one, which notices a lost leader first, and is where node.yaml says."""
        nodes = [member_from(name, node.spec) for name, node in self._cache.nodes.items() if name != self._local.name]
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
            return  # nothing is known yet
        servers = targets_of(members)
        if servers != self._servers:
            self._servers = servers
            self._set_servers(servers)
        if not self._guard.is_connected:
            return
        stores = tuple(StoreEndpoint(member.name, member.addresses, member.lease_port) for member in members)
        current = (self._guard.session, stores, self._cache.level)
        if current == self._last_sent:
            return
        try:
            await self._guard.set_stores(stores, self._cache.level)
        except Refused as e:
            log.warning("the guard keeps the stores of node.yaml: %s", e)
        self._last_sent = current
