"""Keep the record of the Standbys true while the instance on this node is the primary.

With semisynchronous replication, each acknowledged commit must be on one of the Standbys that the record counts on.
"""

from collections.abc import Callable, Set
from contextlib import suppress

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.ocf_promotable import mysql, shared_state
from hasys.resources.ocf_promotable.instance import Instance
from hasys.v1 import objects_pb2 as pb

CATCH_UP_SECONDS = 3.0
"""The time in which a Standby must show that it has received a position of the primary."""
MIN_TIMEOUT_SECONDS = 10.0
"""The server's timeout that gives such a move twice the time that it needs."""


class Standbys:
    """The other instances, as the primary sees them."""

    def __init__(self, instance: Instance, record_event: Callable[[str, str], None]) -> None:
        self._instance, self._record_event = instance, record_event
        self._state, self._service = instance.state, instance.service
        self._dropping = anyio.Lock()
        self._timeout = MIN_TIMEOUT_SECONDS

    @property
    def timeout_warning(self) -> str:
        """A warning if the server's timeout is too short, or "". It is read only while a Standby is current."""
        if not self._current or self._timeout >= MIN_TIMEOUT_SECONDS:
            return ""
        return msg(
            "promotable.short_timeout",
            "rpl_semi_sync_master_timeout is {value} ms, so a network fault could leave no Standby to fail over to; "
            "set it to {minimum} or more on every node",
            value=round(self._timeout * 1000),
            minimum=round(MIN_TIMEOUT_SECONDS * 1000),
        )

    @property
    def _current(self) -> frozenset[str]:
        return self._state.record.current - {self._instance.node}

    async def watch(self) -> None:
        """Drop the Standbys that fall behind, until the task is canceled."""
        async with anyio.create_task_group() as tasks:
            if self._service.is_semisynchronous:
                tasks.start_soon(self._watch_acknowledgments)
            while True:
                with suppress(HasysError):
                    await self.drop_departed()
                await self._state.wait_for_change()

    async def drop_departed(self) -> None:
        """Drop the Standbys that are lost or have stopped, and those that lack what these may have acknowledged."""
        departed, behind = set(shared_state.find_departed(self._state.value, self._instance.group)), set[str]()
        if departed and self._service.is_semisynchronous and (others := self._current - departed):
            try:
                client = await self._service.create_client()
                behind = await _find_behind(client, others, (await client.read_primary()).position)
            except HasysError:
                return  # A failover waits for the departed Standbys as long as the record has them.
        await self._drop(
            lambda state: behind | departed.intersection(shared_state.find_departed(state, self._instance.group))
        )

    async def _watch_acknowledgments(self) -> None:
        while True:
            await self._state.wait_until(lambda: self._current)
            try:
                await self._drop_when_alone(await self._service.create_client())
            except HasysError:
                await anyio.sleep(mysql.MAX_POLL_SECONDS)

    async def _drop_when_alone(self, client: mysql.Client) -> None:
        """Drop the Standbys before the server stops waiting for them, or else as soon as it has."""
        stall, deadline = "", 0.0
        while self._current:
            status = await client.read_primary()
            self._timeout, interval = status.timeout, status.poll_interval
            if status.is_alone:
                await self._drop_nodes(await _find_behind(client, self._current, status.position))
            if not stall or status.stall != stall:
                stall, deadline = status.stall, anyio.current_time() + mysql.STALL_SHARE * status.timeout
            elif (remaining := deadline - anyio.current_time()) > 0:
                interval = min(interval, remaining)
            elif self._instance.group.holder == self._instance.node:  # A group that leaves may stop in time.
                await self._drop_nodes(self._current)
            await anyio.sleep(interval)

    async def _drop_nodes(self, nodes: Set[str]) -> None:
        await self._drop(lambda state: nodes & set(state.instances))

    async def _drop(self, select: Callable[[pb.Promotion], Set[str]]) -> None:
        def drop(state: pb.Promotion) -> None:
            # An instance that has stopped receives no writes, so the others miss nothing.
            if state.primary == self._instance.node and not self._service.has_lost_processes:
                shared_state.drop(state, select(state), self._instance.group)

        async with self._dropping:
            before = self._current & select(self._state.value)
            await self._state.change(drop)
            for node in sorted(before - self._current):
                self._record_event("InstanceDropped", node)


async def _find_behind(client: mysql.Client, nodes: Set[str], position: str) -> set[str]:
    """Return the nodes that do not show in time that they have received a position."""
    behind = set(nodes)

    async def wait_for(node: str) -> None:
        while True:
            with suppress(HasysError):
                if not mysql.count_missing((await client.read_status_of(node)).received, position):
                    behind.remove(node)
                    return
            await anyio.sleep(shared_state.POLL_SECONDS)

    with anyio.move_on_after(CATCH_UP_SECONDS):
        async with anyio.create_task_group() as tasks:
            for node in nodes:
                tasks.start_soon(wait_for, node)
    return behind
