"""The agent process, ``hasys agent run``.

The agent can crash, restart or be upgraded without affecting running resources. However it exits, programs and
addresses stay in place and the next agent adopts them. The supervisor, not the agent, hands groups over before a
planned shutdown of the node.
"""

from __future__ import annotations

import logging
import os
import signal
from collections.abc import Callable, Iterable, Mapping
from functools import partial

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.client import Client, from_node_config
from hasys.api.client.context import targets_of
from hasys.api.schema.kinds import Ref
from hasys.comparison.collector import Collector
from hasys.comparison.machine import Machine
from hasys.config import TAKEOVER_POLICIES, TIEBREAKER_POLICIES, NodeCommand, NodeConfig
from hasys.config.client_server_list import ClientServerListUpdater
from hasys.guard import client as guard_client
from hasys.linux import memory_lock, procfs
from hasys.linux.sd_notify import Notifier
from hasys.model.adoption import AdoptionPhase
from hasys.model.coded_messages import msg
from hasys.model.log_format import log_to_stderr
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.hasys_processes import list_own_processes
from hasys.monitors.load_balancer_checks import BackendCheckFactory
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.persistent_object_cache import DiskCache
from hasys.reconciler.cluster.quarantine_events import QuarantineReporter
from hasys.reconciler.cluster.split_brain_record import SplitBrainRecorder
from hasys.reconciler.cluster.store_client import StoreClient, merge_initial_listing
from hasys.reconciler.connection_sync import wire as connection_wire
from hasys.reconciler.connection_sync.service import ConnectionSync
from hasys.reconciler.drills.coordinator import DrillCoordinator
from hasys.reconciler.drills.scheduler import DrillScheduler
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.reconciler.groups.role_follower import RoleDependencies, RoleFollower
from hasys.reconciler.groups.supervision import SupervisionTracker
from hasys.reconciler.guard.address_filter_registration import AddressRegistrar, NetworkWatcher
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.guard.membership_sender import StoreMembershipSender
from hasys.reconciler.guard.output_filter_detection import OutputFilterDetector
from hasys.reconciler.guard.policy_follower import PolicyFollower
from hasys.reconciler.guard.report_forwarder import GuardReporter
from hasys.reconciler.guard.standby_groups_sender import StandbyGroupsSender
from hasys.reconciler.host import boot_hook
from hasys.reconciler.host.adoption_steps import AdoptionSteps
from hasys.reconciler.host.boot_hook import run_common_start
from hasys.reconciler.host.delegated_operations import CommandExecutor
from hasys.reconciler.host.package_upgrades import PackageUpgrade
from hasys.reconciler.host.post_failover_reboot import RebootHandler
from hasys.reconciler.host.process_restarter import ProcessRestarter
from hasys.reconciler.monitoring.fact_reporter import FactReporter
from hasys.reconciler.monitoring.monitor_manager import MonitorDependencies, MonitorManager
from hasys.reconciler.monitoring.standby_readiness import StandbyReadiness
from hasys.reconciler.monitoring.volume_metrics import VolumeMetrics
from hasys.reconciler.network.connection_hold_filter import HoldFilter, hold_table_name
from hasys.reconciler.network.connection_holds import ConnectionHolds
from hasys.reconciler.network.dns_targets import find_dns_target, find_netbios_address
from hasys.reconciler.network.farm_lookup import find_farm
from hasys.reconciler.network.migration_tunnels import TunnelService
from hasys.reconciler.network.virtual_ip_index import AddressIndex
from hasys.reconciler.pooler_environment import build_pooler_environment
from hasys.reconciler.replicas.directory.manager import DirectoryReplicaManager
from hasys.reconciler.replicas.directory.message_conversion import MIN_PEER_TIMEOUT_SECONDS, DirectoryContext, LocalNode
from hasys.reconciler.replicas.interfaces import CompositeReplicaManager
from hasys.reconciler.replicas.ocf_promotable import PromotableInstanceManager
from hasys.reconciler.replicas.postgresql import manager as postgres_replicas
from hasys.reconciler.replicas.postgresql.database_requests import handle_database_request
from hasys.reconciler.replicas.postgresql.manager import PostgresReplicaManager, make_replica_factory
from hasys.reconciler.replicas.postgresql.two_node_record_keeper import TwoNodeContext
from hasys.reconciler.replicas.rebuild import rebuild_replicas
from hasys.reconciler.replicas.replica_record import ReplicaRecordClient
from hasys.reconciler.replicas.standalone_flag import DIRECTORIES, StandaloneFlag
from hasys.reconciler.work_queue import FORGET, WorkQueue
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, KEPT_DIR, Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import TemporaryError
from hasys.resources.ocf.leftovers import Leftovers
from hasys.resources.ocf.pending_stops import PendingStops
from hasys.resources.ocf.standby_probe import StandbyProber
from hasys.resources.orphan_cleanup import OrphanCleaner
from hasys.resources.preflight import Preflight
from hasys.resources.registry import DriverFactory
from hasys.resources.systemd_unit.systemctl import Systemctl, node_unit_name
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.virtual_ip.announce import Announcer
from hasys.resources.virtual_ip.busy_connections import read_activity
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.mounts import MountManager
from hasys.util import group_state_files
from hasys.util.cancellation import UnexpectedExit, run_until_cancelled
from hasys.util.package_holds import PackageHolds
from hasys.util.quarantine import Quarantine
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

REANNOUNCE_REASONS = frozenset({"ForeignAddressRemoved", "OathEnded"})
"""The reasons of events after which network neighbors may associate an address with the wrong node."""
WORKER_THREADS = 8
"""The number of threads for blocking calls, such as netlink requests (one at a time) and user lookups."""


def run(config: NodeConfig) -> None:
    """Run the agent until SIGTERM or SIGINT. Raises ``HasysError`` if this machine cannot run it."""
    log_to_stderr(config.log.format, "agent", config.name)
    anyio.run(partial(_main, config), backend="asyncio")


async def _main(config: NodeConfig) -> None:
    base_cgroup = Cgroup(node_cgroup_path(config.instance))
    agent_cgroup = Cgroup(base_cgroup.path / AGENT_DIR)
    agent_cgroup.add_current_process()
    to_thread.current_default_thread_limiter().total_tokens = WORKER_THREADS
    stop_requested = anyio.Event()
    async with Client(from_node_config(config), lasting=True) as client, anyio.create_task_group() as tasks:
        store = StoreClient(client, config.name)
        agent = Agent(config, store, base_cgroup, agent_cgroup, tasks)
        tasks.start_soon(_stop_on_signal, tasks, stop_requested, agent.roles)
        tasks.start_soon(Notifier.from_environment().run_watchdog_pings, anyio.sleep)  # The common start can be slow.
        await agent.run_boot_hook()
        await agent.start()
        tasks.start_soon(run_until_cancelled, "runs", lambda: agent.command_executor.run(store.watch_operations()))
        memory_lock.tune_garbage_collector()
    if not stop_requested.is_set():
        raise UnexpectedExit(
            msg(
                "agent.unexpected_exit",
                "the agent exited unexpectedly: a task that a resource or monitor was awaiting was cancelled",
            )
        )


class Agent:
    """Creates the components of the agent and connects them to each other."""

    def __init__(
        self, config: NodeConfig, store: StoreClient, base_cgroup: Cgroup, agent_cgroup: Cgroup, tasks: TaskGroup
    ) -> None:
        self.cache = ObjectCache(config.name)
        self._store = store
        self._base_cgroup = base_cgroup
        self._tasks = tasks
        self._groups: dict[str, GroupReconciler] = {}
        self._address_index = AddressIndex(self.cache)
        self.queue = WorkQueue(self._reconcile_group)
        self.addresses = AddressTable(self._on_addresses_changed)
        self.reporter = Reporter(store, config.name)
        connect = partial(guard_client.connect, config.guard_socket)
        self.guard = GuardConnection(connect, os.getpid(), str(agent_cgroup.path), self._on_guard_change)
        cache_accessors = self.cache.groups, self.cache.resources
        agent_state = AgentState(
            *cache_accessors,
            self.addresses,
            lambda: self.guard.is_connected,
            (config.me.addresses[0], config.me.api_port),
            lambda group, name: (
                self._databases.status_of(group, name) or self._directories.get_replica_status(group, name)
            ),
        )
        monitor_dependencies = MonitorDependencies(
            config.name,
            self.cache,
            self.reporter,
            store,
            base_cgroup,
            self._restart_resource,
            self.guard.request_permit,
            _make_process_lister(config),
            self._non_virtual_addresses,
            lambda: {**self.roles.problems, **self.readiness.problems},
            self.addresses.wait_for_unmanaged_change,
            self._add_metrics,
        )
        self.volume_metrics = VolumeMetrics(config.name, self.cache, DrbdAdmin().status)
        self.monitors = MonitorManager(monitor_dependencies, agent_state, tasks)
        self._cache_path = persistent_object_cache.cache_path(config)
        self.disk_cache = DiskCache(self._cache_path, self.cache)
        self.guard_reporter = GuardReporter(
            self.guard,
            store.report,
            config.name,
            SplitBrainRecorder(config.data_dir / "aside", self._cache_path, config.name),
        )
        quarantine = Quarantine(config.quarantine_index_dir)
        self.quarantine_reporter = QuarantineReporter(config.name, quarantine, self.cache, store.report)
        self.member_sender = StoreMembershipSender(self.cache, self.guard, store.set_servers, config.me)
        if not config.me.has_store:  # On the other members, the store maintains the file.
            self.member_sender.on_servers_change = ClientServerListUpdater(config, targets_of(config.voters)).update
        self.policy = policy = PolicyFollower(config, self.cache, self.guard.apply_policy, store.confirm_policy_step)
        policy.on_change, policy.find_obstacle = self._on_policy_change, self._find_unreported_replica_record
        self.standby_sender = StandbyGroupsSender(self.cache, self.guard, config.name)
        self._outputs = OutputFiles(config.run_dir / "output")
        self._config = config
        self._records = records = RuntimeRecords(config.run_dir / "resources")
        self._ocf_leftovers = Leftovers(config.data_dir, records)
        mounts = MountManager()
        systemctl = Systemctl(
            node_unit=node_unit_name(config.instance, procfs.read_value(f"/proc/{os.getppid()}/cgroup"))
        )
        self._drills = DrillCoordinator(
            config.name,
            base_cgroup,
            self.cache,
            lambda group: self._directories.freeze_replica(group),
            lambda resource: self._databases.get_or_create_replica(resource).get_replica(),
            config.run_dir,
            config.data_dir,
        )
        send_report, command_handlers = store.report, (self._verify_directories, self._drills.run)
        self.drill_scheduler = DrillScheduler(
            config.name, self.cache, self._drills.run, send_report, self.reporter.record_event
        )
        self.command_executor = CommandExecutor(
            config.name,
            agent_cgroup,
            records,
            self._outputs,
            send_report,
            ProcessRestarter(config.run_dir),
            *command_handlers,
            config.path,
            rebuild=lambda request: rebuild_replicas(request, config.name, self._databases, self._directories),
            handle_database_request=lambda request: handle_database_request(request, config.name, self._databases),
            get_fencings=self.cache.fencings.values,
        )
        on_reboot_failure = partial(self._record_node_event, "NodeNotRebooted")
        self.reboot_handler = RebootHandler(
            config.name, config.reboot, self.cache, records, (self._run_reboot, on_reboot_failure)
        )
        registrar = AddressRegistrar(self.cache, self.guard, config.name, self.addresses.unmanaged_assignment)
        self.networks = NetworkWatcher(
            config, self.cache, registrar, self.addresses, self.guard, lambda: self.readiness.recheck_all()
        )
        output_filter = OutputFilterDetector(config.instance)
        preflight = Preflight(
            config.name,
            mounts,
            systemctl,
            registrar.find_local_address_conflict,
            self.networks.bgp,
            lacks_egress_hook=output_filter.is_in_use,
            ocf=StandbyProber(config.name, base_cgroup, records, self._outputs, self._ocf_leftovers),
        )
        self._pending_stops = PendingStops(config.name, base_cgroup, records, self._outputs, self.reporter.record_event)
        self.readiness = StandbyReadiness(config.name, self.cache, preflight.check_group, self.monitors.send_metrics)
        collector = Collector(Machine(), (config.name, *config.me.addresses))
        self.fact_reporter = FactReporter(
            config.name, self.cache, collector, store.exchange_facts, f"{base_cgroup.path.name}/{GROUPS_DIR}"
        )
        self._standalone_flag = standalone_flag = StandaloneFlag(self.cache, self.guard.set_standalone)

        def has_tiebreaker() -> bool:
            return policy.mode.policy in TIEBREAKER_POLICIES

        async def set_database_standalone(name: str, group: str, standalone: bool) -> bool:
            return not has_tiebreaker() or await standalone_flag.set(name, group, standalone)

        two_nodes = TwoNodeContext(
            config.data_dir,
            self.guard.leader_uptime,
            lambda group: self.guard.override_of(group) is not None,
            self.guard.is_automatic_two_node_takeover,
            self.guard.request_permit,
            set_database_standalone,
            self.standby_sender.schedule_send,
            lambda: policy.mode,
        )
        self._databases = databases = PostgresReplicaManager(
            postgres_replicas.PostgresContext(
                config.name,
                self.cache,
                store,
                self.reporter,
                tasks,
                base_cgroup,
                records,
                self._outputs,
                make_replica_factory(config.lease_secret, quarantine),
                two_nodes,
                config.guard_socket,
            )
        )
        self._directories = directories = DirectoryReplicaManager(
            DirectoryContext(
                LocalNode(
                    config.name,
                    config.cluster,
                    config.run_dir,
                    config.data_dir,
                    config.ca,
                    config.certificate,
                    config.key,
                    config.me.addresses,
                    config.me.lease_port,
                    max(MIN_PEER_TIMEOUT_SECONDS, config.initial_cluster_timing().failover_bound),
                    get_policy=lambda: policy.mode.policy,
                ),
                self.cache,
                store,
                self.reporter,
                tasks,
                base_cgroup,
                self._outputs,
                lambda group: self.guard.override_of(group) is not None,
                lambda group: has_tiebreaker() and self.guard.is_automatic_two_node_takeover(group),
                self.guard.leader_uptime,
                partial(standalone_flag.set, DIRECTORIES),
                self.standby_sender.schedule_send,
            )
        )
        self._instances = PromotableInstanceManager(
            config, self.cache, store, self.reporter, tasks, base_cgroup, records, self._outputs
        )
        self.connections = ConnectionSync(
            config.name,
            config.me.addresses,
            connection_wire.Credentials(config.ca, config.certificate, config.key),
            self.cache,
            tasks,
            directories.ensure_listening,
            self.reporter.record_event,
        )
        directories.listener.acceptors[connection_wire.GREETING] = self.connections.accept
        self.standby_sender.is_in_sync = lambda group: directories.is_in_sync(group) and databases.can_take_over(group)
        self.standby_sender.is_enabled = lambda: policy.mode.policy in TAKEOVER_POLICIES
        self._supervision = SupervisionTracker(
            config.name,
            self.cache,
            PackageHolds(config.run_dir),
            self.queue.wake_all,
            PackageUpgrade(config, log.warning).end,
            databases.is_switching_version,
        )
        self._connection_holds = ConnectionHolds(HoldFilter(hold_table_name(config.instance)).apply, read_activity)
        self._adoptions = AdoptionSteps(
            config.name, self.cache, config.data_dir, self._get_handover_outcome, store.report_adoption
        )
        role_dependencies = RoleDependencies(
            config.name,
            self.cache,
            self.guard,
            Cgroup(base_cgroup.path / KEPT_DIR),
            records,
            self._outputs,
            systemctl,
            self.addresses.link,
            self.monitors.has_failed_monitor,
            self.reporter.record_event,
            lambda: tasks.start_soon(self.monitors.send_metrics),
        )
        serving = group_state_files.read(config.run_dir, group_state_files.GroupState.SERVING)
        self.roles: RoleFollower = RoleFollower(role_dependencies, tasks, serving)
        self._context = NodeContext(
            node=config.name,
            cache=self.cache,
            guard=self.guard,
            registrar=registrar,
            reporter=self.reporter,
            get_supervision=self._supervision.get,
            connection_holds=self._connection_holds,
            has_leader=lambda: self.guard.leader_uptime() > 0,
            record_state=partial(group_state_files.write, config.run_dir),
            cleaner=OrphanCleaner(
                self.addresses,
                base_cgroup,
                records,
                self._outputs,
                mounts,
                systemctl=systemctl,
                is_farm=lambda group: find_farm(self.cache, config.name, group) is not None,
            ),
            create_driver=DriverFactory(
                base_cgroup,
                self.addresses,
                records,
                self._outputs,
                mounts,
                systemctl,
                databases.get_or_create_replica,
                directories.ensure_worker_supervisor,
                self.networks.monitor.watch_address_conflicts,
                announcer=Announcer(self.networks.monitor.gateways, output_filter.announcement_mark),
                get_neighbors=self.networks.monitor.responding_neighbors,
                address_conflict=registrar.find_local_address_conflict,
                on_address_announced=self.connections.on_announced,
                on_address_removed=self.connections.on_removed,
                get_farm=partial(find_farm, self.cache, config.name),
                get_volume_record=lambda volume: ReplicaRecordClient(config.name, self.cache, store, ref_of(volume)),
                save_file=store.save_file,
                quarantine=quarantine,
                get_cluster_generation=lambda: self.cache.cluster_generation,
                create_server_check=BackendCheckFactory(base_cgroup, config.name).create_probe,
                get_dns_target=partial(find_dns_target, self.cache, config.name),
                get_netbios_address=partial(find_netbios_address, self.cache, config.name),
                get_pooler_environment=partial(build_pooler_environment, self.cache, config.name, databases),
                get_instance=self._instances.get_or_create_instance,
                get_role_scripts=self.roles.get_scripts,
                bgp=self.networks.bgp,
                migration_tunnels=TunnelService(config, self.cache, self._groups, tasks, directories.accept_migrations),
            ).create,
            replicas=CompositeReplicaManager((databases, directories, self._instances)),
            tasks=tasks,
            wake=self.queue.wake,
            on_group_start=self._drills.abort_for_group_start,
        )

    def _on_policy_change(self) -> None:
        self._databases.on_policy_change()
        self._directories.on_policy_change()
        self.standby_sender.schedule_send()
        self.queue.wake_all()

    def _find_unreported_replica_record(self) -> str:
        """Return which group has a replica record on this node with changes that the store may lack, or ""."""
        for name, group in self.cache.groups.items():
            is_candidate = any(node.name == self._config.name for node in group.spec.nodes)
            if is_candidate and not (
                self._directories.is_known_to_store(name) and self._databases.is_known_to_store(name)
            ):
                return msg(
                    "policy_change.replica_unreported", "the replica of {group} has not reported its state", group=name
                )
        return ""

    async def _verify_directories(self, group: str) -> tuple[bool, str]:
        return await self._directories.verify_replicas(group)

    async def run_boot_hook(self) -> None:
        """Run this node's boot hook (``commonStart`` in node.yaml), if it has one. See docs/reference/resources.md."""
        if self._config.common_start is not None:
            cgroup = Cgroup(self._base_cgroup.path / "common")
            await run_common_start(
                self._config.common_start, cgroup, self._records, self._outputs, self._record_node_event
            )

    def _record_node_event(self, reason: str, cause: str) -> None:
        self.reporter.record_event(reason, Ref("Node", "", self._config.name), 0, cause)
        self._tasks.start_soon(self.reporter.flush)

    async def _run_reboot(self, spec: NodeCommand) -> str:
        """Run the reboot command outside all fenced cgroups, so that the shutdown of hasys cannot interrupt it."""
        cgroup = Cgroup(self._base_cgroup.path / "common")
        return await boot_hook.run_node_command(spec.command, spec.timeout, cgroup, self._outputs, "reboot")

    async def start(self) -> None:
        """Start all components. The local addresses are read first, because the other components rely on them."""
        await self.addresses.refresh_with_retry()
        components = {
            "addresstable": self.addresses.run,
            "connectionholds": self._connection_holds.run,
            "workqueue": self.queue.run,
            "guardconnection": self.guard.run,
            "reporter": self.reporter.run,
            "outputfiles": self._outputs.run,
            "diskcache": self.disk_cache.run,
            "guardreporter": self.guard_reporter.run,
            "membersender": self.member_sender.run,
            "policyfollower": self.policy.run,
            "standbys": self.standby_sender.run,
            "monitormanager": self.monitors.run,
            "volumemetrics": self.volume_metrics.run,
            "standbyreadiness": self.readiness.run,
            "pendingstops": self._pending_stops.run,
            "ocfleftovers": self._ocf_leftovers.run,
            "factreporter": self.fact_reporter.run,
            "networkwatcher": self.networks.run,
            "connectionsync": self.connections.run,
            "adoptions": self._adoptions.run,
            "supervision": self._supervision.run,
            "reboothandler": self.reboot_handler.run,
            "drillscheduler": self.drill_scheduler.run,
            "quarantinereporter": self.quarantine_reporter.run,
        }
        for name, run in components.items():
            self._tasks.start_soon(run_until_cancelled, name, run)
        self._tasks.start_soon(run_until_cancelled, "watch", self._watch_store)
        self._tasks.start_soon(self._fall_back_to_disk_cache)
        self._tasks.start_soon(self._drills.start)

    async def _fall_back_to_disk_cache(self) -> None:
        """Load the disk cache if no store responds, so that groups can run under a quorum override."""
        cached = await self.disk_cache.load_if_no_store()
        if cached is None:
            return
        self.cache.stale = True
        self.member_sender.schedule_send()
        self.standby_sender.schedule_send()
        for name in self.cache.apply(cached):
            self.queue.wake(name)
        self.connections.on_cache_changed()
        log.warning("no store is reachable; loaded %d group(s) from the disk cache", len(self.cache.groups))

    async def _watch_store(self) -> None:
        """Keep the cache in sync with the store, and wake the components that each change affects."""
        previous = ObjectCache(self._config.name)  # A previous agent may have run replicas of since deleted groups.
        if cached := await to_thread.run_sync(persistent_object_cache.read, self._cache_path):
            previous.apply(cached)
        async for batch in merge_initial_listing(self._store.watch()):
            if self.cache.stale:
                self.cache.clear()
            is_first_sync = not self.cache.synced
            if not is_first_sync:
                self._reannounce_released_addresses(batch.events)
            affected = self.cache.apply(batch)
            self._instances.on_cache_changed()
            self.connections.on_cache_changed()
            members_changed = any(obj.WhichOneof("kind") in ("node", "fencing", "cluster") for obj, _ in batch.changes)
            if affected or members_changed:
                self.disk_cache.schedule_send()
                self.standby_sender.schedule_send()
            if self.cache.synced and (members_changed or batch.synced):
                self.member_sender.schedule_send()
                self.policy.schedule_send()
                self.reboot_handler.schedule_send()
                self.monitors.on_nodes_changed()
            if batch.synced:
                self.networks.monitor.request_refresh()
                self.reporter.clear_reported_statuses()
                self.guard_reporter.schedule_send()
                if is_first_sync:
                    affected |= (
                        self.guard.groups_with_fence_plans()
                        | self._groups_with_cgroups()
                        | self._databases.resume_tracking_replicas(previous)
                        | self._instances.resume_tracking_instances()
                    )
                    previous.clear()  # Free the memory, which this task would otherwise keep.
                    log.info("store: received %d group(s)", len(self.cache.groups))
            self.readiness.schedule_check(has_fault=bool(self.networks.bgp.faults))
            for name in affected:
                self.queue.wake(name)

    def _reannounce_released_addresses(self, events: Iterable[pb.Event]) -> None:
        """Announce a group's addresses again after another node gave them up, to correct the neighbors' caches."""
        for event in events:
            group = self._groups.get(event.regarding.group or event.regarding.name)
            if event.reason in REANNOUNCE_REASONS and group is not None:
                group.reannounce_addresses()

    async def _reconcile_group(self, name: str) -> float | None:
        group = self._groups.get(name)
        if group is None:
            group = self._groups[name] = GroupReconciler(name, self._context)
        delay = await group.reconcile()
        self.monitors.reconcile(name, group.serving_epoch, group.monitor_suspension)
        self.roles.reconcile(name, is_stopped=group.is_stopped, is_serving=bool(group.serving_epoch))
        if group.serving_epoch and self.guard.is_connected and self.policy.mode.policy in TIEBREAKER_POLICIES:
            await self._standalone_flag.reconcile(name, self.guard.session)
        self._adoptions.on_group_changed(name)
        if delay == FORGET:
            del self._groups[name]
        return delay

    def _get_handover_outcome(self, group: str, phase: AdoptionPhase) -> str | None:
        reconciler = self._groups.get(group)
        return None if reconciler is None else reconciler.handover_outcomes.get(phase)

    def _restart_resource(self, group: str, resource: str) -> str:
        """Restart a resource on behalf of a monitor. See :meth:`GroupReconciler.restart`."""
        reconciler = self._groups.get(group)
        if reconciler is None:
            raise TemporaryError(msg("agent.group_not_here", "{group} is not running on this node", group=group))
        return reconciler.restart(resource)

    def _on_guard_change(self, group: str | None) -> None:
        """Wake the components that depend on the guard's state of one group, or of all groups if it is None."""
        self.guard_reporter.schedule_send()
        if group is None:
            self.member_sender.schedule_send()
            self.standby_sender.schedule_send()
            for name in self.guard.groups_with_fence_plans() | self.guard.quorum_override_groups():
                self.queue.wake(name)
            self.queue.wake_all()
        else:
            self.queue.wake(group)

    def _on_addresses_changed(self, addresses: frozenset[str]) -> None:
        """Wake the groups whose addresses were added or removed."""
        groups_by_address = self._address_index.groups_by_address()
        for address in addresses & groups_by_address.keys():
            for name in groups_by_address[address]:
                self.queue.wake(name)

    def _add_metrics(self, metrics: mpb.NodeFigures) -> None:
        self.networks.monitor.add_metrics(metrics)
        self.volume_metrics.add_metrics(metrics)
        self.connections.add_metrics(metrics)

    def _non_virtual_addresses(self) -> Mapping[str, str]:
        """Return this machine's addresses with their interfaces, excluding all virtual IPs."""
        virtual = self._address_index.groups_by_address()
        return {
            address: interface
            for address, interface in self.addresses.unmanaged_address_interfaces().items()
            if address not in virtual
        }

    def _groups_with_cgroups(self) -> set[str]:
        """Return the groups that have cgroups on this node, regardless of what the store says."""
        return {child.path.name for child in Cgroup(self._base_cgroup.path / GROUPS_DIR).children()}


async def _stop_on_signal(tasks: TaskGroup, stop_requested: anyio.Event, roles: RoleFollower) -> None:
    with anyio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for number in signals:
            log.info("%s: stopping; resources keep running and the next agent adopts them", number.name)
            stop_requested.set()
            await roles.demote_before_exit()
            tasks.cancel_scope.cancel()
            return


def _make_process_lister(config: NodeConfig) -> Callable[[], Iterable[mpb.OwnProcess]]:
    return lambda: list_own_processes(config.run_dir, (*(("store",) if config.me.has_store else ()), "guard", "agent"))
