"""The Raft engine, which drives one core with a disk thread, connections and timers in the caller's event loop.

All events of one loop iteration (messages, proposals, a finished disk job) are handled by a single advance of the core
at the end of the iteration. They share one append, one message per follower and one disk job.
"""

import asyncio
import concurrent.futures
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from hasys.config import Member, NodeConfig
from hasys.config.state import damage_notices, records
from hasys.lease.wire import KeepAlive
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable, Unknown
from hasys.model.timing import Timing, format_seconds
from hasys.store.interfaces import (
    NO_CALLBACKS,
    ApplyResult,
    EngineCallbacks,
    EngineStatus,
    LeadershipProof,
    ServiceClaim,
    StateMachine,
)
from hasys.store.leader.guard_reachability import merge_faults
from hasys.store.log.connections import TlsContexts
from hasys.store.log.event_callbacks import Listeners, wait_for_call
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership, StartupInfo
from hasys.store.log.proposals import ProposalQueue
from hasys.store.log.shutdown_reasons import CompeteWithSurvivor, DiskFailed, YieldToSite
from hasys.store.log.timer import DeadlineTimer
from hasys.store.log.transport import Transport, TransportCallbacks
from hasys.store.raft import awaited_survivor_file
from hasys.store.raft.awaited_survivor_file import Wait
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import JOURNAL_FILE, OpenedJournal, WriteJob, open_journal
from hasys.store.shared_ports import SharedPorts
from hasys.store.sites.site_takeover_check_time_file import TakeoverCheck
from hasys.v1 import raft_pb2 as pb

log = logging.getLogger(__name__)

JOURNAL_DISCARDED = "the journal was quarantined"
"""The words with which the log reports a damaged journal. Tests check that they are absent."""


class RaftEngine:
    """An implementation of ``hasys.store.interfaces.ReconfigurableEngine`` with embedded Raft.

    Use it in one event loop only. :meth:`run` serves until it is cancelled.
    """

    def __init__(
        self,
        config: NodeConfig,
        timing: Timing,
        machine: StateMachine,
        *,
        data_dir: Path,
        prepare: Callable[[LogDirectory], StartupInfo] = lambda directory: StartupInfo(),
        callbacks: EngineCallbacks = NO_CALLBACKS,
        shared_ports: SharedPorts | None = None,
    ) -> None:
        """``prepare`` runs on the locked data directory before the journal is read.

        With ``shared_ports``, the engine shares its process with others, and keeps a short log to save memory.
        """
        if not config.me.has_store:
            raise Refused(
                msg("raft.observer_has_no_log", "{node} is a local observer and keeps no log", node=config.name)
            )
        self._config = config
        self._timing = timing
        self._machine = machine
        self._data_dir = data_dir
        self._takeover_check = TakeoverCheck(config.takeover_check_file)
        self._prepare = prepare
        self._callbacks = callbacks
        self._shared_ports = shared_ports
        self._core: RaftCore | None = None
        self._transport: Transport | None = None
        self._disk_thread = concurrent.futures.ThreadPoolExecutor(1, thread_name_prefix="journal")
        self._proposals = ProposalQueue(self._schedule_advance)
        self._advance_scheduled = False
        self._cached_proof: tuple[LeadershipProof | None, ...] = ()
        """The leadership proof as of the last event. An empty tuple means that it must be recomputed."""
        self._timer = DeadlineTimer(self._on_timer)
        self._failure: asyncio.Future[None] | None = None
        self._on_change: Listeners[[]] = Listeners()
        self._on_applied: Listeners[[int]] = Listeners()
        self._on_written: Listeners[[]] = Listeners()
        self._notified_state: tuple[object, ...] = ()
        self._notified_index = 0
        self._saved_wait = Wait()
        self._missing_voters: tuple[str, ...] = ()
        self._members: Membership | None = None
        self._on_members: Listeners[[]] = Listeners()

    # ------------------------------------------------------------ engine interface
    async def run(self) -> None:
        """Serve until cancelled. Raises :class:`DiskFailed`, or any other exception, if the engine cannot continue."""
        loop = asyncio.get_running_loop()
        self._failure = loop.create_future()
        cleanup = ExitStack()  # A cancelled call still takes the lock, but its result is lost.
        try:
            directory = await loop.run_in_executor(self._disk_thread, self._lock_data_dir, cleanup)
            startup = await loop.run_in_executor(self._disk_thread, self._prepare, directory)
            opened = await loop.run_in_executor(self._disk_thread, open_journal, directory)
            if opened.loss_reason:
                damage = self._data_dir / JOURNAL_FILE, damage_notices.Consequence.LOG_DISCARDED
                await loop.run_in_executor(self._disk_thread, damage_notices.leave, *damage)
            contexts = await loop.run_in_executor(self._disk_thread, TlsContexts.load, self._config)
            await self._serve(opened, startup, contexts)
        except OSError as e:
            raise DiskFailed(
                msg(
                    "raft.disk_failed",
                    "{path}: {output}: this member cannot keep its log",
                    path=self._data_dir,
                    output=e.strerror or e,
                )
            ) from e
        finally:
            self._core, self._cached_proof = None, ()
            self._proposals.shut_down()
            await asyncio.shield(loop.run_in_executor(None, self._disk_thread.shutdown))
            cleanup.close()

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        started = asyncio.get_running_loop().time()
        applied = await self._proposals.propose(command, timeout)
        self._callbacks.on_write_latency(asyncio.get_running_loop().time() - started)
        return applied

    async def confirm_leadership(self, *, timeout: float) -> None:
        core, loop = self._require_core(), asyncio.get_running_loop()
        confirmed: asyncio.Future[bool] = loop.create_future()
        core.confirm_leadership(
            loop.time(), lambda is_leader: None if confirmed.done() else confirmed.set_result(is_leader)
        )
        self._schedule_advance()
        try:
            async with asyncio.timeout(timeout):
                is_leader = await confirmed
        except TimeoutError:
            raise Unavailable(
                msg(
                    "raft.leadership_unconfirmed",
                    "no majority confirmed within {duration} that this member is still the leader",
                    duration=format_seconds(timeout),
                )
            ) from None
        if not is_leader:
            raise Unavailable(msg("consensus.no_longer_leader", "this member is no longer the leader"))

    def leadership_proof(self) -> LeadershipProof | None:
        """Return the leadership proof. It is cached between events, because every API call needs it several times."""
        if not self._cached_proof:
            self._cached_proof = (self._core.leadership_proof() if self._core is not None else None,)
        return self._cached_proof[0]

    def status(self) -> EngineStatus:
        core, transport = self._core, self._transport
        if core is None or transport is None:
            voters = core.voters if core is not None else tuple(v.name for v in self._config.voters)
            return EngineStatus(
                "Follower", None, 0, 0, 0, voters, (), quorum=False, message=msg("raft.starting", "starting")
            )
        status = build_status(core, transport, self._callbacks.get_path_faults(), asyncio.get_running_loop().time())
        if survivor := core.competitors.survivors.present:
            own, other = self._get_service_claim(core, survivor), core.competitors.survivors.get_hello(survivor)
            status = replace(
                status,
                data_times={core.name: own.data_time, survivor: other.data_time},
                older_data_times={core.name: own.older_data_times, survivor: other.older_data_times},
            )
        return status

    def awaited_remote_members(self) -> tuple[str, ...]:
        """Return the members at other sites that must respond before the leader can rule out a site takeover.

        This is ``EngineStatus.awaited_remote``, without the cost of building the whole status.
        """
        return self._core.competitors.awaited_members() if self._core is not None and self._core.is_leader else ()

    def survivor_wait(self) -> Wait:
        """Return the competing survivors, and the groups that may run in spite of them."""
        return self._core.competitors.survivors.wait if self._core is not None else Wait()

    def generation_id(self) -> int | None:
        """Return the ID of the log's cluster generation, or None while there is no log."""
        generation_id, is_blank = self._core.log_identity() if self._core is not None else (0, True)
        return None if is_blank else generation_id

    def has_leader(self) -> bool:
        """Return ``EngineStatus.quorum``, without the cost of building the whole status."""
        return self._core is not None and self._core.leader is not None and self._core.elections.has_live_leader()

    def joined_members(self) -> frozenset[str]:
        """Return the members whose stores are connected to this one, and so belong to its cluster generation."""
        peers = self._transport.peers.values() if self._transport is not None else ()
        return frozenset(peer.name for peer in peers if peer.receivers)

    def may_compete(self, node: str) -> bool:
        """See :meth:`hasys.store.raft.competing_survivors.CompetingSurvivors.may_compete`."""
        return self._core is not None and self._core.competitors.survivors.may_compete(node)

    def admit_guard(self, keepalive: KeepAlive) -> bool:
        """Return whether to answer a guard, and pass the term of another survivor that it has followed."""
        core, transport, node = self._core, self._transport, keepalive.node
        if core is None or transport is None or not core.membership.survivor_term:
            return True
        survivors, term = core.competitors.survivors, keepalive.confirmed[0] if keepalive.confirmed else 0
        has_joined = node == core.name or (node in transport.peers and bool(transport.peers[node].receivers))
        if has_joined and (needed := survivors.find_term_above(term)):
            self._deliver_event_to_core(lambda now: core.campaign_above(now, needed))
        known = survivors.wait, survivors.present
        is_admitted = survivors.admit_guard(keepalive, has_joined=has_joined)
        if (survivors.wait, survivors.present) != known:
            self._schedule_advance()
        return is_admitted

    def on_change(self, callback: Callable[[], None]) -> None:
        self._on_change.add(callback)

    def on_applied(self, callback: Callable[[int], None]) -> None:
        self._on_applied.add(callback)

    async def transfer_leadership(self, successor: str = "") -> None:
        """Ask ``successor``, or any caught-up member, to lead, and wait for that for at most two election timeouts."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + 2 * self._timing.election_max
        while self._core is not None and self._core.is_leader and loop.time() < deadline:
            self._core.transfer_leadership(loop.time(), successor)
            self._schedule_advance()
            with suppress(TimeoutError):
                async with asyncio.timeout(self._timing.election_min):
                    await wait_for_call(self._on_change)

    # ------------------------------------------------------------ methods outside the engine interface
    def set_timing(self, timing: Timing) -> None:
        """Switch to new timings. The caller is responsible for applying timing changes in a safe order."""
        self._timing = timing
        if self._core is not None:
            self._core.set_timing(timing)
            self._schedule_advance()

    def request_snapshot(self) -> None:
        """Take a snapshot of the applied state, which a restart without a majority then restores."""
        if self._core is not None:
            self._core.compactor.is_requested = True
            self._schedule_advance()

    async def wait_durable(self) -> None:
        """Wait until every applied entry is on this member's disk.

        A lagging member can apply committed entries before it has written them.
        """
        while (core := self._core) is None or core.journal.durable_index < core.applied_index:
            await wait_for_call(self._on_written, self._on_change, self._on_applied)

    # ------------------------------------------------------------ membership
    def members(self) -> tuple[Member, ...] | None:
        explicit = self._core.membership_stored_in_log if self._core is not None else None
        return explicit.members if explicit is not None else None

    def learners(self) -> frozenset[str]:
        """Return the members that are still catching up on the log and do not vote yet."""
        return self._core.membership.learners if self._core is not None else frozenset()

    def on_members_change(self, callback: Callable[[], None]) -> None:
        self._on_members.add(callback)

    def live_voters(self) -> frozenset[str]:
        return self._core.live_voters() if self._core is not None else frozenset()

    def is_membership_committed(self) -> bool:
        return self._core is not None and self._core.changer.is_latest_change_committed()

    async def add_member(self, member: Member, *, timeout: float) -> None:
        await self._change_membership(lambda core, now: core.add_member(now, member), timeout)

    async def remove_member(self, name: str, *, timeout: float) -> None:
        await self._change_membership(lambda core, now: core.remove_member(now, name), timeout)

    def confirm_no_takeover(self) -> tuple[str, ...]:
        return self._call_core(lambda core: core.competitors.confirm_no_takeover())

    def yield_to_site(self) -> str:
        return self._call_core(lambda core: core.competitors.end_generation())

    def _call_core[Result](self, action: Callable[[RaftCore], Result]) -> Result:
        """Bring the core up to date, call ``action`` on it, and schedule an advance for the effects."""
        core = self._require_core()
        core.advance(asyncio.get_running_loop().time())
        self._schedule_advance()
        return action(core)

    def check_removal(self, name: str) -> None:
        self._require_core().check_member_removable(asyncio.get_running_loop().time(), name)

    def _require_core(self) -> RaftCore:
        if self._core is None:
            raise Unavailable(msg("raft.not_running", "this member is starting or stopping"))
        return self._core

    async def _change_membership(self, change: Callable[[RaftCore, float], int], timeout: float) -> None:
        """Make a membership change and wait until it is applied.

        Raises ``Unknown`` on a timeout or a change of leader.
        """
        core, loop = self._require_core(), asyncio.get_running_loop()
        term, index = core.term, change(core, loop.time())
        self._schedule_advance()
        try:
            async with asyncio.timeout(timeout):
                while core.is_leader and core.term == term and core.applied_index < index:
                    await wait_for_call(self._on_applied, self._on_change)
        except TimeoutError:
            raise Unknown(
                msg(
                    "raft.membership_timed_out",
                    "the change was not committed within {duration}; the membership may still change",
                    duration=format_seconds(timeout),
                )
            ) from None
        if core.term != term or core.applied_index < index:
            raise Unknown(msg("raft.membership_leader_changed", "the leader changed; the membership may have changed"))

    @property
    def refused_connection_count(self) -> int:
        """The number of connections that were refused on the consensus port."""
        return self._transport.refused_connection_count if self._transport is not None else 0

    # ------------------------------------------------------------ serving
    def _lock_data_dir(self, cleanup: ExitStack) -> LogDirectory:
        """Open and lock the data directory. Two processes on one journal would each assume that they own it."""
        directory = LogDirectory(self._data_dir)
        cleanup.callback(directory.close)
        if not directory.try_lock():
            raise Refused(msg("raft.data_dir_in_use", "{path} is in use by another store process", path=self._data_dir))
        directory.check_writable()
        return directory

    async def _serve(self, opened: OpenedJournal, startup: StartupInfo, contexts: TlsContexts) -> None:
        loop = asyncio.get_running_loop()
        if opened.loss_reason:
            log.error(
                "%s: %s; %s, and this member will not vote until it is readmitted",
                self._data_dir,
                opened.loss_reason,
                JOURNAL_DISCARDED,
            )
        if startup.join_reason and not opened.existed:
            opened = replace(opened, loss_reason=startup.join_reason)
        assert self._failure is not None
        core = RaftCore(
            self._config.name,
            startup.members or Membership(self._config.store_members),
            timing=self._timing,
            opened=opened,
            machine=self._machine,
            now=loop.time(),
        )
        if (age := await loop.run_in_executor(self._disk_thread, self._takeover_check.read_age)) is not None:
            core.competitors.record_no_takeover(age)
        self._saved_wait, is_same_boot = await loop.run_in_executor(self._disk_thread, self._read_wait, core.membership)
        core.competitors.survivors.restore(self._saved_wait, is_same_boot=is_same_boot)
        core.competitors.survivors.has_data = self._callbacks.has_data
        if self._shared_ports is not None:
            core.compactor.keep_log_short()
        core.set_timing(self._timing)  # a restored snapshot may have changed the timing
        transport = Transport(
            self._config,
            contexts,
            TransportCallbacks(
                on_message=partial(self._on_message, core),
                on_connected=lambda peer: self._deliver_event_to_core(lambda now: core.on_connected(now, peer)),
                on_disconnected=lambda peer: self._deliver_event_to_core(lambda now: core.on_disconnected(now, peer)),
                on_peer_closed=lambda peer: self._deliver_event_to_core(lambda now: core.on_peer_closed(now, peer)),
                on_failure=self._stop_with_error,
                on_paths_change=self._on_change,
                get_log_identity=core.log_identity,
                has_membership=lambda: core.membership_stored_in_log is not None,
                get_generation=lambda: core.membership.generation,
                get_survivor_term=lambda peer: core.membership.survivor_term_for(core.name, peer),
                get_service_claim=partial(self._get_service_claim, core),
                is_serving=core.competitors.is_serving,
                on_other_generation=self._on_other_generation,
                get_all_members=self._callbacks.get_all_members,
                accept_tunnel=self._callbacks.accept_tunnel,
                get_allowed_silence=lambda: self._timing.leader_fallback,
            ),
        )
        core.get_report = lambda: pb.Sight(reached=transport.writable_peers(), told=self._callbacks.get_report())
        core.elections.is_low_priority = self._callbacks.is_low_priority
        core.changer.may_promote = self._callbacks.may_promote
        core.competitors.has_successor = self._callbacks.has_successor
        self._core, self._transport, self._members, self._cached_proof = core, transport, None, ()
        self._update_transport_peers(core, transport)
        check_task = loop.create_task(self._takeover_check.run(lambda: core.competitors.takeover_check_age))
        try:
            await transport.start(self._shared_ports)
            self._schedule_advance()
            await self._failure
        finally:
            check_task.cancel()
            self._timer.cancel()
            await transport.stop()

    def _on_message(self, core: RaftCore, peer: str, message: pb.Message, network: int) -> None:
        core.competitors.survivors.on_message(peer)
        self._deliver_event_to_core(lambda now: core.receive(now, peer, message, network))
        if message.HasField("heartbeat_answer"):
            self._callbacks.on_report(message.heartbeat_answer.sight.told)

    def _on_other_generation(self, peer: str, hello: pb.Hello) -> None:
        """Handle a peer whose log belongs to another cluster generation, and stop if this member must yield."""
        if (core := self._core) is None:
            return
        self._schedule_advance()  # The peer may be a new competitor.
        if core.competitors.on_other_generation(peer, hello):
            claim = self._get_service_claim(core, peer)
            has_writes = claim.may_outdate(hello.generation_time, is_survivor_unused=hello.never_served)
            if hello.survivor_term and (has_writes or claim.holds_data):
                self._stop_with_error(CompeteWithSurvivor(peer, core.membership, claim.held, has_writes=has_writes))
            else:
                self._stop_with_error(YieldToSite(peer, core.membership, to_survivor=bool(hello.survivor_term)))

    def _get_service_claim(self, core: RaftCore, peer: str) -> ServiceClaim:
        """Return this node's claim. With further voters, the groups may have run on one of those."""
        claim = self._callbacks.get_service_claim(peer)
        return claim if core.voters == (core.name,) else replace(claim, is_unused=False)

    def _deliver_event_to_core(self, step: Callable[[float], None]) -> None:
        """Deliver one event to the core. Any exception stops the engine."""
        if self._failure is None or self._failure.done():
            return
        try:
            step(asyncio.get_running_loop().time())
        except Exception as e:
            self._stop_with_error(e)
        self._schedule_advance()

    def _stop_with_error(self, error: BaseException) -> None:
        if self._failure is not None and not self._failure.done():
            self._failure.set_exception(error)

    def _schedule_advance(self) -> None:
        """Advance the core at the end of this loop iteration, because it has received input."""
        self._cached_proof = ()
        if not self._advance_scheduled and self._core is not None:
            self._advance_scheduled = True
            asyncio.get_running_loop().call_soon(self._advance_core)

    def _on_timer(self) -> None:
        self._advance_core()
        if self._timer.lateness > self._timing.leader_fallback / 2:
            log.info("this process or its machine stalled for %.0f ms", self._timer.lateness * 1000)

    def _advance_core(self) -> None:
        """Let the core do what is due, then send its messages, start its disk job and set its timer."""
        self._advance_scheduled = False
        core, transport, failure = self._core, self._transport, self._failure
        if core is None or transport is None or failure is None or failure.done():
            return
        loop = asyncio.get_running_loop()
        try:
            self._proposals.submit(core, loop.time())
            core.advance(loop.time())
            self._cached_proof = ()
            self._update_transport_peers(core, transport)
            for outgoing in core.take_outgoing_messages():
                transport.send(outgoing)
            self._save_awaited_survivor(core)
            self._start_disk_job(core, loop)
            self._timer.fire_no_later_than(core.next_deadline())
            self._notify_changes(core)
        except Exception as e:
            self._stop_with_error(e)

    def _update_transport_peers(self, core: RaftCore, transport: Transport) -> None:
        """Update the transport's peers if the membership in the log has changed."""
        members = core.members_to_contact()
        if members == self._members:
            return
        self._members = members
        transport.set_members(members.members)
        self._on_members()

    def _save_awaited_survivor(self, core: RaftCore) -> None:
        if (wait := core.competitors.survivors.wait) != self._saved_wait:
            self._saved_wait = wait
            self._disk_thread.submit(self._write_wait, core.membership.generation_id, wait)

    def _read_wait(self, membership: Membership) -> tuple[Wait, bool]:
        try:
            return awaited_survivor_file.read(self._data_dir, membership.generation_id)
        except records.Damaged, OSError:  # Any member that is left behind may have been awaited.
            return Wait(membership.left_behind), False

    def _write_wait(self, generation_id: int, wait: Wait) -> None:
        try:
            awaited_survivor_file.write(self._data_dir, generation_id, wait)
        except OSError as e:  # Stopping this store would end the wait.
            log.warning("cannot write %s: %s", self._data_dir / awaited_survivor_file.FILE_NAME, e.strerror)

    def _start_disk_job(self, core: RaftCore, loop: asyncio.AbstractEventLoop) -> None:
        job = core.take_disk_job(loop.time())
        if job is not None:
            self._disk_thread.submit(job.run).add_done_callback(
                lambda future: _call_threadsafe(loop, lambda: self._on_disk_job_done(job, future.exception()))
            )

    def _on_disk_job_done(self, job: WriteJob, error: BaseException | None) -> None:
        core = self._core
        if core is None:
            return
        if error is not None:
            self._stop_with_error(error)
        else:
            self._deliver_event_to_core(lambda now: core.on_persisted(now, job))
            self._on_written()

    def _notify_changes(self, core: RaftCore) -> None:
        """Notify the listeners of changes in the core, and stop the engine if its cluster generation has ended."""
        if core.competitors.is_generation_end_delivered():
            self._stop_with_error(
                YieldToSite(
                    core.competitors.find_competing_member() or msg("competing_site.another_site", "another site"),
                    core.membership,
                    to_survivor=bool(core.competitors.survivors.present),
                )
            )
        if (missing := core.admission.missing_voters(asyncio.get_running_loop().time())) != self._missing_voters:
            self._missing_voters = missing
            if missing:
                log.warning("%s", core.non_voting_reason())
        if core.applied_index != self._notified_index:
            self._notified_index = core.applied_index
            self._on_applied(core.applied_index)
        rejected_by = self._transport.rejected_by if self._transport is not None else None
        state = (
            core.role,
            core.leader,
            core.term,
            self.leadership_proof() is not None,
            rejected_by,
            self.awaited_remote_members(),
            self.survivor_wait(),
            core.competitors.survivors.present,
        )
        if state != self._notified_state:
            log.info("%s in term %d, leader %s", core.role, core.term, core.leader or "unknown")
            self._notified_state = state
            self._on_change()


def _call_threadsafe(loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
    if not loop.is_closed():
        loop.call_soon_threadsafe(callback)


def build_status(
    core: RaftCore, transport: Transport, path_faults: Mapping[str, Sequence[str]], now: float
) -> EngineStatus:
    """Return the engine's status. ``path_faults`` holds, for each member, the faults detected outside the engine."""
    # The core's clock advances only with events, and a member that cannot lead has none while its peers are
    # unreachable.
    silence = max(now, core.now) - core.elections.had_leader_at
    return EngineStatus(
        role=core.role,
        leader=core.leader,
        term=core.term,
        commit_index=core.commit_index,
        applied_index=core.applied_index,
        voters=core.voters,
        connected=tuple(p.name for p in transport.peers.values() if p.is_reachable),
        quorum=core.leader is not None and core.elections.has_live_leader(),
        message=core.non_voting_reason() or _removal_message(transport),
        unreachable={
            name: merge_faults(unreachable, path_faults.get(name, ()))
            for name, unreachable in transport.unreachable_addresses().items()
        },
        levels=transport.levels(),
        is_member=core.name in core.membership.names
        and (not transport.rejected_by or core.elections.has_live_leader()),
        responsive=core.responsive_peers(now),
        peer_connectivity={
            peer: frozenset(report.reached) for peer, (_, report) in core.follower_connectivity_reports().items()
        },
        peer_reports={peer: (at, report.told) for peer, (at, report) in core.follower_connectivity_reports().items()},
        certificate_errors={p.name: p.certificate_error for p in transport.peers.values() if p.certificate_error},
        awaited_remote=core.competitors.awaited_members() if core.is_leader else (),
        awaited_survivor=min(core.competitors.survivors.wait.survivors, default=""),
        served_groups=core.competitors.survivors.wait.groups,
        generation=core.membership.generation,
        competitor=core.competitors.find_competing_member(),
        generations_behind=core.competitors.generations_behind,
        leaderless_seconds=0.0 if core.elections.has_live_leader() else min(silence, now - core.admission.started_at),
    )


def _removal_message(transport: Transport) -> str:
    peers = sorted(transport.rejected_by)
    return (
        msg("raft.removed_according_to", "no longer a member, according to {names}", names=", ".join(peers))
        if peers
        else ""
    )
