"""Build the response of the Status service from the stored objects, the lease facts and placement's assessment."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import chain

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import differences, protobuf_time_conversion
from hasys.api.schema.displayed_status import effective_role
from hasys.api.schema.failover_timeline import is_takeover
from hasys.api.schema.failure_history import FailureHistory
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.unfinished_commands import records_to_show
from hasys.config import GATEWAY, NodeConfig
from hasys.conversion.records import reason_message, stored_reason
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.lease.policy_change import PolicyRecord
from hasys.model.cluster_view import ClusterView, Group, Node, Operation
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.detection import detection_seconds
from hasys.model.disk_space import describe_shortage
from hasys.model.farm_names import node_of
from hasys.model.message_codes import Code
from hasys.model.network_faults import LostTraffic, PathFault, describe_path_fault
from hasys.model.placement_records import NodeState, Phase
from hasys.model.terms import standard_term
from hasys.model.timing import add_clock_drift_margin
from hasys.placement import group_rules, network_fault_failover
from hasys.placement.displayed_node_role import (
    ACTIVE,
    FAILED,
    STARTING,
    explain_not_standby,
    find_survivor,
    is_record_unconfirmed,
    role_of,
)
from hasys.placement.farms import instances_by_node
from hasys.placement.group_redundancy_check import (
    classify_problem,
    explain_no_takeover,
    explain_not_redundant,
    explain_standby_not_ready,
)
from hasys.placement.lost_node_hazards import explain_manual_failover
from hasys.placement.maintenance import explain_maintenance
from hasys.placement.node_conditions import (
    DISK_NOT_WRITABLE,
    NO_AGENT,
    NO_KEEP_ALIVE,
    STORE_UNREACHABLE,
    NodeCondition,
    condition_of,
    node_loss_deadline,
)
from hasys.store import cluster_policy, last_node
from hasys.store.cluster_and_node_object_updates import detection_time
from hasys.store.commit_and_node_metrics_cache import CommitLatencies, StoreMetrics
from hasys.store.interfaces import ConsensusEngine, EngineStatus, site_recovery_hint
from hasys.store.leader import farm_status
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.controllers import Controllers
from hasys.store.leader.farm_instance_controller import instance_blocking_rollout
from hasys.store.leader.group_status import describe_group, read_inputs
from hasys.store.leader.lease_server import LeaseServer
from hasys.store.leader.max_start_duration import max_start_duration
from hasys.store.leader.status_cache import GroupStatusCache, GroupStatusInputs
from hasys.store.peer_replacement import peer_replacement_hint
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.certificate_validity import EXPIRY_WARNING_SECONDS
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

_NO_FACTS = NodeFacts(since_contact=0.0)


class StatusBuilder:
    """Builds status responses. ``controllers`` provides the leader's view of the cluster."""

    def __init__(
        self,
        config: NodeConfig,
        machine: ClusterStateMachine,
        engine: ConsensusEngine,
        leases: LeaseServer,
        assignments: AssignmentCache,
        controllers: Controllers,
        clock: Callable[[], float],
        metrics: StoreMetrics | None = None,
    ) -> None:
        self._config = config
        """Also the source of the status of a new cluster, whose members have not committed anything yet."""
        self._name = config.name
        self._machine = machine
        self._engine = engine
        self._leases = leases
        self._assignments = assignments
        self._controllers = controllers
        self._clock = clock
        self.metrics = metrics or StoreMetrics(clock)
        """The metrics that the nodes last reported, which are not part of the replicated state."""
        self.commits = CommitLatencies()
        """The latencies of the writes on this member."""
        self._cache = GroupStatusCache(self._group_status)
        self._failures, self._failures_revision = FailureHistory(), 0
        self.get_lost_paths: Callable[[str], Iterable[api.WayView]] = lambda node: ()
        """Returns the network paths from a node on which its probes get no reply."""
        self.get_last_node_warning: Callable[[], str] = str

    def __call__(self, group: str = "") -> api.StatusResponse:
        """Return the status of the whole cluster, or of one group and the nodes.

        A follower reports its stored state.
        """
        response = api.StatusResponse()
        for _ in self.fill_status_incrementally(response, group):
            pass
        return response

    def fill_status_incrementally(self, response: api.StatusResponse, group: str = "") -> Iterator[None]:
        """Fill in the status, yielding after each short step so that the process can send heartbeats in between."""
        yield from self._controllers.read_changes()
        now = self._clock()
        view = self.view(now)
        status = self._engine.status()
        response.resource_version = self._machine.revision
        response.cluster.CopyFrom(self._cluster_status(status, view))
        facts = self._leases.facts(now) if view is not None else {}
        for obj in sorted(self._machine.list("Node"), key=lambda o: o.node.metadata.name):
            response.nodes.append(self._node_status(obj.node, view, facts))
        if not response.nodes:
            for member in self._config.members:
                self._add_state_without_leader(response.nodes.add(name=member.name, role=member.role, site=member.site))
        cache_key, planned = self._cache.refresh_cache_key(view), _scheduled_operations(view)
        for obj in self._machine.list("Group", group):
            name = obj.group.metadata.name
            if obj.group.metadata.owner and not group:
                continue  # reported as part of its farm
            inputs = read_inputs(obj.group)._replace(
                overrun=self._post_lease_active_time(name),
                planned=planned.get(name, ()),
                instances=farm_status.instances_affecting_status(name, view),
                store_full=status.is_full,
            )
            response.groups.append(self._cache.get(obj.group, view, inputs, cache_key))
            yield
        if any(node.state == NodeState.LOST for node in response.nodes):
            if self._failures_revision != self._machine.revision:
                self._failures_revision = self._machine.revision
                self._failures.catch_up(self._machine.list("Event"))
            self._failures.add_to_status(response)

    def view(self, now: float) -> ClusterView | None:
        """Return the leader's view, or None without a leadership proof.

        The view also marks the nodes whose agents have not yet confirmed the current version of their Node object. An
        agent that has not reported to this leader is assumed to be up to date.
        """
        view = self._controllers.view(now)
        if view is None:
            return None
        nodes = dict(view.nodes)
        for obj in self._machine.list("Node"):
            name, metrics = obj.node.metadata.name, self.metrics.get(obj.node.metadata.name)
            if name in nodes and metrics is not None and 0 < metrics.seen < obj.node.metadata.resource_version:
                nodes[name] = replace(nodes[name], seen=replace(nodes[name].seen, agent_current=False))
        return replace(view, nodes=nodes)

    # ------------------------------------------------------------ cluster
    @property
    def _policy(self) -> PolicyRecord:
        return cluster_policy.current_record(self._machine, self._config)

    def _cluster_status(self, status: EngineStatus, view: ClusterView | None) -> api.ClusterView:
        cluster = self._machine.cluster()
        result = api.ClusterView(
            name=cluster.metadata.name if cluster else self._config.cluster,
            leader=status.leader or "",
            term=status.term,
            quorum=status.quorum,
            voters=len(status.voters),
            profile=cluster.spec.profile if cluster else self._config.profile,
            time=protobuf_time_conversion.now(),
            policy="" if self._policy.absent else self._policy.mode.policy,
            absent_voter=self._policy.absent if self._policy.mode.may_have_tokens else "",
            arbiter=cluster_policy.arbiter_kind(self._policy.mode, self._config),
            commits=self.commits.view() if view is not None else None,
            silent=_rounded_duration(status.leaderless_seconds) if status.leaderless_seconds else None,
            home=self._machine.primary_site,
            rival=status.competitor,
            data_times={name: Timestamp(seconds=at) for name, at in status.data_times.items() if at},
            older_data_times=_to_timestamps(status.older_data_times.get(status.leader or "", {})),
            rival_older_data_times=_to_timestamps(status.older_data_times.get(status.competitor, {})),
            heir=self._machine.next_generation_starter,
            behind=max(status.generations_behind, self._machine.generations_behind),
            unfinished_commands=records_to_show(cluster, self._machine.list) if cluster else (),
        )
        if cluster is not None and cluster.spec.HasField("detection"):
            result.detection.CopyFrom(cluster.spec.detection)
        result.detection_time.CopyFrom(_rounded_duration(detection_time(self._config, self._machine)))
        members = self._engine.members() or self._config.members
        connected = {self._name, *(status.connected if status.responsive is None else status.responsive)}
        if view is not None:
            connected -= {n for n in view.token_nodes & view.nodes.keys() if condition_of(view.nodes[n], view).is_lost}
        set_prose(
            result,
            policy_change=cluster_policy.describe_change(self._policy, members, status.voters),
            last_node=last_node.describe(self._policy, connected) or self.get_last_node_warning(),
        )
        if view is not None and not view.uses_tokens:
            result.failover_bound.CopyFrom(_rounded_duration(view.timing.failover_bound))
        return result

    # ------------------------------------------------------------ nodes
    def _node_status(self, node: pb.Node, view: ClusterView | None, facts: Mapping[str, NodeFacts]) -> api.NodeView:
        name = node.metadata.name
        result = api.NodeView(
            name=name, role=effective_role(node.spec), addresses=node.spec.addresses, site=node.spec.site
        )
        set_prose(result, maintenance=get_prose(node.status, "maintenance"))
        result.virtual_platform = node.status.virtual_platform
        if node.status.HasField("certificate_ends"):
            result.certificate_ends.CopyFrom(node.status.certificate_ends)
        info = view.nodes.get(name) if view is not None else None
        if view is None or info is None:
            self._add_state_without_leader(result)
            return result
        condition = condition_of(info, view)
        result.state, message, result.message_code = condition.state.value, condition.reason, condition.code
        if not info.seen.connected and not message:
            message = join_texts(": ", filter(None, (STORE_UNREACHABLE, info.seen.message)))
        if not info.seen.connected and (refusal := _describe_refusal(name, self._engine.status())):
            message, result.message_code = refusal, Code.CERTIFICATE_REFUSED
        if condition is NO_AGENT and info.seen.message:
            message = concat(message, ": ", info.seen.message)
        if condition.reason == NO_KEEP_ALIVE and self._has_store_outlived_guard(info, view):
            advice = msg(
                "node_status.guard_silent",
                "its store responds, but its guard does not; run 'hasys doctor' on {node}",
                node=name,
            )
            message = concat(message, ": ", advice)
        networks = {}
        for fault in network_fault_failover.conclusive_node_faults(name, view):
            networks[fault.interface] = fault.text
            result.network_faults[fault.interface] = fault.fault.name
            message = message or fault.text
        if info.runs_groups and not condition.is_lost:
            result.disk_failed, result.agent_down = info.seen.disk_failed, not info.seen.agent_alive
        result.lost.extend(self.get_lost_paths(name))
        unreachable = info.seen.unreachable_addresses or ()
        result.cut.extend(entry for entry in unreachable if PathFault.parse(entry).kind is LostTraffic.ALL)
        if unreachable and not message:
            addresses = join_texts(", ", map(describe_path_fault, unreachable))
            message = msg("node_status.path_fault", t"not reached at {addresses}")
            message, result.message_code = message + partial_packet_loss_advice(unreachable), Code.PATH_FAULT
        message = message or (self._engine.status().message if name == self._name else "")
        if not message and (warning := _clock_warning(self.metrics.get(name), self._name)):
            message, result.message_code = warning, Code.CLOCK_DIFFERS
        if not message and (
            warning := _certificate_warning(name, node.status, protobuf_time_conversion.now().ToSeconds())
        ):
            message, result.message_code = warning, Code.CERTIFICATE_EXPIRING
        metrics = self.metrics.get(name)
        if metrics is not None and not condition.is_lost:
            if info.runs_groups:  # A witness reports only its disk.
                result.figures.CopyFrom(metrics)
            disk = metrics.state_disk
            message = message or describe_shortage(
                disk.path, disk.free_bytes, disk.total_bytes, disk.free_inodes, disk.total_inodes
            )
        set_prose(result, message=message, networks=networks)
        if info.runs_groups:
            self._add_guard_and_lease_status(result, info, facts.get(name, _NO_FACTS))
        return result

    def _has_store_outlived_guard(self, node: Node, view: ClusterView) -> bool:
        """A store still counts as responsive for a moment after its node has lost power."""
        is_responsive = node.name in (self._name, *(self._engine.status().responsive or ()))
        return is_responsive and view.now >= node_loss_deadline(node, view) + view.timing.leader_fallback

    def _add_state_without_leader(self, node: api.NodeView) -> None:
        """Add a member's state and message as far as they are known without a leader."""
        name, status, message = node.name, self._engine.status(), msg("node_status.no_leader", "there is no leader")
        node.state = NodeState.NOT_READY.value
        if refusal := _describe_refusal(name, status):
            message, node.message_code = refusal, Code.CERTIFICATE_REFUSED
        elif name == self._name and status.message:
            message = status.message
        elif name == self._name:
            message, node.message_code = message + site_recovery_hint(self._engine, self._config), Code.NO_LEADER
        elif self._leases.has_failed_disk(name):
            message = DISK_NOT_WRITABLE
        elif name in status.connected:
            node.message_code = Code.NO_LEADER
        elif self._leases.is_guard_heard(name):
            message = STORE_UNREACHABLE
        else:
            message = msg("node_status.unreachable_from", "unreachable from {node}", node=self._name)
            node.state, message = NodeState.LOST.value, message + peer_replacement_hint(self._config, name)
        set_prose(node, message=message)

    @staticmethod
    def _add_guard_and_lease_status(result: api.NodeView, info: Node, facts: NodeFacts) -> None:
        was_seen = facts.last_seen is not None
        result.version = facts.health.version
        result.lease.valid = facts.lease_valid
        result.lease.epoch = facts.lease_epoch
        if facts.lease_valid:
            result.lease.remaining.CopyFrom(_rounded_duration(facts.remaining))
        result.guard.armed = was_seen and facts.health.armed
        result.guard.watchdog = facts.health.watchdog if was_seen else "unknown"
        set_prose(result.guard, message=facts.health.message)
        result.guard.lag.CopyFrom(_rounded_duration(facts.health.lag))

    # ------------------------------------------------------------ groups
    def _group_status(self, group: pb.Group, view: ClusterView | None, inputs: GroupStatusInputs) -> api.GroupView:
        overrun, status = inputs.overrun, group.status
        result = describe_group(self._machine, group, view, inputs)
        info = view.groups.get(group.metadata.name) if view is not None else None
        reported: list[api.ResourceView | api.MonitorView] = [*result.resources, *result.monitors]
        for report in reported:
            node = view.nodes.get(report.node) if view is not None else None
            mark_unknown_if_node_lost(
                report, condition_of(node, view) if node is not None and view is not None else None
            )
        reason = get_prose(status, "reason")
        result.in_maintenance |= bool(view and info and explain_maintenance(info, view))
        if view is None:
            result.phase, reason = Phase.BLOCKED.value, self._explain_no_quorum(status)
        if view is None or info is None:
            set_prose(result, reason=reason)
            return result
        survivor = find_survivor(info, view)
        if survivor and info.phase is not Phase.BLOCKED:
            result.phase, reason = Phase.RUNNING.value, ""
        unrecorded = ""
        if survivor not in ("", info.assignment.node):
            result.ClearField("since")
            unrecorded = msg(
                "group_status.takeover_unrecorded", "the takeover by {node} is not recorded yet", node=survivor
            )
        if survivor or is_record_unconfirmed(info, view):
            _disregard_outdated_reports(result, survivor)
        hindered = {}
        for candidate in info.candidates:
            result.nodes[candidate.node] = role_of(candidate.node, info, view)
            if obstacle := explain_not_standby(candidate.node, info, view):
                hindered[candidate.node] = obstacle
        actives = [node for node, role in sorted(result.nodes.items()) if role == ACTIVE]
        result.active = info.assignment.node if info.assignment.node in actives else next(iter(actives), "")
        told = self._find_lone_state(info, result.active)
        if told.reason == "GroupFailed":
            result.nodes[result.active] = FAILED
            result.phase, result.active, reason = Phase.FAILED.value, "", get_prose(told, "cause")
        elif told.reason == "FailoverStarted" and result.phase == Phase.RUNNING and result.active == survivor:
            result.nodes[survivor], result.phase, result.active = STARTING, Phase.STARTING.value, ""
            reason = msg("placement.starting_on", "starting on {node}", node=survivor)
        if info.farm:
            instances = {
                node: self._machine.group(instance.name) for node, instance in instances_by_node(info, view).items()
            }
            instance_views = {
                n: self._group_status(stored, view, GroupStatusInputs(0.0, ()))
                for n, stored in instances.items()
                if stored is not None
            }
            farm_status.add_instance_statuses(result, info, view, instance_views)
            if not reason and (blocking := instance_blocking_rollout(self._machine, view, group)):
                reason = msg(
                    "group_status.change_waiting",
                    "the rollout is waiting for {node} to serve with the new configuration",
                    node=node_of(blocking),
                )
        alone = (
            msg("group_status.etcd_full", "etcd is full, so a failover could not be recorded")
            if inputs.store_full
            else unrecorded or explain_not_redundant(info, view) or explain_standby_not_ready(info, view)
        )
        set_prose(result, reason=reason, hindered=hindered, alone=alone, differences=info.differences)
        result.typed_reason.CopyFrom(reason_message(stored_reason(status)))
        result.typed_alone.CopyFrom(reason_message(classify_problem(alone, info, view)))
        result.redundant = not alone
        allows_planned_moves = (
            info.differences or info.failed_proofs or info.divergence or explain_manual_failover(info, view)
        )
        result.only_differences = bool(alone and allows_planned_moves) and not (
            inputs.store_full or explain_no_takeover(info, view) or explain_standby_not_ready(info, view)
        )
        result.notable_differences = sum(
            not item.is_breaking and item.acceptance is None for item in differences.evaluate(group)
        )
        if (bound := self._compute_loss_bound(info, view, overrun)) < math.inf:
            result.failover_bound.CopyFrom(_rounded_duration(bound))
        return result

    def _find_lone_state(self, group: Group, node: str) -> pb.Event:
        """Return the event with the latest result of a node's takeover, or else its beginning, or else an empty one.

        The store refuses the states of the resources until the node runs them at the leader's epoch.
        """
        if (epoch := group.seen.override_epochs.get(node)) is None:
            return pb.Event()
        events = [obj.event for obj in self._machine.iterate_newest_events(group.name) if obj.event.epoch == epoch]
        results = (event for event in events if event.reason in ("GroupRunning", "GroupFailed"))
        return next(chain(results, filter(is_takeover, events)), pb.Event())

    def _explain_no_quorum(self, status: pb.GroupStatus) -> str:
        """Return the reason that a group shows while this member has no quorum, with its last recorded state."""
        parts = [msg("group_status.no_quorum", "{node} cannot reach a majority", node=self._name)]
        if self._policy.mode.policy:
            parts.append(msg("group_status.nodes_keep_groups", "nodes keep the groups that they hold"))
        phase, node = status.phase, status.assignment.node
        if not phase:
            parts.append(msg("group_status.nothing_recorded", "no state was recorded"))
        elif node:
            parts.append(msg("group_status.last_recorded_on", t"last recorded: {phase} on {node}"))
        else:
            parts.append(msg("group_status.last_recorded", t"last recorded: {phase}"))
        return join_texts("; ", parts)

    def failover_bound(self, group: Group, view: ClusterView) -> float:
        """Return the longest time from the loss of the group's node until every resource runs elsewhere.

        This is the bound of guarantee L1, as far as the settings determine it. An armed watchdog, the wait for a fence,
        or the time that a lost node has for unmounting extends it. The delays and start times of the resources are
        added last.
        """
        return self._compute_failover_bound(group, view, self._post_lease_active_time(group.name))

    def loss_bound(self, group: Group, view: ClusterView) -> float:
        """Return the bound that applies to the loss of the group's node, which is infinite if there is none.

        Of the two-node policies, only ``gateway`` has one. It holds as long as the router returns every echo.
        """
        return self._compute_loss_bound(group, view, self._post_lease_active_time(group.name))

    def _compute_loss_bound(self, group: Group, view: ClusterView, overrun: float) -> float:
        if not view.uses_tokens:
            return self._compute_failover_bound(group, view, overrun)
        if self._config.policy != GATEWAY:
            return math.inf
        wait = add_clock_drift_margin(detection_seconds(view.timing, GATEWAY) + overrun)
        return wait + self._compute_failover_bound(group, view, 0.0)

    def _post_lease_active_time(self, group: str) -> float:
        """Return the seconds for which the group's resources can stay active on its node after the node is lost."""
        assignment = self._assignments().groups.get(group)
        if assignment is None:
            return 0.0
        return (
            math.inf if assignment.node in assignment.unbounded else assignment.post_lease_seconds_on(assignment.node)
        )

    def _compute_failover_bound(self, group: Group, view: ClusterView, overrun: float) -> float:
        # A follower starts only after its anchors have ended on the lost node.
        overruns = [self._post_lease_active_time(anchor.name) for anchor in group_rules.anchors_of(group, view)]
        fence = max(0.0, max([overrun, *overruns]) - view.timing.grant_expiry)
        wait = fence + group_rules.max_displacement_seconds(group, view)
        return view.timing.failover_bound + wait + max_start_duration(self._machine.members_of(group.name))


def _scheduled_operations(view: ClusterView | None) -> dict[str, tuple[Operation, ...]]:
    """Return the operations that wait for their scheduled time, by group."""
    by_group: dict[str, tuple[Operation, ...]] = {}
    for op in view.operations if view is not None else ():
        if op.at and not op.record.is_running:
            by_group[op.group] = (*by_group.get(op.group, ()), replace(op, since=None))
    return by_group


def _describe_refusal(node: str, status: EngineStatus) -> str:
    cause = status.certificate_errors.get(node)
    return msg("node_status.refusal", t"{node} is running, but has no connection: {cause}") if cause else ""


def _clock_warning(metrics: mpb.NodeFigures | None, leader: str) -> str:
    """Return a warning if a node's date differs from the leader's, or "" otherwise. Either may be the wrong one."""
    now = protobuf_time_conversion.now()
    if metrics is None or not metrics.time.seconds or abs(metrics.time.seconds - now.seconds) < 86_400:
        return ""
    return msg(
        "node_status.clock_differs",
        "its clock reads {date}, but that of {leader} reads {leader_date}; set the clock that is wrong",
        date=metrics.time.ToJsonString()[:10],
        leader=leader,
        leader_date=now.ToJsonString()[:10],
    )


def _certificate_warning(node: str, status: pb.NodeStatus, now: float) -> str:
    """Return a warning if the member's certificate expires soon, or "" otherwise."""
    expires_at = status.certificate_ends.ToSeconds()
    if not expires_at or expires_at - now > EXPIRY_WARNING_SECONDS:
        return ""
    day = status.certificate_ends.ToDatetime().strftime("%Y-%m-%d")
    return msg(
        "node_status.renew_certificate",
        "its certificate expires on {date} and was not renewed automatically; if the clocks are right, run 'hasys "
        "cluster cert renew --member {node}' on a server that has the CA key",
        date=day,
        node=node,
    )


def partial_packet_loss_advice(faults: Iterable[str]) -> str:
    """Return advice for a network on which only some packets arrive, or "" if there is none."""
    kinds = {PathFault.parse(fault).kind for fault in faults}
    if LostTraffic.DATAGRAMS in kinds:
        return ": " + msg("node_status.open_firewall", "open the port in that node's firewall")
    return (
        ": " + msg("node_status.mtu_mismatch", "MTU mismatch on the path") if LostTraffic.LARGE_PACKETS in kinds else ""
    )


def mark_unknown_if_node_lost(report: api.ResourceView | api.MonitorView, condition: NodeCondition | None) -> None:
    """Set a reported state to Unknown if its node is lost, because the node's guard fences its resources.

    ``condition`` is None if the node's condition cannot be determined, which has the same effect.
    """
    if report.node and report.state not in ("Stopped", "Unknown") and (condition is None or condition.is_lost):
        last = msg("group_status.last_reported", "last reported as {state}", state=standard_term(report.state))
        set_prose(report, message=join_texts("; ", filter(None, (last, get_prose(report, "message")))))
        report.state = "Unknown"


def _disregard_outdated_reports(group: api.GroupView, survivor: str) -> None:
    """Set the state of each resource to Unknown, unless the node that has taken the group over has reported it."""
    for resource in group.resources:
        if resource.node not in ("", survivor):
            resource.state, resource.node = "Unknown", survivor or resource.node


def _to_timestamps(unix_times: Mapping[str, int]) -> dict[str, Timestamp]:
    return {name: Timestamp(seconds=at) for name, at in unix_times.items()}


def _rounded_duration(value: float) -> Duration:
    return protobuf_time_conversion.duration(round(max(0.0, value), 3))
