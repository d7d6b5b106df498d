"""The agent process, ``hasys agent run``.

The agent can crash, restart or be upgraded without affecting running resources. However it exits, programs and
addresses stay in place and the next agent adopts them. The supervisor, not the agent, hands groups over before a
planned shutdown of the node.
"""

import logging
import os
import signal
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.client import Client, from_node_config
from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.node_steps.base import (
    NodeStep,
)
from hasys.config import NodeCommand, NodeConfig, reloading
from hasys.linux import memory_lock
from hasys.linux.sd_notify import Notifier
from hasys.model.adoption import AdoptionPhase
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.farm_names import farm_of
from hasys.model.log_format import change_log_format, log_to_stderr
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.cluster.damage_events import DamageWatcher
from hasys.reconciler.cluster.divergence_reporter import DivergenceReporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.quarantine_events import QuarantineReporter
from hasys.reconciler.cluster.store_client import StoreClient, merge_initial_listing
from hasys.reconciler.components import Components
from hasys.reconciler.groups.local_shutdown import LocalShutdown
from hasys.reconciler.groups.local_stops import LocalStops
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.reconciler.groups.supervision import SupervisionTracker
from hasys.reconciler.guard.hang_watch import kill_hung_guard
from hasys.reconciler.guard.service_reporter import ServiceReporter
from hasys.reconciler.host import boot_hook
from hasys.reconciler.host.adoption_steps import AdoptionSteps
from hasys.reconciler.host.boot_hook import run_common_start
from hasys.reconciler.host.delegated_operations import CommandExecutor
from hasys.reconciler.host.local_operations import LocalOperations
from hasys.reconciler.host.package_upgrades import PackageUpgrade
from hasys.reconciler.host.post_failover_reboot import RebootHandler
from hasys.reconciler.host.process_restarter import ProcessRestarter
from hasys.reconciler.kind_loader import DRILLS, Drills, KindLoader
from hasys.reconciler.monitoring.disk_space import DiskSpaceWatcher
from hasys.reconciler.network.connection_hold_filter import HoldFilter, hold_table_name
from hasys.reconciler.network.connection_holds import ConnectionHolds
from hasys.reconciler.network.farm_lookup import find_farm
from hasys.reconciler.replicas.rebuild import rebuild_replicas
from hasys.reconciler.work_queue import FORGET, WorkQueue
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, Cgroup, node_cgroup_path
from hasys.resources.driver import State
from hasys.resources.orphan_cleanup import OrphanCleaner
from hasys.resources.registry import DriverFactory
from hasys.resources.virtual_ip.busy_connections import read_activity
from hasys.util import group_state_files
from hasys.util.cancellation import UnexpectedExit, run_until_cancelled
from hasys.util.group_state_files import GroupState
from hasys.util.package_holds import PackageHolds
from hasys.util.role_lock import RoleLock
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

_Drills = DRILLS.find() or Drills

REANNOUNCE_REASONS = frozenset({"ForeignAddressRemoved", "OathEnded"})
"""The reasons of events after which network neighbors may associate an address with the wrong node."""
SAVE_EVENTS_SECONDS = 1.0
"""How long an agent that is stopped waits for the disk to take its uncommitted events."""
WORKER_THREADS = 8
"""The number of threads for blocking calls, such as netlink requests (one at a time) and user lookups."""


def run(config: NodeConfig) -> None:
    """Run the agent until SIGTERM or SIGINT. Raises ``HasysError`` if this machine cannot run it."""
    log_to_stderr(config.log.format, "agent", config.name)
    anyio.run(partial(_main, config), backend="asyncio")


async def _main(config: NodeConfig) -> None:
    base_cgroup = Cgroup(node_cgroup_path(config.instance))
    Cgroup(base_cgroup.path / AGENT_DIR).add_current_process()
    to_thread.current_default_thread_limiter().total_tokens = WORKER_THREADS
    stop_requested = anyio.Event()
    async with Client(from_node_config(config), lasting=True) as client, anyio.create_task_group() as tasks:
        agent = Agent(config, StoreClient(client, config.name), base_cgroup, tasks)
        reloading.listen(config, "agent", agent.adopt_settings)
        tasks.start_soon(_stop_on_signal, tasks, stop_requested, agent)
        if "WATCHDOG_PID" in os.environ:  # systemd replaces the hung processes of this node.
            tasks.start_soon(kill_hung_guard, RoleLock(config.run_dir, "guard"), agent.guard.count_pings)
        tasks.start_soon(Notifier.from_environment().run_watchdog_pings, anyio.sleep)  # The common start can be slow.
        await agent.run_boot_hook()
        await agent.start_all()
        memory_lock.tune_garbage_collector()
    if not stop_requested.is_set():
        raise UnexpectedExit(
            msg(
                "agent.unexpected_exit",
                "the agent exited unexpectedly: a task that a resource or monitor was awaiting was cancelled",
            )
        )


class Agent(Components):
    """Follows the store, reconciles the groups, and runs the operations that are addressed to this node."""

    def __init__(self, config: NodeConfig, store: StoreClient, cgroup: Cgroup, tasks: TaskGroup) -> None:
        super().__init__(config, store, cgroup, tasks, WorkQueue(self._reconcile_group))
        node, cache = self.node, self.cache
        self._kinds = KindLoader(self, self._apply_changes)
        self._previous = ObjectCache(node)
        """The objects of the previous agent, which may have run replicas of groups that have since been deleted."""
        self._drills = _Drills(self, self._kinds)
        self._common_start = config.common_start
        reboot_actions = self._run_reboot, partial(self._record_node_event, "NodeNotRebooted")
        self._reboot_handler = RebootHandler(node, config.reboot, cache, self.records, reboot_actions)
        self._supervision = SupervisionTracker(
            node,
            cache,
            PackageHolds(config.run_dir),
            self.queue.wake_all,
            PackageUpgrade(config, log.warning).end,
            self.replicas.is_switching_version,
        )
        self._connection_holds = ConnectionHolds(HoldFilter(hold_table_name(config.instance)).apply, read_activity)
        self._adoptions = AdoptionSteps(node, cache, config.data_dir, self._get_handover_outcome, store.report_adoption)
        self.context = self._create_node_context()
        self._local_stops = LocalStops(config.data_dir / "stopped", self.context, store, self.queue.wake_all)
        self._shutdown = LocalShutdown(self.context, self.groups, config)
        self.isolation.is_shutting_down = lambda: self._shutdown.has_begun

    def _create_node_context(self) -> NodeContext:
        shared = self.records, self.outputs, self.mounts
        cleaner = OrphanCleaner(
            self.addresses,
            self.cgroup,
            *shared,
            systemctl=self.systemctl,
            is_farm=lambda group: find_farm(self.cache, self.node, group) is not None,
        )
        drivers = DriverFactory(
            self.cgroup,
            self.addresses,
            *shared,
            self.systemctl,
            self.services,
            self.store.save_file,
            self.quarantine,
            lambda: self.cache.cluster_generation,
        )
        return NodeContext(
            node=self.node,
            cache=self.cache,
            guard=self.guard,
            registrar=self.registrar,
            reporter=self.reporter,
            get_supervision=self._supervision.get,
            connection_holds=self._connection_holds,
            has_leader=lambda: self.guard.leader_uptime() > 0,
            is_shutting_down=lambda: self._shutdown.has_begun,
            is_serving=lambda group: any(r.is_serving and farm_of(name) == group for name, r in self.groups.items()),
            record_state=self._record_group_state,
            cleaner=cleaner,
            create_driver=drivers.create,
            replicas=self.replicas,
            tasks=self.tasks,
            wake=self.queue.wake,
            on_group_start=self._drills.abort_for_group_start,
        )

    def _record_group_state(self, name: str, state: GroupState) -> bool:
        stop_cause = ""
        if self._shutdown.has_begun:
            stop_cause = msg("agent.stopped_for_shutdown", t"{self.node} is shutting down")
        elif name in self.context.local_stops:
            stop_cause = msg("agent.stopped_locally", t"an operator stopped it on {self.node}")
        self.history.on_state(name, state, failure=self.groups[name].describe_failure(), stop_cause=stop_cause)
        if state is GroupState.SERVING and not self.guard.has_leader:
            for other, group in self.cache.groups.items():
                if group.status.waits or group.status.placement_wait:
                    self.queue.wake(other)
        return group_state_files.write(self.config.run_dir, name, state)

    async def _execute_operations(self) -> None:
        rebuild = group_steps.rebuild.handled_by(lambda request: rebuild_replicas(request, self.node, self.services))
        self.step_handlers.update([rebuild])
        executor = CommandExecutor(
            self.node,
            Cgroup(self.cgroup.path / AGENT_DIR),
            self.records,
            self.outputs,
            self.store.report,
            ProcessRestarter(self.config.run_dir),
            self._get_step_handler,
            self._drills.run_requested,
            self.config.path,
            restart_group=lambda group, only: self._require_group(group).restart_in_place(only),
            get_fencings=self.cache.fencings.values,
            get_drill_progress=lambda: self._drills.progress,
        )
        socket = self.config.run_dir / group_state_files.AGENT_SOCKET
        local = LocalOperations(
            socket,
            self.context,
            self.groups,
            self._local_stops,
            executor.execute_without_store,
            self._shutdown.begin_or_poll,
            lambda: self.monitors.last_metrics,
        )
        self.start(local, self._local_stops)
        await executor.run(self.store.watch_operations())

    async def _get_step_handler(self, step: NodeStep[..., Any]) -> Callable[..., Any]:
        await self._kinds.prepare_request(step.in_agent.kind if step.in_agent else "")
        if step not in self.step_handlers:
            raise Refused(
                msg(
                    "volume_step.version_mismatch",
                    "{step}: this node runs a different version of hasys; install the same version on all nodes",
                    step=" ".join(step.prefix[1:]),
                )
            )
        return self.step_handlers[step]

    def adopt_settings(self, config: NodeConfig) -> None:
        """Follow a changed node.yaml. Any thread may call this."""
        change_log_format(config.log.format, "agent", self.node)
        if self._common_start is None and config.common_start is not None:
            boot_hook.skip_for_this_boot(self.records)
        self._reboot_handler.spec, self._common_start = config.reboot, config.common_start
        self._shutdown.config = config

    async def run_boot_hook(self) -> None:
        """Run this node's boot hook (``commonStart`` in node.yaml), if it has one. See docs/reference/resources.md."""
        if self.config.common_start is not None:
            cgroup = Cgroup(self.cgroup.path / "common")
            await run_common_start(
                self.config.common_start,
                cgroup,
                self.records,
                self.outputs,
                self._record_node_event,
                lambda: self._common_start,
            )

    def _record_node_event(self, reason: str, cause: str) -> None:
        self.reporter.record_event(reason, Ref("Node", "", self.node), 0, cause)
        self.tasks.start_soon(self.reporter.flush)

    async def _run_reboot(self, spec: NodeCommand) -> str:
        """Run the reboot command outside all fenced cgroups, so that the shutdown of hasys cannot interrupt it."""
        cgroup = Cgroup(self.cgroup.path / "common")
        return await boot_hook.run_node_command(spec.command, spec.timeout, cgroup, self.outputs, "reboot")

    async def start_all(self) -> None:
        """Start all components. The local addresses are read first, because the other components rely on them."""
        await self.addresses.refresh_with_retry()
        node, cache = self.node, self.cache
        self.start(self.addresses, self._connection_holds, self.queue, self.guard, self.reporter, self.outputs)
        self.start(self.disk_cache, self.guard_reporter, self.member_sender, self.policy, self.standby_sender)
        self.start(self.monitors, self.readiness, self.networks, self._adoptions, self._supervision, self.history)
        self.start(
            self._reboot_handler,
            QuarantineReporter(node, self.quarantine, cache, self.reporter.deliver),
            DivergenceReporter(node, self.quarantine.divergences, cache, self.store.report_divergence),
            DamageWatcher(self.config, self.reporter.deliver),
        )
        disk_space = DiskSpaceWatcher(self.config.data_dir, self.config.run_dir, self._record_node_event)
        self.metric_sources.append(disk_space.add_metrics)
        self.start(disk_space, ServiceReporter(self, self.context.local_stops))
        self.tasks.start_soon(run_until_cancelled, "events", self.reporter.keep_events)
        self.tasks.start_soon(run_until_cancelled, "watch", self._watch_store)
        self.tasks.start_soon(run_until_cancelled, "queueing", self.mounts.keep_restoring_queueing)
        self._drills.start()
        self.tasks.start_soon(self._kinds.load_comparison)
        self.tasks.start_soon(run_until_cancelled, "runs", self._execute_operations)

    async def _fall_back_to_disk_cache(self) -> None:
        """Load the disk cache if no store responds, so that groups can run under a quorum override."""
        cached = await self.disk_cache.load_if_no_store()
        if cached is None:
            return
        await self._kinds.load_kinds_of(cached.changes)
        if self.cache.synced:
            return
        self.cache.stale = True
        self.member_sender.schedule_send()
        self.standby_sender.schedule_send()
        for name in self._update_cache(cached):
            self.queue.wake(name)
        log.warning("no store is reachable; loaded %d group(s) from the disk cache", len(self.cache.groups))

    async def _watch_store(self) -> None:
        """Keep the cache in sync with the store. First load the kinds that the previous agent used."""
        await self._kinds.load_kinds_with_leftovers()
        if cached := await to_thread.run_sync(persistent_object_cache.read, self.config.object_cache_file):
            await self._kinds.load_kinds_of(cached.changes)
            self._previous.apply(cached)
        self.tasks.start_soon(self._fall_back_to_disk_cache)
        async for batch in merge_initial_listing(self.store.watch()):
            if self.cache.stale or not self.cache.synced:  # A group that the listing lacked would count as deleted.
                await self._kinds.load_kinds_of(batch.changes)
            self._kinds.apply_when_loaded(batch)

    def _update_cache(self, batch: WatchBatch) -> set[str]:
        affected = self.cache.apply(batch)
        for on_cache_changed in self.cache_listeners:
            on_cache_changed()
        return affected

    def _apply_changes(self, batch: WatchBatch) -> None:
        """Apply a batch from the store to the cache, and wake the components that it affects."""
        if self.cache.stale:
            self.cache.clear()
        is_first_sync = not self.cache.synced
        if not is_first_sync:
            self._reannounce_released_addresses(batch.events)
        affected = self._update_cache(batch)
        members_changed = any(obj.WhichOneof("kind") in ("node", "fencing", "cluster") for obj, _ in batch.changes)
        if affected or members_changed:
            self.disk_cache.schedule_send()
            self.standby_sender.schedule_send()
        if self.cache.synced and (members_changed or batch.synced):
            self.member_sender.schedule_send()
            self.policy.schedule_send()
            self._reboot_handler.schedule_send()
            self.monitors.on_nodes_changed()
        if batch.synced:
            self.networks.monitor.request_refresh()
            self.reporter.clear_reported_statuses()
            self.guard_reporter.schedule_send()
            if is_first_sync:
                affected |= (
                    self.guard.groups_with_fence_plans()
                    | self._groups_with_cgroups()
                    | self.replicas.resume_tracking_replicas(self._previous)
                )
                self._previous.clear()
                log.info("store: received %d group(s)", len(self.cache.groups))
        self.readiness.schedule_check(has_fault=bool(self.networks.bgp.faults))
        for name in affected:
            self.queue.wake(name)

    def _reannounce_released_addresses(self, events: Iterable[pb.Event]) -> None:
        """Announce a group's addresses again after another node gave them up, to correct the neighbors' caches."""
        for event in events:
            group = self.groups.get(event.regarding.group or event.regarding.name)
            if event.reason in REANNOUNCE_REASONS and group is not None:
                group.reannounce_addresses()

    async def _reconcile_group(self, name: str) -> float | None:
        if self._shutdown.handles(name):  # The reconciler and monitors would take frozen programs for dead.
            return await self._shutdown.reconcile(name)
        self._drills.abort_if_released(name)
        group = self.groups.get(name)
        if group is None:
            group = self.groups[name] = GroupReconciler(name, self.context)
        delay = await group.reconcile()
        is_up = {condition.state for condition in group.conditions.values()} == {State.RUNNING}
        self.monitors.reconcile(name, group.serving_epoch, group.monitor_suspension, is_up=is_up)
        self.roles.reconcile(name, is_stopped=group.is_stopped, is_serving=bool(group.serving_epoch))
        if group.serving_epoch and self.guard.is_connected and self.has_tiebreaker:
            await self.standalone_flag.reconcile(name, self.guard.session)
        self._adoptions.on_group_changed(name)
        if delay == FORGET:
            del self.groups[name]
        return delay

    def _get_handover_outcome(self, group: str, phase: AdoptionPhase) -> str | None:
        reconciler = self.groups.get(group)
        return None if reconciler is None else reconciler.handover_outcomes.get(phase)

    def _groups_with_cgroups(self) -> set[str]:
        """Return the groups that have cgroups on this node, regardless of what the store says."""
        return {child.path.name for child in Cgroup(self.cgroup.path / GROUPS_DIR).children()}


async def _stop_on_signal(tasks: TaskGroup, stop_requested: anyio.Event, agent: Agent) -> None:
    with anyio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for number in signals:
            log.info("%s: stopping; resources keep running and the next agent adopts them", number.name)
            stop_requested.set()
            await agent.roles.demote_before_exit()
            await agent.replicas.before_agent_exit()
            with anyio.move_on_after(SAVE_EVENTS_SECONDS), suppress(OSError):
                await agent.reporter.outbox.save()
            tasks.cancel_scope.cancel()
            return
