"""Build the status of the groups from one node's observation, with the code that a leader uses."""

import time
from collections.abc import Collection, Mapping
from typing import Any

from hasys.api.schema import kinds
from hasys.api.schema.post_lease_stop_time import max_hazard
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.lost_node_hazard import Hazard
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import NodeState, Phase
from hasys.observation.explanations import explain_fault, explain_gateway_wait, round_seconds
from hasys.observation.reader import NodeObservation, serving_groups
from hasys.placement.displayed_node_role import ACTIVE, FAILED, STARTING
from hasys.store.leader.database_status import add_local_database_view
from hasys.store.leader.group_status import describe_group, read_inputs
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

_STOPPED_PHASES = (Phase.STOPPING, Phase.STOPPED)


class ObservedGroups:
    """The groups as one node sees them. ``responding`` names the other members that it can reach."""

    def __init__(self, observation: NodeObservation, responding: Collection[str]) -> None:
        self._observation, self._node = observation, observation.node
        self._responding = {*responding, observation.node}
        self._guard = guard = observation.guard or {"groups": ()}
        self._plans: Mapping[str, Any] = {entry["group"]: entry for entry in guard["groups"]}
        self._overrides: Mapping[str, Any] = {entry["group"]: entry for entry in guard.get("oaths", ())}
        self._machine = ClusterStateMachine()
        if observation.agent is not None:
            self._machine.restore(0, store_pb2.Snapshot(objects=observation.agent.objects).SerializeToString())
        self._serving = serving_groups(guard, observation.serving_since, self._has_balancer)

    def list_names(self) -> set[str]:
        """Return the groups of which the node knows. A store that has booted alone may know none of them."""
        known = (obj.group.metadata.name for obj in self._machine.list("Group"))
        waiting = *self._guard.get("tokens", ()), *(self._guard.get("gateway") or {}).get("standby", ())
        return {*known, *self._serving, *waiting}

    def update(self, view: api.GroupView) -> None:
        """Replace the recorded state of a group with what the node knows of it."""
        name, node, plan = view.name, self._node, self._plans.get(view.name, {})
        is_permitted, seconds = bool(plan.get("permitted")), self._guard.get("starts_in", {}).get(name)
        if plan.get("frozen"):
            frozen = msg(
                "local_override.frozen",
                t"frozen on {node} because its lease expired; it continues when contact returns, unless another "
                t"node has run it",
            )
            _prepend_reason(view, frozen, explain_gateway_wait(node, name, self._guard))
        elif is_permitted or name in self._overrides or name in self._serving:
            self._describe_held(view, is_permitted=is_permitted)
        elif seconds is not None:
            self._describe_pending_start(view, seconds)
        elif (group := self._machine.group(name)) is not None and all(entry.name != node for entry in group.spec.nodes):
            if not any(entry.name in self._responding for entry in group.spec.nodes):  # No recovery can start it.
                view.nodes.update({entry.name: NodeState.LOST for entry in group.spec.nodes})
        else:
            _prepend_reason(view, explain_gateway_wait(node, name, self._guard), self._explain_hazard(name))
        if is_permitted and (peer_fault := self._guard.get("peer_fault")):  # It does not impair the group here.
            _prepend_reason(view, peer_fault)
        if fault := explain_fault(node, name, self._guard, is_here=is_permitted) if seconds is None else "":
            view.phase = Phase.DEGRADED.value if view.phase == Phase.RUNNING else view.phase
            _prepend_reason(view, fault)
        if kind := self._classify(view, is_frozen=bool(plan.get("frozen"))):
            view.typed_reason.CopyFrom(pb.TypedReason(kind=kind, nodes=[node]))

    def _explain_hazard(self, name: str) -> str:
        """Return why the group is not taken over from a lost node that may still write, or ""."""
        group, members = self._machine.group(name), self._machine.members_of(name).values()
        holder = group.status.assignment.node if group is not None else ""
        hazard = max_hazard(filter(None, map(kinds.unwrap_resource, members)))
        if hazard < Hazard.PAUSE or not holder or holder in self._responding:
            return ""
        if hazard is Hazard.ESCAPE:
            return msg(
                "observation.maybe_escaped",
                "{node} may still run a program that a fence cannot kill; power it off before 'hasys recover'",
                node=holder,
            )
        return msg(
            "observation.maybe_paused",
            "{node} may only be paused, and would then destroy the unreserved disk; power it off before "
            "'hasys recover'",
            node=holder,
        )

    def _classify(self, view: api.GroupView, *, is_frozen: bool) -> str:
        gateway = self._guard.get("gateway") or {}
        if is_frozen or view.HasField("starts_in"):
            return ReasonKind.FROZEN if is_frozen else ReasonKind.START_PENDING
        if view.phase == Phase.BLOCKED:
            is_peer_alive = self._guard.get("peer_active") and not self._guard.get("peer_fault")
            return ReasonKind.PEER_ALIVE if is_peer_alive else ReasonKind.NOT_HELD
        if view.name in gateway.get("awaiting_exclusion", ()):
            return ReasonKind.WRITES_BLOCKED if gateway.get("excludes_in") is None else ReasonKind.WRITES_PAUSED
        return ReasonKind.UNMONITORED if view.held_by and not self._guard["agent"]["connected"] else ""

    def _has_balancer(self, farm: str) -> bool:
        return any(obj.virtual_ip.spec.way_in == pb.Balancer for obj in self._machine.members_of(farm).values())

    def _describe_pending_start(self, view: api.GroupView, seconds: float) -> None:
        view.starts_in.FromMilliseconds(round(seconds * 1000))
        view.phase = (Phase.STARTING if view.name in self._guard["tokens"] else Phase.FAILING_OVER).value
        reason = msg(
            "observation.start_pending",
            "{node} starts the group in about {seconds} s, unless the other node responds",
            node=self._node,
            seconds=round_seconds(seconds),
        )
        set_prose(view, reason=reason)

    def _describe_held(self, view: api.GroupView, *, is_permitted: bool) -> None:
        name, node = view.name, self._node
        planned = self._plans.get(name, {}).get("planned") or [view.epoch]
        epoch = self._overrides[name]["epoch"] if name in self._overrides else planned[0]
        group = self._machine.group(name)
        local_phase = group.status.phase if group is not None and is_permitted else ""
        others = [entry.name for entry in (group.spec.nodes if group is not None else ()) if entry.name != node]
        lost = [other for other in others if other not in self._responding]
        if group is not None and local_phase:
            view.CopyFrom(self._build_view(group, epoch, lost))
        phase, reason = self._judge(view, local_phase, is_permitted=is_permitted)
        view.phase, view.epoch, view.stopped = phase.value, epoch, phase in _STOPPED_PHASES
        view.active = "" if view.stopped else node
        if (serving := self._serving.get(name)) is not None:
            view.held_by, view.forced = node, serving.forced
            if serving.since is not None:
                view.held_for.FromMilliseconds(round((time.monotonic() - serving.since) * 1000))
        if view.stopped:
            view.ClearField("since")
        else:
            view.nodes.update({other: NodeState.LOST if other in lost else NodeState.NOT_READY for other in others})
            view.nodes[node] = {Phase.FAILED: FAILED, Phase.STARTING: STARTING}.get(phase, ACTIVE)
        alone = (
            msg("observation.no_standby", "no other node of the group responds")
            if lost == others
            else msg("observation.standby_unchecked", "no Standby can be checked without a majority")
        )
        set_prose(view, reason=reason, alone=alone)
        view.ClearField("typed_reason")
        if lost == others:
            view.typed_alone.CopyFrom(pb.TypedReason(kind=ReasonKind.STANDBYS_UNREACHABLE, nodes=lost))

    def _build_view(self, group: pb.Group, epoch: int, lost: Collection[str]) -> api.GroupView:
        """Describe the group as if this node's reports had been committed, and the group were assigned to it."""
        node, status = self._node, group.status
        if status.assignment.node != node:
            status.assignment.ClearField("since")
        status.assignment.node, status.assignment.epoch, status.assignment.previous_node = node, epoch, ""
        members = {ref.name: obj for ref, obj in self._machine.members_of(group.metadata.name).items()}
        resources = {name: found for name, obj in members.items() if (found := kinds.unwrap_resource(obj)) is not None}
        for resource in resources.values():
            resource.status.epoch = epoch
            if node in resource.status.copies and resource.status.copies[node].state == "Writing":
                status.directories.writer = node
        view = describe_group(self._machine, group, None, read_inputs(group), lost)
        for row in view.resources:
            add_local_database_view(row, group, kinds.wrap(resources[row.name]), node)
        return view

    def _judge(self, view: api.GroupView, local_phase: str, *, is_permitted: bool) -> tuple[Phase, str]:
        """Return the phase and the reason of a group that this node holds. ``local_phase`` is the agent's, or ""."""
        name, node, override = view.name, self._node, self._overrides.get(view.name)
        is_forced = override is not None and not override.get("byPolicy")
        operator = msg("local_override.by_operator", "operator request")
        members = filter(None, map(kinds.unwrap_resource, self._machine.members_of(name).values()))
        degraded = {resource.metadata.name for resource in members if resource.status.degraded}
        affected: dict[str, list[str]] = {}  # An alert would be cut off if it repeated a cause for each resource.
        for row in view.resources if local_phase else ():
            if row.name in degraded or row.state == "Failed" or (row.message and row.state != "Running"):
                affected.setdefault(get_prose(row, "message") or row.state, []).append(row.name)
        problems = [concat(", ".join(names), ": ", cause) for cause, names in affected.items()]
        if local_phase in _STOPPED_PHASES:
            reason = msg("local_operation.stopped", "{group} is stopped; run 'hasys start {group}'", group=name)
            return Phase(local_phase), reason
        if is_permitted and name in self._observation.failed:
            reason = msg(
                "local_override.resource_failed",
                t"a resource has failed on {node}, and no other node can take the group",
            )
            return Phase.FAILED, join_texts("; ", [reason, *problems])
        if name not in self._serving:
            forced = msg(
                "local_override.starting",
                "starting on {node} under a quorum override ({cause}) until quorum returns",
                node=node,
                cause=operator,
            )
            return Phase.STARTING, forced if is_forced else msg("placement.starting_on", t"starting on {node}")
        if is_forced:
            forced = msg(
                "local_override.running",
                "running on {node} under a quorum override ({cause}) until quorum returns",
                node=node,
                cause=operator,
            )
            return Phase.DEGRADED, join_texts("; ", [forced, *problems])
        if not self._guard["agent"]["connected"]:
            return Phase.DEGRADED, msg(
                "placement.runs_without_agent",
                t"the group is not monitored, because the agent of {node} is not running; run 'hasys doctor' on {node}",
            )
        if local_phase not in ("", Phase.RUNNING) or (local_phase and degraded):
            restarting = msg("observation.restarting", "a resource is restarting")
            return Phase.DEGRADED, join_texts("; ", problems) or restarting
        return Phase.RUNNING, ""


def _prepend_reason(view: api.GroupView, *texts: str) -> None:
    set_prose(view, reason=join_texts("; ", filter(None, (*texts, get_prose(view, "reason")))))
