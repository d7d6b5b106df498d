"""The WhatIf service, which predicts the effect of an operation or of the loss of a node without changing anything."""

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.api.server.call_context import CallContext
from hasys.api.server.operations_service import resolve_restart, validate_operation
from hasys.conversion.placement_input import operation_of
from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Unavailable
from hasys.model.placement_records import OperationState
from hasys.placement import group_rules, node_selection, replicated_data, what_if
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.store.leader.max_start_duration import max_start_duration
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_MOVE, _FAILOVER = "MoveStarted", "FailoverStarted"
"""The event reasons that start a graceful move and a forced one."""
_SETTLE_SECONDS = 2.0
"""How long a new leader collects the reports of the nodes that have contacted it, before it predicts anything."""


class WhatIfService:
    """The handlers of the WhatIf service. They run only on the leader."""

    def __init__(self, machine: ClusterStateMachine, status: StatusBuilder, clock: Callable[[], float]) -> None:
        self._machine = machine
        self._status = status
        self._clock = clock
        self._lock = asyncio.Lock()

    async def ask(self, request: api.WhatIfRequest, call: CallContext) -> api.WhatIfResponse:
        """Predict the effect of an operation or a failure, such as the loss of a node, without changing anything.

        A new leader first waits briefly until every node has contacted it.
        """
        if request.WhichOneof("event") == "operation":
            return await self._predict_operation(
                request.operation, call.caller.actor, await self._wait_for_reliable_view()
            )
        node = request.lost or request.unplugged.node or request.site_of
        if not node:
            raise Invalid((), msg("api.what_if_empty", "specify an operation or a lost node"))
        view = await self._wait_for_reliable_view()
        if node not in view.nodes:
            raise NotFound(msg("api.node_not_found", "node {node!r} does not exist", node=node[:80]))
        response = api.WhatIfResponse()
        if request.site_of:
            outcomes = await self._simulate(what_if.predict_site_loss, node, view)
        elif request.lost or self._is_only_cluster_interface(node, request.unplugged.interface):
            outcomes = await self._simulate(what_if.predict_node_loss, node, view)
        else:
            outcomes = await self._simulate(what_if.predict_link_loss, (node, request.unplugged.interface), view)
        await self._add_group_predictions(response, view, outcomes)
        return response

    def _is_only_cluster_interface(self, node: str, interface: str) -> bool:
        """Return whether the other members reach the node only through this interface.

        Raise ``NotFound`` if the node has no such interface.
        """
        report, stored = self._status.metrics.get(node), self._machine.node(node)
        addresses = dict(report.addresses) if report is not None else {}
        if interface not in addresses.values():
            interfaces = ", ".join(sorted({*addresses.values()} - {"lo"})) or msg(
                "api.no_interfaces_reported", "it has not reported any interfaces yet"
            )
            raise NotFound(
                msg(
                    "api.interface_not_found",
                    "{node} has no interface {interface!r}: {names}",
                    node=node,
                    interface=interface[:40],
                    names=interfaces,
                )
            )
        return stored is not None and all(addresses.get(address) == interface for address in stored.spec.addresses)

    async def _wait_for_reliable_view(self) -> ClusterView:
        while True:
            view = self._status.view(self._clock())
            if view is None:
                raise Unavailable(msg("api.not_leader", "this server is no longer the leader: try again"))
            if (wait := what_if.predictions_reliable_at(view) - view.now) <= 0:
                return view
            # With a long detection time, the whole wait would outlast the call.
            if view.now > view.leader_since + _SETTLE_SECONDS and (settled := what_if.skip_discovery(view)):
                return settled
            await asyncio.sleep(min(wait, _SETTLE_SECONDS / 4))

    async def _simulate[EventT, ResultT](
        self, simulate: Callable[[EventT, ClusterView], ResultT], event: EventT, view: ClusterView
    ) -> ResultT:
        """Run a simulation in a thread, one at a time.

        With a thousand groups it takes a second, and the event loop has to send heartbeats.
        """
        async with self._lock:
            return await asyncio.to_thread(simulate, event, view)

    async def _predict_operation(self, spec: pb.OperationSpec, actor: str, view: ClusterView) -> api.WhatIfResponse:
        operation = pb.Operation(spec=spec)
        operation.spec.ClearField("at")  # as if it started now
        operation.metadata.name, operation.spec.actor = "what-if", actor
        validate_operation(Ref("Operation", "", operation.metadata.name), spec, self._machine)
        resolve_restart(Ref("Operation", "", operation.metadata.name), operation.spec, self._machine)
        requested = operation_of(operation, view.now)
        record, outcomes = await self._simulate(what_if.predict_operation, requested, view)
        response = api.WhatIfResponse(refused=record.state is OperationState.FAILED)
        set_prose(response, message=record.message)
        if response.refused:
            response.needs = await self._simulate(what_if.find_required_force_flag, requested, view)
        if response.needs and not spec.accept_loss:
            set_prose(response, loss=replicated_data.explain_loss(spec.node, view.groups[spec.group], view))
        await self._add_group_predictions(response, view, outcomes)
        return response

    async def _add_group_predictions(
        self, response: api.WhatIfResponse, view: ClusterView, outcomes: Mapping[str, what_if.Prediction]
    ) -> None:
        events = [obj.event for obj in reversed(self._machine.list("Event"))] if outcomes else []
        durations, starts = last_move_durations(events), last_start_durations(events)
        for name, outcome in sorted(outcomes.items()):
            await asyncio.sleep(0)  # there may be many groups
            group = view.groups[name]
            if group.owner and not outcome.is_graceful:
                continue  # the farm's other nodes keep serving
            entry = response.groups.add(name=name, node=outcome.current_node, target=outcome.node)
            obstacles, gates = {}, {}
            for node in group.nodes_by_priority:
                target = replicated_data.assume_prepared(group, node, view) if node == outcome.node else group
                # The groups that its rules name may move in the same step.
                is_moving_too = any(other in outcomes for other in group.rules.mandatory)
                find_obstacle = node_selection.find_node_obstacle if is_moving_too else node_selection.find_obstacle
                obstacle = find_obstacle(node, target, view) or node_selection.find_preflight_problem(node, group, view)
                if node != outcome.current_node and obstacle:
                    obstacles[node] = obstacle
                if precondition := node_selection.find_unmet_precondition(node, group):
                    gates[node] = precondition
            set_prose(entry, reason=outcome.reason, alone=outcome.redundancy_problem, obstacles=obstacles, gates=gates)
            if outcome.node in ("", outcome.current_node):
                continue
            set_prose(entry, differences=group.differences.get(outcome.node, ""), loss=outcome.loss)
            longest = self._max_move_duration(group, outcome, view)
            if (name, outcome.is_graceful) in durations:
                entry.expected.CopyFrom(duration(durations[name, outcome.is_graceful]))
            elif name in starts and longest < math.inf:
                # Before its first move of this kind, a group needs about as long as for its last start.
                takeover = 0.0 if outcome.is_graceful else self._takeover_time(group, view)
                entry.expected.CopyFrom(duration(round(min(takeover + starts[name], longest), 3)))
            if longest < math.inf:
                entry.longest.CopyFrom(duration(round(longest, 3)))

    def _takeover_time(self, group: Group, view: ClusterView) -> float:
        """Return the seconds from the loss of the group's node until its resources may start elsewhere.

        The stop timeout of a displaced group is left out, because a stop rarely needs it.
        """
        bound = self._status.loss_bound(group, view) - group_rules.max_displacement_seconds(group, view)
        return bound - max_start_duration(self._machine.members_of(group.name))

    def _max_move_duration(self, group: Group, outcome: what_if.Prediction, view: ClusterView) -> float:
        """Return the upper bound, in seconds, that the settings put on the predicted move of a group."""
        if outcome.is_graceful:
            return group.stop_timeout + self._status.failover_bound(group, view)
        return math.inf if outcome.reason else self._status.loss_bound(group, view)


def last_move_durations(newest_first: Iterable[pb.Event]) -> dict[tuple[str, bool], float]:
    """Return the seconds that the last move of each group took, keyed by the group and whether it was graceful.

    A duration runs from the start of the move, or the first sign of a fault, until the group ran again.
    """
    start_durations: dict[tuple[str, int], float] = {}
    durations: dict[tuple[str, bool], float] = {}
    for event in newest_first:
        group = event.regarding.name
        if event.regarding.kind != "Group":
            continue
        if event.reason == "GroupRunning":
            start_durations[group, event.epoch] = seconds(event.duration)
        elif event.reason in (_MOVE, _FAILOVER) and (group, event.epoch) in start_durations:
            detection = seconds(event.duration) if event.reason == _FAILOVER else 0.0
            durations.setdefault((group, event.reason == _MOVE), detection + start_durations[group, event.epoch])
    return durations


def last_start_durations(newest_first: Iterable[pb.Event]) -> dict[str, float]:
    """Return the seconds that each group took for its last start."""
    epochs: dict[str, int] = {}
    durations: dict[str, float] = {}
    for event in newest_first:
        group = event.regarding.name
        # Only the first event of an epoch is a start. The later ones follow a degraded phase.
        if event.reason == "GroupRunning" and epochs.setdefault(group, event.epoch) == event.epoch:
            durations[group] = seconds(event.duration)
    return {group: elapsed for group, elapsed in durations.items() if elapsed}
