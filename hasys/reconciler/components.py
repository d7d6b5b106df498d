"""The components of the agent that the groups and the node services of all kinds share."""

import os
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Protocol

from anyio.abc import TaskGroup

from hasys.api.client.context import targets_of
from hasys.api.schema.node_steps.base import (
    NodeStep,
)
from hasys.config import ARBITER, TAKEOVER_POLICIES, TIEBREAKER_POLICIES, NodeConfig
from hasys.config.client_server_list import ClientServerListUpdater
from hasys.config.state.quarantine import Quarantine
from hasys.guard import client as guard_client
from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.hasys_processes import list_own_processes
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.lone_history import LoneHistory
from hasys.reconciler.cluster.persistent_object_cache import DiskCache
from hasys.reconciler.cluster.split_brain_record import SplitBrainRecorder
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.reconciler.groups.role_follower import RoleDependencies, RoleFollower
from hasys.reconciler.guard.address_filter_registration import AddressRegistrar, NetworkWatcher
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.guard.membership_sender import StoreMembershipSender
from hasys.reconciler.guard.policy_follower import PolicyFollower
from hasys.reconciler.guard.report_forwarder import GuardReporter
from hasys.reconciler.guard.service_reporter import Isolation
from hasys.reconciler.guard.standby_groups_sender import StandbyGroupsSender
from hasys.reconciler.monitoring.monitor_manager import MonitorDependencies, MonitorManager
from hasys.reconciler.monitoring.standby_readiness import StandbyReadiness
from hasys.reconciler.network.replication_port import ReplicationPort
from hasys.reconciler.network.virtual_ip_index import AddressIndex
from hasys.reconciler.replicas.interfaces import (
    CompositeReplicaManager,
)
from hasys.reconciler.replicas.standalone_flag import StandaloneFlag
from hasys.reconciler.work_queue import WorkQueue
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, KEPT_DIR, Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import TemporaryError
from hasys.resources.kind_registration import NodeServices
from hasys.resources.preflight import Preflight
from hasys.resources.systemd_unit.systemctl import Systemctl, node_unit_name
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.volume.mounts import MountManager
from hasys.util import group_state_files
from hasys.util.cancellation import run_until_cancelled
from hasys.util.group_state_files import GroupState
from hasys.v1 import monitors_pb2 as mpb


class Runnable(Protocol):
    """A component that runs until it is cancelled."""

    async def run(self) -> object: ...


class Components:
    """Creates the shared components and connects them to each other. ``cgroup`` is the root cgroup of this node."""

    def __init__(
        self, config: NodeConfig, store: StoreClient, cgroup: Cgroup, tasks: TaskGroup, queue: WorkQueue
    ) -> None:
        self.config, self.node = config, config.name
        self.store, self.cgroup, self.tasks, self.queue = store, cgroup, tasks, queue
        self.cache = ObjectCache(config.name)
        self.disk_cache = DiskCache(config.object_cache_file, self.cache)
        self.groups: dict[str, GroupReconciler] = {}
        self.held_groups: set[str] = set()
        """The groups whose latest changes wait for a kind to load. They may have data that the cache does not show."""
        self.reporter = Reporter(store, config.name, outbox_file=config.event_outbox_file)
        # A kind adds to these four when it is loaded.
        self.services = NodeServices()
        self.step_handlers: dict[NodeStep[..., Any], Callable[..., Any]] = {}
        self.replicas = CompositeReplicaManager()
        self.cache_listeners: list[Callable[[], None]] = []
        self.metric_sources: list[Callable[[mpb.NodeFigures], None]] = []
        self._create_host_components(config)
        self._create_guard_components(config)
        self._create_network_components(config)
        self.monitors: MonitorManager = self._create_monitor_manager(config)
        preflight = Preflight(config.name, self.mounts, self.systemctl, self.services)
        self.readiness: StandbyReadiness = StandbyReadiness(
            config.name, self.cache, preflight.check_group, self.monitors.send_metrics
        )
        self.roles: RoleFollower = self._create_role_follower(config)

    @property
    def has_tiebreaker(self) -> bool:
        return self.policy.mode.policy in TIEBREAKER_POLICIES

    def start(self, *components: Runnable) -> None:
        """Run components for the life of the agent. If one of them ends, the agent exits."""
        for component in components:
            self.tasks.start_soon(run_until_cancelled, type(component).__name__, component.run)

    def _create_host_components(self, config: NodeConfig) -> None:
        self.records = RuntimeRecords(config.run_dir / "resources")
        self.outputs = OutputFiles(config.run_dir / "output")
        self.quarantine = Quarantine(config.quarantine_index_dir)
        self.mounts = MountManager()
        parent_cgroup = procfs.read_value(f"/proc/{os.getppid()}/cgroup")
        self.systemctl = Systemctl(node_unit=node_unit_name(config.instance, parent_cgroup))

    def _create_guard_components(self, config: NodeConfig) -> None:
        cache, store = self.cache, self.store
        connect = partial(guard_client.connect, config.guard_socket)
        self.guard = GuardConnection(connect, os.getpid(), str(self.cgroup.path / AGENT_DIR), self._on_guard_change)
        split_brain = SplitBrainRecorder(config.data_dir / "aside", config.object_cache_file, config.name)
        states = {name: state for state in GroupState for name in group_state_files.read(config.run_dir, state)}
        self.history = LoneHistory(
            config.name,
            cache,
            self.guard,
            self.reporter,
            store.fetch_status,
            lambda: bool(self.policy.mode.policy),
            states,
        )
        self.guard_reporter = GuardReporter(self.guard, self.reporter.deliver, config.name, split_brain, self.history)
        self.member_sender = StoreMembershipSender(cache, self.guard, store.set_servers, config.me)
        if not config.me.has_store:  # On the other members, the store maintains the file.
            self.member_sender.on_servers_change = ClientServerListUpdater(config, targets_of(config.voters)).update
        self.policy = PolicyFollower(config, cache, self.guard.apply_policy, store.confirm_policy_step)
        self.policy.on_change, self.policy.find_obstacle = self._on_policy_change, self._find_unreported_replica_record
        self.standby_sender = StandbyGroupsSender(cache, self.guard, config.name)
        self.standby_sender.is_in_sync = lambda name: name not in self.held_groups and self.replicas.can_take_over(name)
        self.standby_sender.is_enabled = lambda: self.policy.mode.policy in TAKEOVER_POLICIES
        self.isolation = Isolation(
            config.name,
            cache,
            lambda: self.guard.network_faults if self.policy.mode.policy == ARBITER else (),
            lambda: self.networks.list_uplinks(),
        )
        self.standalone_flag = StandaloneFlag(cache, self._set_standalone)

    async def _set_standalone(self, group: str, standalone: bool) -> bool:
        is_deferred = standalone and self.isolation.awaits_yield(group)
        return not is_deferred and await self.guard.set_standalone(group, standalone)

    def _create_network_components(self, config: NodeConfig) -> None:
        self.addresses = AddressTable(self._on_addresses_changed)
        self._address_index = AddressIndex(self.cache)
        self.registrar = AddressRegistrar(self.cache, self.guard, config.name, self.addresses.unmanaged_assignment)
        self.networks = NetworkWatcher(
            config, self.cache, self.registrar, self.addresses, self.guard, lambda: self.readiness.recheck_all()
        )
        self.networks.is_arbiter = lambda: self.policy.mode.policy == ARBITER
        self.metric_sources.append(self.networks.monitor.add_metrics)
        self.port = ReplicationPort(config, self.tasks)

    def _create_monitor_manager(self, config: NodeConfig) -> MonitorManager:
        state = AgentState(
            self.cache.groups,
            self.cache.resources,
            self.addresses,
            lambda: self.guard.is_connected,
            (config.me.addresses[0], config.me.api_port),
            self.replicas.status_of,
        )
        processes = ("store", "guard", "agent") if config.me.has_store else ("guard", "agent")
        dependencies = MonitorDependencies(
            config.name,
            self.cache,
            self.reporter,
            self.store,
            self.cgroup,
            self._restart_resource,
            self.guard.request_permit,
            lambda: list_own_processes(config.run_dir, processes),
            self._non_virtual_addresses,
            lambda: {**self.roles.problems, **self.readiness.problems},
            self.addresses.wait_for_unmanaged_change,
            self._add_metrics,
        )
        return MonitorManager(dependencies, state, self.tasks)

    def _create_role_follower(self, config: NodeConfig) -> RoleFollower:
        dependencies = RoleDependencies(
            config.name,
            self.cache,
            self.guard,
            Cgroup(self.cgroup.path / KEPT_DIR),
            self.records,
            self.outputs,
            self.systemctl,
            self.addresses.link,
            self.monitors.has_failed_monitor,
            self.reporter.record_event,
            lambda: self.tasks.start_soon(self.monitors.send_metrics),
        )
        serving = group_state_files.read(config.run_dir, GroupState.SERVING)
        return RoleFollower(dependencies, self.tasks, serving)

    def _on_policy_change(self) -> None:
        self.replicas.on_policy_change()
        self.standby_sender.schedule_send()
        self.queue.wake_all()

    def _find_unreported_replica_record(self) -> str:
        """Return which group has a replica record on this node with changes that the store may lack, or ""."""
        for name, group in self.cache.groups.items():
            is_candidate = any(node.name == self.node for node in group.spec.nodes)
            if is_candidate and (name in self.held_groups or not self.replicas.is_known_to_store(name)):
                return msg(
                    "policy_change.replica_unreported", "the replica of {group} has not reported its state", group=name
                )
        return ""

    def _restart_resource(self, group: str, resource: str) -> str:
        """Restart a resource on behalf of a monitor. See :meth:`GroupReconciler.restart`."""
        return self._require_group(group).restart(resource)

    def _require_group(self, group: str) -> GroupReconciler:
        reconciler = self.groups.get(group)
        if reconciler is None:
            raise TemporaryError(msg("agent.group_not_here", t"{group} is not running on this node"))
        return reconciler

    def _on_guard_change(self, group: str | None) -> None:
        """Wake the components that depend on the guard's state of one group, or of all groups if it is None."""
        self.guard_reporter.schedule_send()
        if group is None:
            self.member_sender.schedule_send()
            self.history.schedule_send()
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
        for add_metrics in self.metric_sources:
            add_metrics(metrics)

    def _non_virtual_addresses(self) -> Mapping[str, str]:
        """Return this machine's addresses with their interfaces, excluding all virtual IPs."""
        virtual = self._address_index.groups_by_address()
        return {
            address: interface
            for address, interface in self.addresses.unmanaged_address_interfaces().items()
            if address not in virtual
        }
