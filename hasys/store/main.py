"""The store process, which runs consensus, the API, the lease server and the controllers in one event loop.

A witness runs only this process. If any component ends, the process exits, because a partial store would look alive
while doing nothing. The supervisor then restarts it.
"""

import asyncio
import contextlib
import gc
import logging
import math
import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial

from hasys.api.client.context import targets_of
from hasys.api.schema import max_supported_cluster_level
from hasys.api.server import ApiServer
from hasys.api.server.call_context import CommandWriter, RpcMethod, service_methods
from hasys.api.server.maintenance_service import MaintenanceService
from hasys.api.server.what_if_service import WhatIfService
from hasys.config import ARBITER, GATEWAY, NodeConfig, reloading
from hasys.config.client_server_list import ClientServerListUpdater
from hasys.config.identity import check_identity
from hasys.config.state import records
from hasys.lease.policy_change import PolicyRecord
from hasys.lease.wire import DISK_FAILURE_PREFIX, KeepAlive
from hasys.linux import memory_lock
from hasys.linux.sd_notify import Notifier
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.model.log_format import change_log_format, log_to_stderr
from hasys.model.timing import Timing, format_seconds
from hasys.portable import IS_WINDOWS, server
from hasys.store import (
    cluster_and_node_object_updates,
    cluster_policy,
    left_behind,
    peer_replacement,
    service_record,
    stand_in,
)
from hasys.store.cluster_policy import current_record
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.etcd.engine import EtcdEngine
from hasys.store.interfaces import EngineCallbacks
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.store.leader.controllers import Controllers
from hasys.store.leader.guard_reachability import ReachabilityMonitor
from hasys.store.leader.lease_server import LeaseServer
from hasys.store.leader.own_link_failure_detection import is_isolated_by_own_link_failure
from hasys.store.leader.policy_change_controller import PolicyChangeController
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.shutdown_reasons import CompeteWithSurvivor, DiskFailed, NodeReplaced, TakeOverAsSite, YieldToSite
from hasys.store.member_list_resolution import MemberRegistry
from hasys.store.raft.engine import RaftEngine
from hasys.store.service_record import ServiceRecorder
from hasys.store.shared_ports import SharedPorts
from hasys.store.sites import generations
from hasys.store.sites.site_takeover_check_time_file import TakeoverCheck
from hasys.store.snapshot_scheduler import SnapshotScheduler
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.store.watch import WatchHub
from hasys.store.witness_disk import WitnessDisk
from hasys.store.witness_jobs import WitnessJobRunner
from hasys.util.cancellation import run_until_cancelled
from hasys.util.certificate_validity import read_key_generation
from hasys.util.files import path_exists
from hasys.util.waiting import Attempts

log = logging.getLogger("hasys.store")

TAKEOVER_POLL_SECONDS = 2.0
"""The interval between two checks for a scheduled site takeover."""
HANDOVER_SECONDS = 1.0
"""How long a leader that is shutting down waits for another member to take over."""
GC_THRESHOLD = 5_000
"""The number of allocations between two collections of the youngest generation.

gRPC leaves a reference cycle behind for every call, which includes the caller's metadata. With a threshold of 50,000,
these grew to 20 MB between collections. A collection takes half a millisecond and runs at most three times a second.
"""

SHARED_WATCH_HISTORY = 64
"""The changes that a shared witness keeps for resuming watches. It seldom leads, and only a leader serves watches."""


class Store:
    """The components of the store process, wired together."""

    def __init__(self, config: NodeConfig, shared_ports: SharedPorts | None = None) -> None:
        """With ``shared_ports``, the store runs on a shared witness, where it saves memory and avoids leading."""
        self.config, self._shared_ports = config, shared_ports
        is_shared = shared_ports is not None
        self.machine = ClusterStateMachine(pack_events=is_shared)
        self._timing, _ = cluster_and_node_object_updates.current_timing(config, self.machine)
        self._service = ServiceRecorder(config, self.machine, asyncio.get_running_loop().time)
        self.engine = _create_engine(config, self._timing, self.machine, self._engine_callbacks(), shared_ports)
        self.assigned = AssignmentCache(self.machine, self._watchdog_timeout, self.engine.awaited_remote_members)
        self.leases = LeaseServer(
            config, self.engine, self.assigned, self._timing, key_generation=read_key_generation(config.certificate)
        )
        self._clock = asyncio.get_running_loop().time
        metrics = StoreMetrics(self._clock)
        self.controllers = Controllers(config, self.machine, self.engine, self.leases, metrics.get)
        self.status = StatusBuilder(
            config, self.machine, self.engine, self.leases, self.assigned, self.controllers, self._clock, metrics
        )
        self.hub = WatchHub(self.machine, history=SHARED_WATCH_HISTORY) if is_shared else WatchHub(self.machine)
        self.directory = MemberRegistry(config, self.machine, self.engine)
        self.policy_changes = PolicyChangeController(
            config, self.machine, self.engine, self.directory, self.leases.grantor
        )
        self.api = ApiServer(
            config, self.engine, self.machine, self.hub, self.status.fill_status_incrementally, self._extra_rpc_methods,
            self.status.metrics, private_target=shared_ports.api_target if shared_ports else "",
            get_view=lambda: self.status.view(self._clock()),
        )  # fmt: skip
        self.controllers.set_authorizer(self.api.operation_denial_reason)
        self.leadership = ReachabilityMonitor(
            config.name, self.engine, self.leases.probes, lambda: self.directory.members,
            may_transfer=lambda: not self._policy.mode.policy or bool(self._policy.absent),
            prefer_nodes=is_shared or IS_WINDOWS,
            get_serving=lambda: {group.node for group in self.assigned().groups.values()},
            get_primary_site=lambda: self.machine.primary_site,
        )  # fmt: skip
        self.status.get_lost_paths = lambda node: self.leadership.lost_paths.iter_paths_from_node(node)
        self.status.get_last_node_warning = lambda: self.policy_changes.last_node_warning
        self._client_servers = ClientServerListUpdater(config, targets_of(config.store_members))
        self.directory.subscribe(self._on_members_change)
        self.engine.on_change(self.leadership.wake)
        self.engine.on_change(self.assigned.invalidate_if_awaited_changed)
        self.engine.on_change(lambda: config.store_error_file.unlink(missing_ok=True))
        if path_exists(config.restore_remedy_file):  # A file that appears later announces the stop of this process.
            self._is_restore_unfinished = True
            self.engine.on_change(self._end_restore)
        self._jobs = None if config.me.runs_groups else WitnessJobRunner(config, self.machine)
        self._watchdogs: dict[str, float] = {}
        self._is_successor = asyncio.Event()
        self.machine.subscribe(self._on_cluster_change)
        if isinstance(self.engine, RaftEngine):
            self.machine.subscribe(SnapshotScheduler(self.machine, self.engine.request_snapshot).on_change)
            self.leases.grantor.is_store_ready = lambda node: node in self.engine.live_voters()
            self.leases.admit_guard = partial(self._admit_guard, self.engine)
            self.assigned.get_survivor_wait = self.engine.survivor_wait
            self.api.may_compete = self.engine.may_compete
        self.leases.on_change(self._on_lease_change)

    def components(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Return the long-running tasks, by the name used in logs and errors."""
        disk = WitnessDisk(self.config, self.machine, is_shared=self._shared_ports is not None)
        can_take_over = self.config.etcd is None and self._shared_ports is None
        recorders: dict[str, Callable[[], Awaitable[None]]] = {}
        if isinstance(self.engine, RaftEngine) and self.config.me.runs_groups:
            recorders["service"] = partial(
                self._service.run, self.engine, self.assigned, lambda: self.directory.members
            )
        return {
            "consensus": self.engine.run,
            **recorders,
            "leases": lambda: self.leases.run(self._shared_ports),
            "API": self.api.run,
            "controllers": self.controllers.run,
            "policy": self.policy_changes.run,
            "leadership": lambda: self.leadership.run(lambda: self._timing.heartbeat / 2, self._on_lease_change),
            "takeover": self._raise_if_named_successor,
            **({"site recovery": self._raise_if_takeover_scheduled} if can_take_over else {}),
            "liveness": self._report_readiness_and_liveness,
            **({"jobs": self._jobs.run} if self._jobs else {}),
            **({"stand-in": self._stand_in_for_agent} if self.config.me.runs_groups else {"disk": disk.run}),
        }

    async def _stand_in_for_agent(self) -> None:
        def is_led_pair() -> bool:
            record = current_record(self.machine, self.config)
            has_tokens = record.mode.may_have_tokens and not record.excludes(self.config.name)
            return has_tokens and self.engine.status().leader is not None

        await stand_in.run_when_awaited(self.config, self.machine, is_led_pair)

    async def _report_readiness_and_liveness(self) -> None:
        """Tell systemd or the supervisor that the API is ready, and then that the event loop is still running."""
        notifier = Notifier.from_environment()
        await self.api.listening.wait()
        await notifier.run_watchdog_pings(asyncio.sleep)
        await asyncio.Event().wait()

    # ------------------------------------------------------------ notifications between components
    def _engine_callbacks(self) -> EngineCallbacks:
        """Return the engine's callbacks.

        They use components that are created after the engine, so no constructor may make the engine call them.
        """
        config, machine = self.config, self.machine
        return EngineCallbacks(
            on_write_latency=lambda seconds: self.status.commits.record(seconds),
            get_path_faults=lambda: self.leadership.faults,
            get_report=lambda: self.leases.probes.encode_reports(self._clock()),
            on_report=lambda report: self.leadership.on_peer_report(report),
            is_low_priority=lambda: (
                config.me.site != machine.primary_site
                or (not config.me.runs_groups and self.leases.probes.is_isolated(self._clock()))
            ),
            has_successor=lambda: bool(machine.next_generation_starter),
            get_all_members=lambda: self.directory.members,
            accept_tunnel=lambda connection, tls: self.api.tunnel.accept(connection, tls),
            may_promote=self._may_vote,
            get_service_claim=lambda peer: self._service.claim_against(peer, self._generation_id()),
            has_data=self._service.has_data,
            is_leader_stranded=lambda leader, unreachable: is_isolated_by_own_link_failure(
                machine, leader, config.name, unreachable
            ),
        )

    @property
    def _policy(self) -> PolicyRecord:
        return cluster_policy.current_record(self.machine, self.config)

    def _generation_id(self) -> int | None:
        return self.engine.generation_id() if isinstance(self.engine, RaftEngine) else None

    def _admit_guard(self, engine: RaftEngine, keepalive: KeepAlive) -> bool:
        self._service.on_keepalive(keepalive)
        return engine.admit_guard(keepalive)

    def _may_vote(self, learner: str) -> bool:
        record, node = self._policy, self.machine.node(learner)
        if record.mode.policy in (ARBITER, GATEWAY) and node is not None and node.status.fence_confirmed:
            return False  # Only a leader that votes alone can grant leases until that node's guard reports.
        return record.admits_third_voter or learner in cluster_policy.pair_of(record, self.directory.members)

    def _apply_policy(self) -> None:
        record = self._policy
        if not record.step and (cluster := self.machine.cluster()) is not None and cluster.status.history:
            record = replace(record, step=1)  # A node may follow a step of an earlier generation that this log lacks.
        self.leases.grantor.follow(record, cluster_policy.pair_of(record, self.directory.members))
        self.policy_changes.wake()
        self.leadership.wake()

    def _end_restore(self) -> None:
        if self._is_restore_unfinished and self.engine.status().quorum:
            self._is_restore_unfinished = False
            with contextlib.suppress(OSError):
                records.remove(self.config.restore_remedy_file, durable=False)

    def _on_lease_change(self) -> None:
        self._refresh_watchdog_timeouts()
        self.controllers.wake()
        self.api.notify_status_change()

    def _extra_rpc_methods(self, writer: CommandWriter) -> Iterable[RpcMethod]:
        maintenance = MaintenanceService(
            self.config, self.machine, self.engine, self.directory, writer, lambda: self.status.view(self._clock())
        )
        yield from service_methods(maintenance, "Maintenance")
        yield from service_methods(WhatIfService(self.machine, self.status, self._clock), "WhatIf")

    def _on_members_change(self) -> None:
        """Pass the new members to the lease server, the API and the controllers. Consensus already knows them."""
        self.leases.set_members(self.directory.members)
        self._apply_policy()
        self.api.set_members(self.directory.members)
        if self.directory.get(self.config.name) is not None:
            self._client_servers.update(targets_of(member for member in self.directory.members if member.has_store))
        self.controllers.wake()

    def _on_cluster_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        """Apply the replicated timing and policy to all components.

        Raise ``Refused`` if this version lacks the cluster's level.
        """
        if changes and all(change.ref.kind != "Cluster" for change in changes):
            return
        max_supported_cluster_level.check_supported(self.machine.cluster_level)
        if self.machine.next_generation_starter == self.config.name:
            self._is_successor.set()
        timing, ttl_max = cluster_and_node_object_updates.current_timing(self.config, self.machine)
        if timing != self._timing:
            log.info(
                "timing changed: ttl %s, heartbeat %s", format_seconds(timing.ttl), format_seconds(timing.heartbeat)
            )
        self._timing = timing
        self.engine.set_timing(timing)
        self.leases.set_timing(timing, ttl_max)
        self._apply_policy()

    async def _raise_if_named_successor(self) -> None:
        """Raise ``TakeOverAsSite`` once the log names this member as the successor.

        The entry must be on disk first, because the next process reads it there to start the next cluster generation.
        """
        await self._is_successor.wait()
        await self.engine.wait_durable()
        self._exit_for_takeover()

    async def _raise_if_takeover_scheduled(self) -> None:
        """Raise ``TakeOverAsSite`` if ``hasys cluster site recover`` has died before it could restart this store.

        Otherwise the site would take over at some later restart, with an outdated state. For the same reason, withdraw
        the fallback on an archived log once there is a new one.
        """
        await self.engine.wait_durable()  # By then, the engine has carried out what was scheduled before its start.
        may_have_fallback = True
        async for _ in Attempts(math.inf, TAKEOVER_POLL_SECONDS):
            if await asyncio.to_thread(os.path.exists, self.config.data_dir / generations.PENDING_FILE):
                self._exit_for_takeover()
            if may_have_fallback and self.machine.cluster() is not None:
                await self.engine.wait_durable()
                with contextlib.suppress(OSError):
                    await asyncio.to_thread((self.config.data_dir / generations.FALLBACK_FILE).unlink)
                may_have_fallback = False

    def _exit_for_takeover(self) -> None:
        raise TakeOverAsSite(
            msg(
                "store_process.taking_over",
                "{node} takes over and starts a new cluster generation",
                node=self.config.name,
            )
        )

    def _watchdog_timeout(self, node: str) -> float:
        return self._watchdogs.get(node, 0.0)

    def _refresh_watchdog_timeouts(self) -> None:
        """Refresh the timeouts of armed watchdogs. They delay a takeover, so the grantor must know them."""
        watchdogs = self.leases.grantor.watchdog_timeouts()
        if watchdogs != self._watchdogs:
            self._watchdogs = watchdogs
            self.assigned.invalidate()


def _create_engine(
    config: NodeConfig,
    timing: Timing,
    machine: ClusterStateMachine,
    callbacks: EngineCallbacks,
    shared_ports: SharedPorts | None,
) -> RaftEngine | EtcdEngine:
    """Create the consensus engine that node.yaml selects."""
    if config.etcd is not None:
        return EtcdEngine(config, timing, machine, callbacks=callbacks)
    return RaftEngine(
        config,
        timing,
        machine,
        data_dir=config.data_dir,
        prepare=partial(peer_replacement.prepare_log, config),
        callbacks=callbacks,
        shared_ports=shared_ports,
    )


async def serve(config: NodeConfig, stop: asyncio.Event) -> None:
    """Run the only store of this process until ``stop`` is set. See :func:`run_components`."""
    store = Store(config)
    with memory_lock.freeze_gc_survivors(lambda: store.engine.status().leader == config.name):
        await run_components(store, stop)


async def run_components(store: Store, stop: asyncio.Event) -> None:
    """Run all components until ``stop`` is set. A leader then transfers leadership first.

    Raise the error that ended a component. This uses asyncio's own task group, which cancels a task only once, so that
    each component can still await its graceful shutdown.
    """
    async with asyncio.TaskGroup() as group:
        tasks = [
            group.create_task(run_until_cancelled(name, component), name=name)
            for name, component in store.components().items()
        ]
        log.info("serving as %s of cluster %s", store.config.name, store.config.cluster)
        await stop.wait()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(HANDOVER_SECONDS):
                await store.engine.transfer_leadership()
        for task in tasks:
            task.cancel()


async def _serve_until_signal(config: NodeConfig) -> None:
    check_identity(config)
    stop = asyncio.Event()
    gc.collect()
    gc.freeze()  # imported objects live forever, so collections can skip them
    server.on_stop_signal(stop.set)
    await serve(config, stop)
    log.info("stopped")


def run(config: NodeConfig) -> None:
    """Run the store process. If a component fails, log one line and exit with status 1."""
    log_to_stderr(config.log.format, "store", config.name)
    reloading.listen(config, "store", lambda new: change_log_format(new.log.format, "store", config.name))
    try:
        server.reserve_resources()
    except OSError as e:
        log.info("memory not locked (%s): this store may respond slowly under memory pressure", e.strerror)
    gc.set_threshold(GC_THRESHOLD, 10, 10)
    failed: list[BaseException] = []
    try:
        server.run_event_loop(_serve_until_signal(config))
    except* HasysError as errors:
        failed = leaf_exceptions(errors)
    if failed:
        report_failure(config, failed)
        raise SystemExit(1)


def report_failure(config: NodeConfig, failed: Sequence[BaseException]) -> None:
    """Report the errors to the log, to the guard and to the next process of this store."""
    for error in failed:
        log.critical("%s", error)
        is_competing = isinstance(error, CompeteWithSurvivor) and left_behind.schedule_competition(config, error)
        if isinstance(error, YieldToSite | CompeteWithSurvivor) and not is_competing:
            to_survivor = isinstance(error, CompeteWithSurvivor) or error.to_survivor
            with contextlib.suppress(OSError):
                service_record.fall_back_to_shared_times(config.data_dir)
            generations.schedule_yield(LogDirectory(config.data_dir), error.members, to_survivor=to_survivor)
            TakeoverCheck(config.takeover_check_file).delete_record()
        if isinstance(error, NodeReplaced):
            records.write(config.replaced_marker, b"")
        if isinstance(error, TakeOverAsSite):
            generations.schedule_takeover(LogDirectory(config.data_dir), config, planned=True)
    text = join_texts("; ", map(str, failed))
    _write_failure_reason_for_guard(
        config, f"{DISK_FAILURE_PREFIX}{text}" if any(isinstance(error, DiskFailed) for error in failed) else text
    )


def _write_failure_reason_for_guard(config: NodeConfig, text: str) -> None:
    """Leave the reason for the guard, which keeps running and reports it, so that the status shows why the store is
    down.
    """
    with contextlib.suppress(OSError):
        config.store_error_file.write_text(f"{text}\n", "utf-8")


def leaf_exceptions(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [leaf for child in error.exceptions for leaf in leaf_exceptions(child)]
    return [error]
