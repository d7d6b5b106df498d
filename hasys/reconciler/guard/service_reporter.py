"""Tell the guard of a pair what it needs to pass failed groups to the peer without a leader."""

import logging
from collections.abc import Callable, Collection, Mapping, Set
from dataclasses import replace

import anyio

from hasys.api.schema.data_holders import directory_holders, recorded_directory_holders
from hasys.api.schema.kinds import resource_kind
from hasys.api.schema.virtual_ip_interfaces import list_monitored_interfaces
from hasys.config import TAKEOVER_POLICIES
from hasys.guard.service_report import ServiceReport
from hasys.model.farm_names import farm_of, is_instance
from hasys.model.network_faults import FaultLevel, InterfaceFault, bgp_interface
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.components import Components

log = logging.getLogger(__name__)

INTERVAL_SECONDS = 1.0
YIELD_SECONDS = 60.0
"""How long the writes of an isolated group wait for a yield. It outlasts ``PORT_SECONDS`` after a short outage."""
PORT_SECONDS = 30.0
"""How long a node accepts no group once its network is back. If a switch has rebooted, the Active's port follows."""


class Isolation:
    """Recognizes that a group on this node is cut off from its clients.

    A shared disk keeps the locks of ``arbiter`` valid, so the peer takes over only if this node yields
    (docs/development/architecture/pairs.md). ``get_faults`` returns this node's network faults under that policy, and
    none under the others. A group without a virtual IP is judged by the interfaces that ``get_uplinks`` returns.
    """

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        get_faults: Callable[[], Collection[InterfaceFault]],
        get_uplinks: Callable[[], Set[str]],
    ) -> None:
        self._node, self._cache = node, cache
        self._get_faults, self._get_uplinks = get_faults, get_uplinks
        self._since: dict[str, float] = {}
        self._last_isolated: dict[str, float] = {}
        self.is_shutting_down: Callable[[], bool] = lambda: False

    def observe(self, group: str) -> str:
        """Return why the group is cut off on all its interfaces, or "", and remember when it was."""
        needs_gateway = self._get_network(group).gateway == pb.GroupNetwork.Check
        lost = {f.interface: f.text for f in self._get_faults() if _is_cut_off(f, needs_gateway=needs_gateway)}
        interfaces = self._list_interfaces(group) if lost else set()
        if interfaces and interfaces <= lost.keys():
            self._last_isolated[group] = anyio.current_time()
            self._since.setdefault(group, anyio.current_time())
            return lost[min(interfaces)]
        self._since.pop(group, None)
        return ""

    def has_fault(self, group: str) -> bool:
        """Return whether this node must not accept the group."""
        if group in self._last_isolated and anyio.current_time() < self._last_isolated[group] + PORT_SECONDS:
            return True
        faulty = {fault.interface for fault in self._get_faults() if not fault.is_only_peer_silent}
        return bool(faulty and faulty & self._list_interfaces(group))

    def awaits_yield(self, group: str) -> bool:
        """Return whether writes must not complete without the peer yet, because it could then not take over."""
        groups = self._cache.groups
        if not (self._get_faults() or self._since) or self.is_shutting_down():
            return False
        movable = (name for name in _list_companions(group, groups) if _fails_over(name, self._cache))
        isolated = [name for name in movable if self.observe(name)]
        return any(anyio.current_time() < self._since[name] + YIELD_SECONDS for name in isolated)

    def _get_network(self, group: str) -> pb.GroupNetwork:
        return self._cache.groups.get(group, pb.Group()).spec.network

    def _list_interfaces(self, group: str) -> Set[str]:
        if self._get_network(group).lost == pb.GroupNetwork.Never:
            return set()
        return list_monitored_interfaces(self._cache.resources(group).values(), self._node) or self._get_uplinks()


def _is_cut_off(fault: InterfaceFault, *, needs_gateway: bool) -> bool:
    """Return whether the fault shows that the group's clients cannot reach this node through the interface."""
    if fault.interface in map(bgp_interface, (4, 6)):
        return needs_gateway and fault.fault is FaultLevel.GATEWAY
    return fault.fault is FaultLevel.LINK or (needs_gateway and fault.fault is FaultLevel.SILENT and fault.gateway)


class ServiceReporter:
    """Keeps the :class:`ServiceReport` of this node up to date."""

    def __init__(self, agent: Components, local_stops: Collection[str]) -> None:
        self._agent, self._local_stops = agent, local_stops

    async def run(self) -> None:
        """Write each change until cancelled."""
        written = None
        while True:
            has_takeovers = self._agent.policy.mode.policy in TAKEOVER_POLICIES
            report = self.build_report() if has_takeovers else ServiceReport(stopped=frozenset(self._local_stops))
            if self._agent.policy.mode.policy:
                report = replace(report, vital=self._list_vital_resources())
            if report != written:
                try:
                    report.write(self._agent.config.run_dir)
                    written = report
                except OSError as error:
                    log.debug("cannot write the report for the guard: %s", error)
            await anyio.sleep(INTERVAL_SECONDS)

    def build_report(self) -> ServiceReport:
        agent, groups = self._agent, self._agent.cache.groups
        causes = {
            name: reconciler.failure or agent.monitors.describe_failover_demand(name) or agent.isolation.observe(name)
            for name, reconciler in agent.groups.items()
            if name in groups
        }
        failures = {name: cause for name, cause in causes.items() if cause and _fails_over(name, agent.cache)}
        companions = {name: _list_companions(name, groups) for name in failures}
        ready = (farm_of(name) for name, cause in causes.items() if not cause and self._could_start(name))
        unreplicated = (name for name in groups if not self._may_have_replicas(name))
        return ServiceReport(
            failures, companions, frozenset(ready), frozenset(self._local_stops), frozenset(unreplicated)
        )

    def _list_vital_resources(self) -> frozenset[str]:
        cache = self._agent.cache
        if not cache.synced and not cache.stale:  # An agent that fails at each start must not erase the list.
            return ServiceReport.read(self._agent.config.run_dir).vital
        return frozenset(
            f"{group}/{name}"
            for group in cache.groups
            for name, resource in cache.resources(group).items()
            if resource.spec.on_start_failure != pb.Continue
        )

    def _may_have_replicas(self, group: str) -> bool:
        resources = self._agent.cache.resources(group).values()
        is_replicated = any(resource_kind(item).has_replicas for item in resources)
        return is_replicated or group in self._agent.held_groups

    def _could_start(self, group: str) -> bool:
        agent = self._agent
        needs_leader = any(resource_kind(item).handover_needs_leader for item in agent.cache.resources(group).values())
        gates = agent.cache.groups[group].spec.failover.gates
        has_problem = (
            group in agent.readiness.problems or group in agent.roles.problems or agent.isolation.has_fault(group)
        )
        return not (has_problem or needs_leader) and all(agent.monitors.is_ok(group, gate) for gate in gates)


def _list_companions(group: str, groups: Mapping[str, pb.Group]) -> frozenset[str]:
    anchor = _find_anchor(group, groups) if group in groups else ""
    return frozenset(other for other in groups if _find_anchor(other, groups) == anchor)


def _find_anchor(name: str, groups: Mapping[str, pb.Group]) -> str:
    """Return the group at the end of the chain of ``withGroup`` rules."""
    for _ in groups:
        if (anchor := groups[name].spec.placement.with_group) not in groups:
            break
        name = anchor
    return name


def _fails_over(name: str, cache: ObjectCache) -> bool:
    group = cache.groups[name]
    has_directories = directory_holders(group, cache.resources(name).values()).is_recorded
    # The disk cache may lack the nodes' reports, which must not keep a failed group here.
    has_only_replica = has_directories and len(recorded_directory_holders(group).current_nodes) == 1
    has_standby = is_instance(group.metadata.name) or (len(group.spec.nodes) > 1 and not has_only_replica)
    return has_standby and group.spec.failover.mode == pb.Failover.Auto and not group.status.paused
