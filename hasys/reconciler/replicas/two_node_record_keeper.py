"""Maintain this node's copy of the replica record of a database or a volume, on two nodes without a witness.

:mod:`hasys.model.two_node_replica_record` has the rules. This module applies them to the file, the store and the guard.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

import anyio
from anyio import to_thread

from hasys.api.schema.kinds import Resource
from hasys.config import SAFE
from hasys.config.policy_mode import Mode
from hasys.config.state import records
from hasys.conversion.records import replica_record_message, replica_record_of
from hasys.model.coded_messages import concat, msg
from hasys.model.database_replica_record import Begin, Change, ReplicaRecord, apply_change
from hasys.model.errors import HasysError, Refused, Unavailable
from hasys.model.placement_records import NodeState
from hasys.model.replica_divergence import describe_divergence
from hasys.model.two_node_replica_record import (
    LocalRecord,
    answer_request,
    does_copy_prevail,
    give_up_timeline,
    has_diverged,
    merge,
    skip_timeline_of_other_node,
    take_by_override,
)
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.replicas import standalone_flag, two_node_record_file
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.components import Components

log = logging.getLogger(__name__)

RETRY_SECONDS = 0.1
"""The delay before a step that could not be completed is tried again."""
IDLE_SECONDS = 1.0
"""The interval between comparisons of the copy with the object cache, if nothing requests one sooner."""
STORE_TIMEOUT_SECONDS = 2.0
PEER_BOOT_SECONDS = 10.0
"""In the last-node mode, how long a new leader may count a node as lost that is only booting."""
_STORE_TIMEOUT = msg("replica_record.store_timeout", "the store does not respond")


class RecordStoreClient(Protocol):
    """The calls to the store that the keeper needs."""

    async def get_group(self, name: str) -> pb.Group: ...

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies: ...


@dataclass(frozen=True, slots=True)
class TwoNodeContext:
    """The parts of the agent on which the replica records of a two-node cluster depend."""

    data_dir: Path
    leader_uptime: Callable[[], float]
    """Returns the seconds for which a leader has responded without interruption, or 0."""
    is_overridden: Callable[[str], bool]
    """Returns whether this node holds a group under a quorum override."""
    is_automatic_takeover: Callable[[str], bool]
    """Returns whether that override was an automatic takeover."""
    request_permit: Callable[[str, int], Awaitable[bool]]
    set_standalone: Callable[[str, str, bool], Awaitable[bool]] | None
    """:meth:`hasys.reconciler.replicas.standalone_flag.StandaloneFlag.set`, or None under other policies."""
    on_change: Callable[[], None]
    """Called when the groups that this node could take over may have changed."""
    get_mode: Callable[[], Mode] = lambda: Mode(SAFE)
    """Returns the mode that the node follows now."""

    @classmethod
    def of(cls, agent: Components) -> TwoNodeContext:
        async def set_standalone(name: str, group: str, standalone: bool) -> bool:
            return not agent.has_tiebreaker or await agent.standalone_flag.set(name, group, standalone)

        return cls(
            agent.config.data_dir,
            agent.guard.leader_uptime,
            lambda group: agent.guard.override_of(group) is not None,
            agent.guard.is_automatic_two_node_takeover,
            agent.guard.request_permit,
            set_standalone,
            agent.standby_sender.schedule_send,
            lambda: agent.policy.mode,
        )


class TwoNodeRecordKeeper:
    """This node's copy of one replica record. :meth:`run` keeps the copy and the store in agreement."""

    def __init__(
        self,
        node: str,
        resource: Resource,
        cache: ObjectCache,
        store: RecordStoreClient,
        context: TwoNodeContext,
        is_promoted: Callable[[], bool],
        on_event: Callable[[str, str], None],
        adapt: Callable[[ReplicaRecord], ReplicaRecord] = lambda record: record,
    ) -> None:
        """Load the copy.

        ``is_promoted`` returns whether the local server is the primary or is becoming it. ``on_event`` receives the
        reason and the cause of an event. ``adapt`` returns the store's record as it applies to this resource.
        """
        self._node, self._cache, self._store, self._context = node, cache, store, context
        self._group, self._name, self._uid = resource.metadata.group, resource.metadata.name, resource.metadata.uid
        self._adapt = adapt
        self._is_promoted, self._on_event = is_promoted, on_event
        self._path = two_node_record_file.record_path(context.data_dir, resource)
        self._local = two_node_record_file.read(self._path)
        self._file_lock, self._store_lock = anyio.Lock(), anyio.Lock()
        """The store has its own lock, so that a local change never waits for a call to the lost node."""
        self._wake, self._changed = anyio.Event(), anyio.Event()
        self._scope = anyio.CancelScope()
        self._confirmed_at: float | None = None
        """The time of the last request that the other node answered by naming this node as the owner."""
        self._may_be_standalone, self._is_becoming_standalone = True, False

    @property
    def record(self) -> ReplicaRecord:
        """The newest record that this node knows."""
        local = self._local
        if local.is_pending or local.record.owner == self._node:
            return local.record
        return max(local.record, self._cached_record(), key=lambda record: record.generation)

    @property
    def can_take_over(self) -> bool:
        """Whether this node's replica has every acknowledged commit, unless the other node is standalone."""
        record = self.record
        is_candidate = record.partner == self._node or record.owner == self._node
        return bool(record.system) and is_candidate and record.can_serve(self._node)

    @property
    def is_confirmed_owner(self) -> bool:
        """Whether the other node has named this node as the owner, and a leader has existed ever since."""
        now, uptime = anyio.current_time(), self._context.leader_uptime()
        is_current = bool(uptime) and self._confirmed_at is not None and now - uptime <= self._confirmed_at
        return is_current and self.record.owner == self._node

    @property
    def may_change_alone(self) -> bool:
        """Whether the owner may use :meth:`apply`. During a change to or from three voters, the store decides."""
        return bool(self._context.get_mode().policy)

    @property
    def is_known_to_store(self) -> bool:
        """Whether the copy is the store's record, and no change to it is under way."""
        is_busy = self._file_lock.locked() or self._store_lock.locked()
        return not is_busy and not self._local.is_pending and self._local.record == self._cached_record()

    def on_policy_change(self) -> None:
        """Record that the new policy's arbiter does not know yet whether the other replica is in sync."""
        self._may_be_standalone = True
        self.wake()

    def wake(self) -> None:
        """Compare the copy with the object cache now."""
        self._wake.set()

    async def run(self) -> None:
        """Publish local changes, adopt those of the store and answer the other node, until :meth:`close`."""
        with self._scope:
            async with self._file_lock:  # An earlier version or a crash may have left the file without its copy.
                await to_thread.run_sync(lambda: two_node_record_file.read(self._path, is_writer=True))
            while True:
                self._wake, delay = anyio.Event(), IDLE_SECONDS
                try:
                    if self._needs_synchronization():
                        await self.synchronize()
                    await self._clear_standalone_if_in_sync()
                except HasysError as e:
                    log.debug("%s/%s: cannot synchronize the replica record: %s", self._group, self._name, e)
                    delay = RETRY_SECONDS
                with anyio.move_on_after(delay):
                    await self._wake.wait()

    async def close(self) -> None:
        """End :meth:`run` and remove the copy. Call this when the node no longer has the resource, or no policy."""
        self._scope.cancel()
        async with self._file_lock:
            try:
                await to_thread.run_sync(records.remove, self._path)
            except OSError as e:
                log.warning("cannot remove %s: %s", self._path, e.strerror)

    # ------------------------------------------------------------ the owner's changes
    async def apply(self, change: Change, epoch: int) -> ReplicaRecord:
        """Apply a change without the store. Raise ``Refused`` if it is not allowed, or else ``HasysError`` to retry."""

        def change_record(local: LocalRecord) -> LocalRecord:
            self.check_is_owner()
            record = self.record
            if isinstance(change, Begin) and not self._context.leader_uptime():
                record = skip_timeline_of_other_node(record, self._node)
            updated = apply_change(record, change, self._node, epoch, record.generation)
            return replace(local, record=updated, is_pending=True)

        if isinstance(change, Begin) or change_record(self._local).record.partner:
            await self._update(change_record)
            return self._local.record
        # The flag comes first, so that a copy without a standby proves that commits may have completed alone.
        self._may_be_standalone = self._is_becoming_standalone = True
        try:
            is_flag_set = await self._set_standalone()
            await self._update(change_record)
        finally:
            self._is_becoming_standalone = False
        if not is_flag_set:
            await self.synchronize()
            self.check_is_owner()
            # The other node may have taken over while this one was paused. Its answer or the flag rules that out.
            log.info("%s/%s: the drop waits for the other node or the flag", self._group, self._name)
            if not await self._ask_other_node(lambda reason: None, or_sets_flag=True):
                raise Unavailable(_STORE_TIMEOUT)
            self.check_is_owner()
        return self._local.record

    def check_is_owner(self) -> None:
        """Raise ``Refused`` unless this node owns the record. A synchronization can void a change that it has made."""
        if (owner := self.record.owner) != self._node:
            raise Refused(msg("replica_record.not_owner", "the data has been handed over to {node}", node=owner))

    async def _set_standalone(self) -> bool:
        """Wait until the other node can no longer take over automatically, so that commits need not wait for it.

        Return False if the guard cannot ensure that, but a leader exists.
        """
        while self._context.set_standalone is not None:
            try:
                if await self._context.set_standalone(self._name, self._group, True):
                    break
            except Refused:
                if self._context.leader_uptime():
                    return False
            await anyio.sleep(standalone_flag.POLL_SECONDS)
        return True

    async def _clear_standalone_if_in_sync(self) -> None:
        local, set_standalone = self._local, self._context.set_standalone
        is_in_sync = not local.is_pending and local.record.owner == self._node and local.record.partner
        # Before the promotion, the other node may have a newer record that this node has not asked for yet.
        is_settled = self._is_promoted() and not self._is_becoming_standalone
        if set_standalone is not None and self._may_be_standalone and is_in_sync and is_settled:
            await set_standalone(self._name, self._group, False)
            self._may_be_standalone = self._is_becoming_standalone or self._local is not local

    # ------------------------------------------------------------ becoming the owner
    async def acquire(self, epoch: int, on_wait: Callable[[str], None], *, is_running: bool) -> None:
        """Wait until this node owns the record and may promote its replica. Raise ``Refused`` if that is outdated.

        ``is_running`` means that the local server has been the primary without interruption. ``on_wait`` receives the
        reason for a wait.
        """
        await self._consume_override_marker()  # It concerned an earlier wait.
        while not self._scope.cancel_called:
            try:
                if await self._try_to_acquire(epoch, on_wait, is_running=is_running):
                    break
            except Refused as e:  # The record or the assignment has changed since it was read.
                log.info("%s/%s: %s", self._group, self._name, e)
            except HasysError as e:
                on_wait(str(e))
            await anyio.sleep(RETRY_SECONDS)
        if not (record := self.record).can_serve(self._node):
            raise Refused(
                msg(
                    "replica_record.outdated",
                    t"the replica on {self._node} may be older than the replica on {record.primary}",
                )
            )

    async def _try_to_acquire(self, epoch: int, on_wait: Callable[[str], None], *, is_running: bool) -> bool:
        """Return whether the outcome is known: either this node owns the record, or its replica cannot serve."""
        context, record, now = self._context, self.record, anyio.current_time()
        is_owner, uptime = record.owner == self._node, context.leader_uptime()
        if is_owner and is_running and record.primary == self._node:
            if record.epoch != epoch:  # The leader has adopted an override, and the server keeps serving.
                await self._update(
                    lambda local: replace(local, record=replace(local.record, epoch=epoch), is_pending=True)
                )
            return True
        if not uptime:
            return is_owner or await self._take_without_leader(on_wait)
        # While there was no leader, the other node may have served under an override that only it knows of.
        if self.is_confirmed_owner:
            return True
        if not await self._ask_other_node(on_wait):
            return False
        if self.record.owner == self._node:
            self._confirmed_at = now
        return self.record.owner == self._node or not self.record.can_serve(self._node)

    async def _ask_other_node(self, on_wait: Callable[[str], None], *, or_sets_flag: bool = False) -> bool:
        """Request the record, and wait until the other node has answered. Return False if the leader is lost first."""
        asked_at = anyio.current_time()
        await self.synchronize(request=True)
        while self._local.record.requester == self._node:
            if not self._context.leader_uptime() or self._scope.cancel_called:
                return False
            if or_sets_flag and await self._set_standalone():
                return True
            if anyio.current_time() > asked_at + IDLE_SECONDS:
                on_wait(
                    msg(
                        "replica_record.waiting_for_peer",
                        "waiting for the agent on the other node to report whether that node has newer data",
                    )
                )
            with anyio.move_on_after(RETRY_SECONDS):
                await self._changed.wait()
        return True

    async def _take_without_leader(self, on_wait: Callable[[str], None]) -> bool:
        """Take the record from the other node if a quorum override allows that. Return whether the outcome is known."""
        if not (self._context.is_overridden(self._group) or await self._consume_override_marker()):
            on_wait(
                msg(
                    "replica_record.handover_pending",
                    t"the other node has not handed the data over; start that node, or make sure that it is "
                    t"powered off and run 'hasys failover {self._group} --force --to {self._node}'",
                )
            )
            return False
        is_automatic = self._context.is_automatic_takeover(self._group)
        if not is_automatic or self.record.can_serve(self._node):
            await self._update(lambda _: take_by_override(self.record, self._node, is_automatic=is_automatic))
        return True

    async def _consume_override_marker(self) -> bool:
        """Return whether an operator has ended the wait for a handover, and remove the file that says so."""
        try:
            await to_thread.run_sync(two_node_record_file.override_marker(self._path).unlink)
        except OSError:
            return False
        return True

    # ------------------------------------------------------------ the store
    def _cached_record(self) -> ReplicaRecord:
        group = self._cache.groups.get(self._group)
        return ReplicaRecord() if group is None else self._record_in(group)

    def _record_in(self, group: pb.Group) -> ReplicaRecord:
        records = group.status.copies
        return self._adapt(replica_record_of(records[self._name])) if self._name in records else ReplicaRecord()

    def _needs_synchronization(self) -> bool:
        resource = self._cache.resources(self._group).get(self._name)
        if resource is None or resource.metadata.uid != self._uid or not self._context.leader_uptime():
            return False
        local, cached = self._local, self._cached_record()
        if cached.requester == self._node and self._may_answer_alone(cached, self._cache.groups[self._group]):
            return True
        return local.is_pending or cached != local.record or cached.requester not in ("", self._node)

    def _may_answer_alone(self, record: ReplicaRecord, group: pb.Group) -> bool:
        """Return whether no other node could answer a request, and none has the right to change the record alone."""
        others = {entry.name for entry in group.spec.nodes} - {self._node}
        is_forced_here = record.primary == self._node and not record.line and not record.partner
        is_free = record.owner in ("", self._node) or is_forced_here
        return not others or (is_free and all(map(self._cannot_answer, others)))

    def _cannot_answer(self, name: str) -> bool:
        policy, status = self._cache.policy, self._cache.nodes.get(name, pb.Node()).status
        is_lost = status.state == NodeState.LOST and self._context.leader_uptime() > PEER_BOOT_SECONDS
        if policy is not None and policy.absent and (policy.excludes(name) or is_lost):
            return True
        return status.fence_confirmed

    async def synchronize(self, *, request: bool = False, always_write: bool = False) -> None:
        """Merge the copy with the store's record, and write the result to both. Raise ``HasysError`` on failure.

        With ``request``, also ask the other node to hand the record over.
        """
        with anyio.move_on_after(STORE_TIMEOUT_SECONDS):
            async with self._store_lock:
                if self._local.is_forced:  # Separately, so that a retry can never overwrite the next owner's changes.
                    await self._exchange(answers=False, request=False, always_write=False)
                await self._exchange(answers=True, request=request, always_write=always_write)
                return
        raise Unavailable(_STORE_TIMEOUT)

    async def _exchange(self, *, answers: bool, request: bool, always_write: bool) -> None:
        local = self._local
        group = await self._store.get_group(self._group)
        stored, assignment = self._record_in(group), group.status.assignment
        is_serving = (
            assignment.node == self._node
            and self._is_promoted()
            and await self._context.request_permit(self._group, assignment.epoch)
        )
        prevails = does_copy_prevail(local, stored, self._node, is_serving=is_serving)
        merged = merge(local.record, stored, prevails=prevails)
        if has_diverged(local.record, merged, self._node):
            merged = give_up_timeline(merged, local.record.line)
            local = await self._replace(local, LocalRecord(merged))
            self._on_event("WritesDiverged", describe_divergence(merged.owner))
        elif local.is_pending and not prevails:
            # Drop the changes first, or they would prevail after the next handover.
            local = await self._replace(local, LocalRecord(merged))
        if answers and merged.requester not in ("", self._node):
            await self._replace(local, local)  # The answer must show a takeover that is being recorded just now.
            merged = answer_request(merged, assignment.node)
        is_answer_overruled = prevails and local.record.requester == self._node and stored.owner not in ("", self._node)
        if request or is_answer_overruled:
            merged = replace(merged, requester=self._node)
        if answers and merged.requester and self._may_answer_alone(merged, group):
            merged = answer_request(merged, assignment.node)
        if merged != stored or always_write:
            merged = replace(merged, generation=max(stored.generation, local.record.generation) + 1)
            if merged.owner != self._node and self._node in (local.record.owner, stored.owner):
                # This node must stop changing the record, also after a reboot, before the other one may start to.
                local = await self._replace(local, LocalRecord(merged, is_pending=True))
            put = api_pb2.ChangeCopiesRequest(
                node=self._node, group=self._group, name=self._name, generation=stored.generation,
                put=replica_record_message(merged),
            )  # fmt: skip
            await self._store.change_copies(put)
        await self._replace(local, LocalRecord(merged))

    # ------------------------------------------------------------ the file
    async def _replace(self, expected: LocalRecord, new: LocalRecord) -> LocalRecord:
        """Replace the copy and return the new one. Raise ``Refused`` if it is no longer ``expected``."""

        def replace_if_unchanged(local: LocalRecord) -> LocalRecord:
            if local is not expected:
                raise Refused(msg("replica_record.changed_locally", "the replica record has changed meanwhile"))
            return new

        await self._update(replace_if_unchanged)
        return self._local

    async def _update(self, change: Callable[[LocalRecord], LocalRecord]) -> None:
        """Change the copy, first on disk. Raise ``Unavailable`` if it cannot be written."""
        async with self._file_lock:
            if (new := change(self._local)) == self._local:
                return
            with anyio.CancelScope(shield=True):  # The file and the memory must not differ.
                try:
                    await to_thread.run_sync(two_node_record_file.write, self._path, new)
                except OSError as e:
                    raise Unavailable(concat(self._path, ": ", e.strerror or str(e))) from None
                self._local = new
        changed, self._changed = self._changed, anyio.Event()
        changed.set()
        self._context.on_change()
        if new.is_pending:
            self.wake()
