"""Forward a directory worker's requests to the store, or decide them locally while there is no leader.

In a two-node cluster without a witness, the last primary owns the in-sync set. It gives the set back when the group
moves to the other node. See :attr:`hasys.model.in_sync_set.CopySet.kept`.
"""

import logging
from collections.abc import Callable, Sequence

import anyio
from anyio import to_thread

from hasys.api.schema.prose_fields import get_prose
from hasys.conversion.records import in_sync_set_of, replica_metadata_of
from hasys.directories import control_protocol
from hasys.directories.control_protocol import Role, State
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.in_sync_set import (
    SUPERSEDE_GENERATION_STEP,
    Add,
    Begin,
    Change,
    CopySet,
    Drop,
    GiveBack,
    Report,
    Settle,
    resolve_divergence,
)
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.replicas import standalone_flag
from hasys.reconciler.replicas.directory import message_conversion
from hasys.reconciler.replicas.directory.handover_markers import HandoverMarkers
from hasys.reconciler.replicas.directory.message_conversion import DirectoryContext
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

RETRY_SECONDS = 0.2
"""The delay before a request that has to wait for the other node is repeated."""
PEER_REPORT_SECONDS = 3.0
"""The time within which the other node reports the status of its replica once the nodes are connected."""


def _is_start(query: control_protocol.StoreRequest) -> bool:
    """Return whether the worker becomes the primary if it is told to decide alone.

    A starting worker first reports a set that is newer than the one it was given. A primary reports its current set.
    """
    change = query.change
    return isinstance(change, Begin) or (isinstance(change, Report) and change.copies.generation > query.generation)


class StoreRequestHandler:
    """Handles the requests of one group's worker to change the in-sync set."""

    def __init__(
        self,
        context: DirectoryContext,
        group: str,
        directories: Callable[[], Sequence[pb.ReplicatedDirectory]],
        is_idle: Callable[[State | None], bool],
    ) -> None:
        """Create the handler.

        ``is_idle`` returns whether no worker on this node is writing or can still acknowledge a write.
        """
        self.wait_reason = ""
        """The reason why the worker has not yet become the primary, or ""."""
        self.is_in_sync = False
        """Whether this node's replica was in sync according to its last report."""
        self._context = context
        self._group = group
        self._directories = directories
        self._is_idle = is_idle
        self._markers = HandoverMarkers(context.local.data_dir, context.local.run_dir, group)
        self._may_have_local_changes = True
        """Whether this node may have changed the in-sync set in a way that only its replica metadata records."""
        self._is_giving_back = False
        self._give_back_state: State | None = None
        """The latest state whose metadata may be given back. A start or a decision made alone voids it."""
        self._first_refusal = -1, 0.0
        """The epoch, and the time at which the store first refused this node's rebooted replica in it."""
        self._may_be_standalone = context.local.can_take_over
        """Whether the guard may still have the flag that this node continues without the other replica."""
        self._standalone_generation = 0
        """The generation of the in-sync set at which the flag was last set. Only a later set may clear it."""
        self._open_requests = self._decisions_alone = 0
        self._decided_alone_from = -1
        """The generation of the set that the worker was last told to change alone, until it shows the result."""

    async def handle(
        self, query: control_protocol.StoreRequest, state: State | None, epoch: int
    ) -> control_protocol.StoreReply:
        """Forward a directory worker's in-sync set change to the store, or tell the worker to decide locally.

        If neither is possible, the answer is empty and the worker repeats the request.
        """
        if _is_start(query):  # That state would keep showing a worker that does not write.
            self._give_back_state = None
        self._open_requests += 1
        try:
            return await self._answer(query, state, epoch)
        finally:
            self._open_requests -= 1

    async def _answer(
        self, query: control_protocol.StoreRequest, state: State | None, epoch: int
    ) -> control_protocol.StoreReply:
        context, change = self._context, query.change
        if context.is_thawed_to_stop(self._group):
            return control_protocol.StoreReply(query.number, stops_alone=True)
        previous = state.copies if state is not None else None
        if (self._leaves_peer_behind(change, previous) and not await self._set_standalone(query.generation)) or (
            isinstance(change, Begin) and await self._may_peer_have_diverged()
        ):
            return control_protocol.StoreReply(query.number)
        is_overridden = context.is_overridden(self._group)
        if is_overridden or (context.local.is_two_node and not context.has_leader()):
            return await self._decide_alone(query, state, is_overridden=is_overridden)
        primary_epoch = previous.epoch if previous is not None and previous.writer == context.local.node else 0
        epoch = (
            epoch or primary_epoch if isinstance(change, Begin) else primary_epoch or epoch
        )  # A leader may have assigned a later epoch since.
        request = message_conversion.to_store_request(query, context.local.node, self._group, epoch)
        decisions = self._decisions_alone
        try:
            response = await context.store.change_copy_set(request, message_conversion.STORE_TIMEOUT_SECONDS)
            if context.local.can_take_over and isinstance(change, Drop | Report) and not response.refused:
                response = await self._send_barrier_write(in_sync_set_of(response.copies), epoch)
        except HasysError as e:
            if isinstance(e, Refused) and isinstance(change, Begin):  # The leader awaits the other node's report.
                self.wait_reason = str(e)
                await anyio.sleep(RETRY_SECONDS)
            else:
                log.info("%s: cannot change the in-sync set: %s", self._group, e)
            return control_protocol.StoreReply(query.number)
        answer = control_protocol.StoreReply(
            query.number, in_sync_set_of(response.copies), get_prose(response, "refused")
        )
        if isinstance(change, Begin) and await self._is_refusal_temporary(change, answer, epoch):
            return control_protocol.StoreReply(query.number)
        if isinstance(change, Begin | Report) and not response.refused:
            if decisions == self._decisions_alone:  # A late response may predate a decision that was made alone.
                self._may_have_local_changes = False
                self._mark_reported()
            if isinstance(change, Begin) or not _is_start(query):  # A starting worker reports a term that has ended.
                await to_thread.run_sync(self._markers.clear_given)
            if isinstance(change, Begin) and not await self._set_standalone_if_alone(in_sync_set_of(response.copies)):
                return control_protocol.StoreReply(query.number)
        self._record_membership_events(previous, answer, state)
        return answer

    async def _decide_alone(
        self, query: control_protocol.StoreRequest, state: State | None, *, is_overridden: bool
    ) -> control_protocol.StoreReply:
        """Tell the worker to apply its request without the store, if this node may do that."""
        change, is_start = query.change, _is_start(query)
        if is_start:
            if not is_overridden and self._may_have_given_back(change):
                reason = msg(
                    "agent_directory.move_pending",
                    "the group was moving to the other node; it starts when the nodes can reach each other",
                )
                return control_protocol.StoreReply(query.number, refused=reason)
            in_sync_set = change.copies if isinstance(change, Report) else self._newest_set(state)
            if not await self._set_standalone_if_alone(in_sync_set):
                return control_protocol.StoreReply(query.number)
        elif not is_overridden and (reply := self._check_ownership(query, state.copies if state is not None else None)):
            return reply
        self._may_have_local_changes, self._give_back_state = True, None
        if is_start or not isinstance(change, Add | Report):
            self._markers.clear_reported()
            self._decisions_alone += 1
            self._decided_alone_from = query.generation
        return control_protocol.StoreReply(query.number, alone=True)

    def _may_have_given_back(self, start: Change) -> bool:
        """Return whether this node has asked to return the set, and the store may have no later term."""
        term = self._markers.given_term()
        if term == 0:  # An earlier release left the marker, possibly before a takeover that the report would show.
            return isinstance(start, Begin)
        return term is not None and term >= self._cached_record().begun

    # ------------------------------------------------------------ a start on an unusable replica
    def may_other_node_start(self) -> bool:
        """Return whether the store would accept another primary without any help from this node's replica."""
        record, local = self._cached_record(), self._context.local.node
        return not self._is_set_held_back(record) and any(
            node != local and report.directory.life and record.can_serve(node, report.directory.life)
            for directory in self._directories()
            for node, report in directory.status.copies.items()
        )

    def _is_set_held_back(self, record: CopySet) -> bool:
        """Return whether only this replica's metadata can show if the other node has every acknowledged write."""
        return record.kept and record.writer == self._context.local.node and self._may_have_local_changes

    def advise_forced_failover(self) -> str:
        """Return how to start on the other node of a pair, as the continuation of an error message, or ""."""
        record = self._cached_record()
        others = record.members.keys() - {self._context.local.node}
        if not others or not self._is_set_held_back(record):
            return ""
        return msg(
            "agent_directory.forced_failover_advice",
            "; to start on {node} instead, which lacks anything that this node wrote alone, run "
            "'hasys failover {group} --force --accept-loss --to {node}'",
            node=min(others),
            group=self._group,
        )

    # ------------------------------------------------------------ changes of the policy
    def _cached_record(self) -> CopySet:
        group = self._context.cache.groups.get(self._group)
        return in_sync_set_of(group.status.directories) if group is not None else CopySet()

    def _check_ownership(
        self, query: control_protocol.StoreRequest, current: CopySet | None
    ) -> control_protocol.StoreReply | None:
        """Return the reply for a primary that must not change the set alone yet, or None if it owns the set.

        A policy change passes the ownership without a request of the worker, which therefore learns of it here.
        """
        if current is None:
            return None
        stored = self._cached_record()
        # A drop that only the cache shows must not be adopted, because the other node may not know of it.
        if (stored.begun, stored.members) == (current.begun, current.members) and stored.generation > query.generation:
            return control_protocol.StoreReply(query.number, stored)
        return None if current.kept else control_protocol.StoreReply(query.number)

    def on_policy_change(self) -> None:
        """Record that the new policy's arbiter does not know yet whether the other replica is in sync."""
        self._may_be_standalone = self._context.local.can_take_over

    def is_known_to_store(self, state: State | None) -> bool:
        """Return whether the store has every change that this node has made to the in-sync set, or is making."""
        if state is None or self._open_requests:
            return False
        record, current = self._cached_record(), state.copies
        if current is not None and not self._decided_alone_from < current.generation <= record.generation:
            return False
        return state.notes is None or state.notes.newest_in_sync_set(record) is record

    # ------------------------------------------------------------ two nodes that may each continue without the other
    def _leaves_peer_behind(self, change: Change, previous: CopySet | None) -> bool:
        """Return whether writes may be acknowledged without the other replica once the change is applied."""
        is_alone = previous is not None and len(previous.members) == 1
        voids_add = isinstance(change, Settle) and is_alone and not self._context.has_leader()
        return isinstance(change, Drop) or voids_add

    def _newest_set(self, state: State | None) -> CopySet:
        """Return the newest in-sync set that the object cache or the replica's metadata has."""
        record = self._cached_record()
        return record if state is None or state.notes is None else state.notes.newest_in_sync_set(record)

    async def _set_standalone_if_alone(self, in_sync_set: CopySet) -> bool:
        """Set the flag if a primary begins with a set that lacks the other replica. Return whether to proceed."""
        is_alone = in_sync_set.members.keys() == {self._context.local.node}
        return not is_alone or await self._set_standalone(in_sync_set.generation)

    async def _set_standalone(self, generation: int) -> bool:
        """Set the standalone flag, which keeps the other node from taking over, and return whether to proceed.

        No write may be acknowledged alone before the flag has taken effect. If the guard cannot publish the flag, the
        other node has to learn about the change from the store. ``generation`` is that of the present in-sync set.
        """
        context = self._context
        if not context.local.can_take_over:
            return True
        self._may_be_standalone, self._standalone_generation = True, generation
        with anyio.move_on_after(message_conversion.STORE_TIMEOUT_SECONDS):
            while True:
                try:
                    if await context.set_standalone(self._group, True):
                        return True
                except Refused as e:
                    log.info("%s: %s", self._group, e)
                    return context.has_leader()
                except HasysError as e:
                    log.info("%s: %s", self._group, e)
                await anyio.sleep(standalone_flag.POLL_SECONDS)
        return False

    async def _send_barrier_write(self, in_sync_set: CopySet, epoch: int) -> api_pb2.ChangeCopySetResponse:
        """Send a second write to the store, to confirm that the other node has received an in-sync set change.

        When this write is acknowledged, the other node has received the first one and knows that it was left behind.
        """
        query = control_protocol.StoreRequest(
            0, Settle(in_sync_set.generation + SUPERSEDE_GENERATION_STEP), in_sync_set.generation
        )
        request = message_conversion.to_store_request(
            query, self._context.local.node, self._group, in_sync_set.epoch or epoch
        )
        return await self._context.store.change_copy_set(request, message_conversion.STORE_TIMEOUT_SECONDS)

    async def _may_peer_have_diverged(self) -> bool:
        """Return whether the other node may have written alone and failed before it could report that.

        In that case the leader has to compare the metadata of both replicas before this node becomes the primary.
        """
        context, group = self._context, self._context.cache.groups.get(self._group)
        if (
            not context.local.can_take_over
            or not context.has_leader()
            or group is None
            or context.is_overridden(self._group)
        ):
            return False
        record = in_sync_set_of(group.status.directories)
        replicas = [
            replica
            for directory in self._directories()
            for node, replica in directory.status.copies.items()
            if node != context.local.node
        ]
        metadata = [
            replica_metadata_of(replica.directory.notes) for replica in replicas if replica.directory.HasField("notes")
        ]
        if context.leader_uptime() > PEER_REPORT_SECONDS and resolve_divergence(record, metadata) is record:
            self.wait_reason = ""
            return False
        self.wait_reason = msg(
            "agent_directory.waiting_for_peer", "waiting to learn whether the other node wrote without quorum"
        )
        await anyio.sleep(RETRY_SECONDS)
        return True

    async def _record_peer_in_sync(self) -> None:
        """Record that the other replica is in sync again and may take over."""
        try:
            await self._context.set_standalone(self._group, False)
        except HasysError as e:
            log.info("%s: %s", self._group, e)
            self._may_be_standalone = True

    async def _is_refusal_temporary(self, begin: Begin, answer: control_protocol.StoreReply, epoch: int) -> bool:
        """Return whether a refusal is temporary, because the last primary or the leader has yet to act."""
        in_sync_set, must_wait = answer.copies, False
        if answer.refused and in_sync_set is not None:
            is_kept = in_sync_set.kept and in_sync_set.writer != self._context.local.node
            must_wait = is_kept or self._is_awaiting_permission(begin, in_sync_set, epoch)
        self.wait_reason = answer.refused if must_wait else ""
        if must_wait:
            await anyio.sleep(RETRY_SECONDS)
        return must_wait

    def _is_awaiting_permission(self, begin: Begin, in_sync_set: CopySet, epoch: int) -> bool:
        """Return whether the leader may still permit this node's rebooted replica to start.

        After a power outage a group stays on its node, which can be ready before every replica has reported to the
        leader.
        """
        node = self._context.local.node
        if node not in in_sync_set.members or in_sync_set.permitted or in_sync_set.can_serve(node, begin.life):
            return False
        if self._first_refusal[0] != epoch:
            self._first_refusal = epoch, anyio.current_time()
        return anyio.current_time() < self._first_refusal[1] + PEER_REPORT_SECONDS

    def _mark_reported(self) -> None:
        self._markers.mark_reported(self._context.cache.cluster_generation)

    def _record_membership_events(
        self, previous: CopySet | None, answer: control_protocol.StoreReply, state: State | None
    ) -> None:
        """Record an event for each replica that joined or left the in-sync set."""
        directories, nodes = self._directories(), state.nodes if state is not None else {}
        for reason, epoch, cause in (
            message_conversion.in_sync_membership_events(previous, answer, nodes) if directories else ()
        ):
            self._context.reporter.record_event(reason, ref_of(directories[0]), epoch, cause)

    # ------------------------------------------------------------ giving the in-sync set back
    def reconcile(self, state: State | None) -> None:
        """Return the in-sync set to the store if the group has moved away, as the worker's state allows.

        If the other replica is in sync again, record that it may take over.
        """
        if state is None:  # The next state includes the effect of every reply that the worker has received.
            self._decided_alone_from = -1
        if self._may_be_standalone and self._is_peer_back_in_sync(state):
            self._may_be_standalone = False
            self._context.tasks.start_soon(self._record_peer_in_sync)
        if state is not None:
            self._update_local_in_sync_flag(state)
            self._mark_upgraded_primary(state)
        if self._pending_give_back_request(state) is not None:
            if state is not None and state.role == Role.RECEIVING:
                self._give_back_state = state
            if not self._is_giving_back:
                self._is_giving_back = True
                self._context.tasks.start_soon(self._give_back_in_sync_set)

    def _mark_upgraded_primary(self, state: State) -> None:
        cache = self._context.cache
        is_due = state.role == Role.WRITING and self._markers.is_untracked()
        if is_due and state.copies == self._cached_record() and self.is_known_to_store(state):
            self._markers.mark_reported(cache.cluster_generation)

    def _is_peer_back_in_sync(self, state: State | None) -> bool:
        """Return whether the primary's set has the other replica, and is newer than the last request to drop it.

        Until a worker has become the primary, it reports the store's set, which may be outdated.
        """
        if state is None or state.role != Role.WRITING or state.copies is None:
            return False
        return len(state.copies.members) > 1 and state.copies.generation > self._standalone_generation

    def _update_local_in_sync_flag(self, state: State) -> None:
        record, node = self._cached_record(), self._context.local.node
        metadata = state.notes if state.life else None
        # A node that took over must be able to start the group again after a reboot, which ends its incarnation.
        is_in_sync = metadata is not None and (
            metadata.is_in_sync(node, state.life, record) or metadata.has_unreported_primary_role(node, record)
        )
        if is_in_sync != self.is_in_sync:
            self.is_in_sync = is_in_sync
            self._context.on_sync_change()

    def _pending_give_back_request(self, state: State | None) -> GiveBack | None:
        """Return the request that hands ownership of the in-sync set back to the store, or None if none is due.

        In a two-node cluster, the last primary owns the set until the group moves to the other node.
        """
        local, group = self._context.local, self._context.cache.groups.get(self._group)
        if group is None or group.status.assignment.node in ("", local.node):
            return None
        record = in_sync_set_of(group.status.directories)
        if not record.kept or record.writer != local.node or not self._is_idle(state):
            return None
        metadata = state.notes if state is not None and state.role == Role.RECEIVING else None
        return (
            record.build_give_back_request(metadata)
            if metadata is not None or not self._may_have_local_changes
            else None
        )

    async def wait_for_takeover_report(self) -> None:
        """Give a node that took over the time to report that to a new leader. The set is given back only afterwards."""
        if self._context.local.can_take_over:
            await anyio.sleep(max(0.0, 2 * PEER_REPORT_SECONDS - self._context.leader_uptime()))

    async def _give_back_in_sync_set(self) -> None:
        try:
            await self.wait_for_takeover_report()
            while (change := self._pending_give_back_request(self._give_back_state)) is not None:
                await to_thread.run_sync(self._markers.mark_given, change.copies.begun)
                query = control_protocol.StoreRequest(0, change, 0)
                request = message_conversion.to_store_request(query, self._context.local.node, self._group, 0)
                try:
                    await self._context.store.change_copy_set(request, message_conversion.STORE_TIMEOUT_SECONDS)
                except HasysError as e:
                    log.info("%s: cannot hand back the in-sync set yet: %s", self._group, e)
                await anyio.sleep(RETRY_SECONDS)  # Wait for the change to reach the cache.
        except OSError as e:
            log.warning("%s: %s: cannot hand back the in-sync set: %s", self._group, self._markers.given, e.strerror)
        finally:
            self._is_giving_back = False
