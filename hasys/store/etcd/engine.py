"""The consensus engine that keeps the log in etcd and elects the leader through an etcd key."""

import asyncio
import logging
import secrets
from collections.abc import Callable
from contextlib import suppress

from hasys.config import Member, NodeConfig
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.model.timing import Timing, format_seconds
from hasys.store.etcd import snapshots
from hasys.store.etcd.appender import Appender
from hasys.store.etcd.client import EtcdClient, QuotaExceeded, TlsFiles
from hasys.store.etcd.election import Election, ElectionTxn, LeaderRecord, TxnKind
from hasys.store.etcd.keys import (
    KeyLayout,
    build_election_txn,
    build_recreate_txn,
    get,
    parse_claim_response,
    put,
    revision_equals,
    value_equals,
)
from hasys.store.etcd.log_follower import TXN_TIMEOUT_SECONDS, EtcdLog, LogCallbacks
from hasys.store.etcd.maintenance_warnings import MaintenanceMonitor
from hasys.store.etcd.membership import EtcdMembership
from hasys.store.etcd.peer_monitor import PeerMonitor, quorum_critical_members, server_errors
from hasys.store.etcd.raft_log_retirement import retire_local_log
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.interfaces import (
    NO_CALLBACKS,
    ApplyResult,
    EngineCallbacks,
    EngineStatus,
    LeadershipProof,
    StateMachine,
)
from hasys.store.leader.guard_reachability import merge_faults
from hasys.store.log.event_callbacks import Listeners
from hasys.store.log.membership import Membership
from hasys.store.log.proposals import ProposalQueue

log = logging.getLogger(__name__)


class EtcdEngine:
    """An implementation of ``hasys.store.interfaces.ReconfigurableEngine`` on top of etcd.

    Use it in one event loop only. :meth:`run` serves until it is cancelled.
    """

    def __init__(
        self, config: NodeConfig, timing: Timing, machine: StateMachine, *, callbacks: EngineCallbacks = NO_CALLBACKS
    ) -> None:
        assert config.etcd is not None, "node.yaml must configure etcd"
        settings, self.name, self._config, self._machine = config.etcd, config.name, config, machine
        self._etcd = EtcdClient(settings.servers, TlsFiles(settings.ca, settings.certificate, settings.key))
        self._keys = KeyLayout(settings.space)
        self._election = Election(config.name, timing, lambda: secrets.token_hex(8))
        self._election.is_low_priority = callbacks.is_low_priority
        self._callbacks = callbacks
        log_callbacks = LogCallbacks(
            lambda name, results: self._appender.on_applied(name, results), self._on_members_key, self._on_log_progress
        )
        self._log = EtcdLog(self._etcd, self._keys, machine, self._election, log_callbacks)
        self.replay = self._log.replay
        self._appender: Appender = Appender(self._log, self._election)
        self._proposed = asyncio.Event()
        self._proposals = ProposalQueue(self._proposed.set)
        self._maintenance = MaintenanceMonitor(
            self._etcd, self._keys.leader, settings.certificate, lambda: self.replay.revision
        )
        self._on_change: Listeners[[]] = Listeners()
        self._on_applied: Listeners[[int]] = Listeners()
        self._notified_state: tuple[object, ...] = ()
        self._notified_index = 0
        self._started_at = 0.0
        self._election_wakeup = asyncio.Event()
        self._keys_deleted = False
        self._progress = asyncio.Event()
        """Set and then replaced whenever an entry is applied or the leader changes."""
        self._peers = PeerMonitor(
            config,
            callbacks.get_report,
            self._on_change,
            callbacks.on_report,
            callbacks.get_all_members,
            callbacks.accept_tunnel,
        )
        self.membership = EtcdMembership(config.name, config.store_members)
        self._on_members: Listeners[[]] = Listeners()
        self._election.is_unreachable = lambda name: name not in self.live_voters()
        self._election.is_partitioned = self._is_leader_partitioned

    # ------------------------------------------------------------ engine interface
    async def run(self) -> None:
        self._started_at = asyncio.get_running_loop().time()
        try:
            await retire_local_log(self._config.data_dir, self._etcd, self._keys)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._log.load_and_watch())
                tasks.create_task(self._election_loop(tasks))
                tasks.create_task(self._append_loop(tasks))
                tasks.create_task(self._maintenance.run())
                tasks.create_task(self._peers.run(lambda: self._election.timing))
        finally:
            self._appender.stop()
            self._proposals.shut_down()
            await self._etcd.close()

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        started = asyncio.get_running_loop().time()
        applied = await self._proposals.propose(command, timeout)
        self._callbacks.on_write_latency(asyncio.get_running_loop().time() - started)
        return applied

    async def _append_loop(self, tasks: asyncio.TaskGroup) -> None:
        """Write proposals to etcd. The task wakes in the next loop iteration, so proposals made until then share an
        entry.
        """
        while True:
            await self._proposed.wait()
            self._proposed.clear()
            self._proposals.submit(self._appender, asyncio.get_running_loop().time())
            for entry in self._appender.take_proposed_entries():
                tasks.create_task(self._appender.write(entry))

    async def confirm_leadership(self, *, timeout: float) -> None:
        leader = self._election.leader
        if not self._election.is_leader:
            raise Unavailable(msg("consensus.not_leader", "this member is not the leader"))
        keys = self._keys
        read = pb.TxnRequest(
            compare=[value_equals(keys.leader, leader.encode())], success=[get(keys.last, keys_only=True)]
        )
        try:
            async with asyncio.timeout(timeout):
                response = await self._log.txn(read, timeout=timeout)
                if not response.succeeded:
                    raise Unavailable(msg("consensus.no_longer_leader", "this member is no longer the leader"))
                last_revision = max((kv.mod_revision for kv in response.responses[0].response_range.kvs), default=0)
                while self.replay.revision < last_revision:
                    await self._wait_for_progress()
        except TimeoutError, Unknown:
            raise Unavailable(
                msg(
                    "etcd_engine.leadership_unconfirmed",
                    "etcd did not confirm within {duration} that this member is still the leader",
                    duration=format_seconds(timeout),
                )
            ) from None

    def leadership_proof(self) -> LeadershipProof | None:
        election, now = self._election, asyncio.get_running_loop().time()
        if not election.has_proof(now, self.replay.revision):
            return None
        return LeadershipProof(election.term, self.replay.applied_index, election.t_q, election.silent_since)

    def status(self) -> EngineStatus:
        election, now = self._election, asyncio.get_running_loop().time()
        has_leader, peers = election.has_leader(now), self._peers
        is_leader = election.is_leader and has_leader
        transport, faults = peers.transport, self._callbacks.get_path_faults()
        unreachable = transport.unreachable_addresses() if transport is not None else {}
        return EngineStatus(
            role="Leader" if is_leader else "Follower",
            leader=election.leader.name if has_leader else None,
            term=election.term,
            commit_index=self.replay.applied_index,
            applied_index=self.replay.applied_index,
            voters=self.membership.current.voters,
            connected=tuple(p.name for p in transport.peers.values() if p.is_reachable)
            if transport is not None
            else (),
            quorum=has_leader,
            message=self._status_message(),
            unreachable={
                name: merge_faults(addresses, faults.get(name, ())) for name, addresses in unreachable.items()
            },
            levels=transport.levels() if transport is not None else {},
            responsive=peers.responsive_peers(election.timing.leader_fallback) if is_leader else None,
            peer_connectivity={peer: frozenset(report.reached) for peer, (_, report) in peers.reports.items()},
            peer_reports={peer: (at, report.told) for peer, (at, report) in peers.reports.items()},
            certificate_errors={p.name: p.certificate_error for p in transport.peers.values() if p.certificate_error}
            if transport is not None
            else {},
            leaderless_seconds=0.0
            if has_leader
            else max(0.0, now - max(election.seen_at, election.t_q, self._started_at)),
            quorum_critical=quorum_critical_members(
                self._etcd.endpoints, self._etcd.errors, self.membership.current.members
            ),
            is_member=self.membership.includes_self,
            is_full=election.is_full,
        )

    def awaited_remote_members(self) -> tuple[str, ...]:
        """Return no members, because a cluster that uses etcd has only one site."""
        return ()

    def on_change(self, callback: Callable[[], None]) -> None:
        self._on_change.add(callback)

    def on_applied(self, callback: Callable[[int], None]) -> None:
        self._on_applied.add(callback)

    def members(self) -> tuple[Member, ...] | None:
        return self.membership.members_stored_in_etcd

    def on_members_change(self, callback: Callable[[], None]) -> None:
        self._on_members.add(callback)

    async def wait_durable(self) -> None:
        """Return at once: every applied entry is already on the disks of a majority of the etcd servers."""

    async def transfer_leadership(self, successor: str = "") -> None:
        loop = asyncio.get_running_loop()
        resignation = self._election.resign(loop.time(), successor)
        if resignation is None:
            return
        await self._run_election_txn(resignation)
        with suppress(TimeoutError):
            async with asyncio.timeout(2 * self._election.timing.election_max):
                while self._election.leader.name in ("", self.name):
                    await self._wait_for_progress()

    # ------------------------------------------------------------ membership
    def learners(self) -> frozenset[str]:
        """Return an empty set: no member replicates the log, because etcd holds it."""
        return frozenset()

    def live_voters(self) -> frozenset[str]:
        return self._peers.responsive_peers(self._election.timing.leader_fallback) | {self.name}

    def is_membership_committed(self) -> bool:
        return True

    def confirm_no_takeover(self) -> tuple[str, ...]:
        raise Refused(msg("etcd_engine.single_site", "a cluster that stores its state in etcd has only one site"))

    def yield_to_site(self) -> str:
        raise Refused(msg("etcd_engine.single_site", "a cluster that stores its state in etcd has only one site"))

    def check_removal(self, name: str) -> None:
        self.membership.require_leader(self._election.is_leader)
        self.membership.without_member(name, self.live_voters())

    async def add_member(self, member: Member, *, timeout: float) -> None:
        self.membership.require_leader(self._election.is_leader)
        desired = self.membership.with_member(member)
        if desired is not None:
            await self._change_members(desired, timeout)

    async def remove_member(self, name: str, *, timeout: float) -> None:
        self.check_removal(name)
        if name == self.name:
            raise Unavailable(
                msg(
                    "consensus.leader_must_transfer",
                    "{node} is the leader and must transfer leadership first",
                    node=name,
                )
            )
        await self._change_members(self.membership.without_member(name, self.live_voters()), timeout)

    async def _change_members(self, desired: Membership, timeout: float) -> None:
        """Write the new membership, provided that this member still leads and no other change came first."""
        keys, revision = self._keys, self.membership.revision
        compare = [value_equals(keys.leader, self._election.leader.encode()), revision_equals(keys.members, revision)]
        change = pb.TxnRequest(compare=compare, success=[put(keys.members, desired.encode())])
        if not (await self._log.txn(change, timeout=timeout)).succeeded:
            raise Unavailable(
                msg(
                    "etcd_engine.membership_conflict", "the membership or the leader changed in the meantime; try again"
                )
            )
        try:
            async with asyncio.timeout(timeout):
                while self.membership.revision == revision:
                    await self._wait_for_progress()
        except TimeoutError:
            raise Unknown(
                msg(
                    "etcd_engine.membership_not_seen",
                    "the membership has changed, but this member did not see the change within {duration}; "
                    "check the member list",
                    duration=format_seconds(timeout),
                )
            ) from None

    def _on_members_key(self, kv: pb.KeyValue) -> None:
        if self.membership.apply_members_key(kv.mod_revision, kv.value):
            if not self.membership.includes_self:
                log.warning("%s is no longer a member", self.name)
            self._peers.set_members(self.membership.current.members if self.membership.includes_self else ())
            self._on_members()

    # ------------------------------------------------------------ methods outside the engine interface
    def set_timing(self, timing: Timing) -> None:
        self._election.set_timing(asyncio.get_running_loop().time(), timing)
        self._election_wakeup.set()

    async def load_state_without_election(self) -> int:
        """Load the state without joining the election, and return the last leader's term. Raises ``HasysError``."""
        try:
            await self._log.load()
            return self._election.term
        finally:
            await self._etcd.close()

    def _on_log_progress(self) -> None:
        """Notify the listeners and wake the election loop after the log has delivered changes."""
        if self.replay.applied_index != self._notified_index:
            self._notified_index = self.replay.applied_index
            self._on_applied(self.replay.applied_index)
        self._election_wakeup.set()
        self._notify_changes()

    # ------------------------------------------------------------ leader election
    async def _election_loop(self, tasks: asyncio.TaskGroup) -> None:
        """Send the election's transactions when they are due, and take snapshots while this member leads."""
        loop = asyncio.get_running_loop()
        snapshot_task: asyncio.Task[None] | None = None
        while True:
            self._election_wakeup.clear()
            now = loop.time()
            for election_txn in self._election.due_txns(now) if self.membership.includes_self else ():
                tasks.create_task(self._run_election_txn(election_txn))
            self._log.restart_watch_if_lagging(now)
            self._notify_changes()
            if (
                self._election.is_leader
                and snapshots.is_due(self._log)
                and (snapshot_task is None or snapshot_task.done())
            ):
                snapshot_task = tasks.create_task(self._save_snapshot())
            timeout = (
                max(0.001, self._election.next_deadline(now) - now)
                if self._election.revision >= 0
                else TXN_TIMEOUT_SECONDS
            )
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await self._election_wakeup.wait()

    def _is_leader_partitioned(self, leader: str) -> bool:
        """Return whether this member should depose a leader that it cannot reach.

        That is the case if the leader is cut off from a majority of the members, or if it has lost a network link and
        no other member is on its side.
        """
        partition = self._peers.members_cut_off_from_leader(leader, self._election.timing.election_min)
        all_members = {member.name for member in self.membership.current.members}
        if not partition or self._election.is_low_priority():
            return False
        return 2 * len(partition) > len(all_members) or self._callbacks.is_leader_stranded(
            leader, all_members - partition - {leader}
        )

    async def _run_election_txn(self, txn: ElectionTxn) -> None:
        """Send one election transaction and report its outcome to the election."""
        loop, election = asyncio.get_running_loop(), self._election
        txn_request = build_election_txn(self._keys, txn)
        is_repeated = txn.kind is not TxnKind.RESIGN  # a resignation goes to a responsive server
        timeout = election.timing.ttl if is_repeated else election.timing.leader_fallback
        try:
            response = await self._log.txn(
                txn_request, timeout=timeout, endpoint=self._etcd.next_endpoint() if is_repeated else ""
            )
        except HasysError as e:
            election.on_txn_failure(loop.time(), txn, full=isinstance(e, QuotaExceeded))
            self._election_wakeup.set()
            return
        now, succeeded, revision, marked = loop.time(), response.succeeded, response.header.revision, True
        if txn.kind is TxnKind.CLAIM and (claim_result := parse_claim_response(txn, response)) is not None:
            succeeded, (revision, marked) = True, claim_result
        deleted = False
        if not succeeded or txn.kind is TxnKind.POLL:
            kvs = response.responses[0].response_range.kvs
            deleted = not kvs and election.revision > 0
            for kv in kvs:
                election.on_leader_key(now, kv.mod_revision, LeaderRecord.decode(kv.value))
        if succeeded:
            election.on_success(now, txn, revision, marked=marked)
        else:
            election.on_txn_failure(now, txn)
        self._election_wakeup.set()
        if deleted:
            await self._recreate_leader_key()

    async def _recreate_leader_key(self) -> None:
        """Recreate a deleted leader key.

        The term jumps as after a restore, because this member may have missed terms.
        """
        vacant = LeaderRecord(self._election.term + RECOVERY_JUMP, "", secrets.token_hex(8))
        with suppress(HasysError):  # the next read finds the key missing again
            response = await self._log.txn(build_recreate_txn(self._keys, vacant), timeout=TXN_TIMEOUT_SECONDS)
            self._keys_deleted = not response.succeeded and not response.responses[0].response_range.kvs
            if response.succeeded:
                log.warning("the leader key was deleted from etcd and has been recreated")

    async def _save_snapshot(self) -> None:
        try:
            await snapshots.save(self._log, self._machine, self._election.leader)
        except HasysError as e:
            log.warning("cannot save a snapshot: %s", e)
            await asyncio.sleep(TXN_TIMEOUT_SECONDS)

    # ------------------------------------------------------------ status and notifications
    def _status_message(self) -> str:
        """Return a one-line description of the most important problem, or "" if the engine is healthy."""
        if not self.membership.includes_self:
            return msg("consensus.no_longer_member", "no longer a member")
        if self._keys_deleted:
            return msg(
                "etcd_engine.keys_deleted",
                "this cluster's keys were deleted from etcd; restore a backup with 'hasys cluster restore'",
            )
        if self._election.is_full:
            return msg(
                "etcd_engine.full",
                "etcd is full, so running groups continue but nothing can change; compact and defragment "
                "etcd, then disarm its alarm",
            )
        failing = self._etcd.overdue_endpoints(self._election.timing.leader_fallback) | self._etcd.errors
        errors = join_texts("; ", server_errors(self._etcd.endpoints, failing, self.membership.current.members))
        return errors or (
            self._maintenance.message if self._log.loaded else msg("etcd_engine.loading", "loading the state from etcd")
        )

    async def _wait_for_progress(self) -> None:
        await self._progress.wait()

    def _notify_changes(self) -> None:
        """Wake the tasks that wait for progress, and notify the listeners if the role, leader or term has changed."""
        self._progress.set()
        self._progress = asyncio.Event()
        election = self._election
        leader = election.leader.name if election.has_leader(asyncio.get_running_loop().time()) else None
        if leader is not None and self._proposals.queued_count:
            self._proposed.set()
        state = (self.leadership_proof() is not None, election.is_leader, leader, election.term)
        if state != self._notified_state:
            log.info("%s in term %d, leader %s", self.status().role, election.term, leader or "unknown")
            self._notified_state = state
            self._on_change()
