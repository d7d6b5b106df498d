"""The reconcile loop that makes placement decisions and writes them while this member is the leader.

The loop is level-triggered: a lost write or wake-up only costs one more pass. It never acts without a leadership proof
from the engine, and every write is conditional on the versions that were read. After its own process has stalled, it
does not declare other nodes unreachable, because it could not receive their keep-alives either.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from hasys.api.schema.unfinished_commands import find_changing_groups
from hasys.config import TAKEOVER_POLICIES, NodeConfig
from hasys.model import event_catalog
from hasys.model.cluster_view import ClusterView
from hasys.model.errors import HasysError
from hasys.placement.agent_loss import find_groups_replaceable_after_crash, find_replaceable_groups
from hasys.placement.decide import evaluate_placement_in_steps
from hasys.placement.decision import Change, Decision, Event
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.failover_timing_breakdown import explain_takeover_allowed
from hasys.store import cluster_and_node_object_updates, cluster_policy
from hasys.store.interfaces import ConsensusEngine, LeadershipProof
from hasys.store.leader.cluster_view import EMPTY_METRICS, LeaderTerm, MetricsSource, ViewBuilder
from hasys.store.leader.decision_writer import build_command, build_events_command
from hasys.store.leader.farm_instance_controller import FarmReconciler
from hasys.store.leader.lease_server import LeaseServer
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

log = logging.getLogger("hasys.controllers")

PROPOSAL_TIMEOUT_SECONDS = 3.0
"""Time that one write may take before the decision is made again."""
MAX_CHANGES_PER_BATCH = 200
"""Maximum number of changes of one decision that are written at once. Applying that many takes a tenth of a second."""
RETRY_SECONDS = 0.2
"""Delay before the next pass after the engine did not accept a write."""
RESYNC_SECONDS = 5.0
"""Maximum interval between two passes. The full state is evaluated again even if no wake-up arrives."""
MIN_INTERVAL_SECONDS = 0.005
"""Minimum interval between two passes that are triggered by changes."""
MIN_DEBOUNCE_SECONDS, MAX_DEBOUNCE_SECONDS = 0.03, 0.3
"""Bounds of the interval between two passes when only resources have changed.

Clients and agents write resources in bursts, and no failover waits for these changes. Within the bounds, the interval
is 20 times the duration of the last pass, so that a leader with many groups has time for its other work.
"""
SLOW_DECISION_SECONDS, STEP_PAUSE_SECONDS = 0.05, 0.005
"""Once a decision has taken ``SLOW_DECISION_SECONDS``, the loop sleeps after each of its steps.

gRPC accepts one new call per iteration of the event loop, so other work needs many iterations rather than long ones.
"""
FOLLOWER_DEBOUNCE_SECONDS = 0.5
"""The debounce interval on a follower, which needs the view only as leader and then reads what is missing."""
STALL_SECONDS = 0.1
"""Timer lateness beyond which the time since a node's last keep-alive is no evidence that the node is unreachable."""


@dataclass(frozen=True, slots=True)
class _NextReconcilePass:
    """When the next pass is due, and whether a write changed the view so that another pass must run at once."""

    at: float
    wrote: bool = False
    debounce: float = 0.0
    """Seconds for which non-urgent changes trigger no pass. Applies only if it exceeds :data:`MIN_DEBOUNCE_SECONDS`."""


class Controllers:
    """The reconcile loop. It runs in the store's event loop, and any component may call :meth:`wake` after a change."""

    def __init__(
        self,
        config: NodeConfig,
        machine: ClusterStateMachine,
        engine: ConsensusEngine,
        leases: LeaseServer,
        get_metrics: MetricsSource = lambda node: EMPTY_METRICS,
    ) -> None:
        self._config = config
        self._machine = machine
        self._engine = engine
        self._leases = leases
        self._view_builder = ViewBuilder(config.name, machine, engine, leases, get_metrics)
        self._farms = FarmReconciler(machine)
        self._pending = asyncio.Event()
        self._urgent = asyncio.Event()
        """Set together with ``_pending`` when a group may have to move or an operation may have to start."""
        self._rebalancing: frozenset[str] = frozenset()
        """The farms whose clients are being redistributed by a write that is in progress."""
        self._leader_term: LeaderTerm | None = None
        self._has_seen_leader = False
        """Whether this process has seen another leader or has led before. If so, the cluster is not starting cold."""
        self._suspended_until = 0.0
        machine.subscribe(self._on_change)
        engine.on_change(self.wake)

    # ------------------------------------------------------------ wake-ups
    def wake(self) -> None:
        """Trigger a pass immediately."""
        self._urgent.set()
        self._pending.set()

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if changes and all(
            change.ref.kind == "Event" or (change.ref.kind == "Group" and change.ref.name in self._rebalancing)
            for change in changes
        ):
            return
        resources_changed = any(change.ref.group for change in changes)  # their group changes with them
        non_urgent = ("Event", "Group") if resources_changed else ("Event",)
        if not changes or any(change.ref.kind not in non_urgent and not change.ref.group for change in changes):
            self.wake()
        elif resources_changed:
            self._pending.set()

    async def run(self) -> None:
        """Run reconcile passes until cancelled. An unexpected error ends the loop, and with it the process."""
        loop = asyncio.get_running_loop()
        while True:
            self._pending.clear()
            self._urgent.clear()
            now = loop.time()
            next_pass = await self._reconcile()
            if next_pass.wrote:
                continue
            lateness = await self._wait_for_change(next_pass.at)
            await self._debounce(
                now + MIN_INTERVAL_SECONDS, min(now + max(next_pass.debounce, MIN_DEBOUNCE_SECONDS), next_pass.at)
            )
            if lateness > STALL_SECONDS:
                timing, ttl_max = cluster_and_node_object_updates.current_timing(self._config, self._machine)
                self._suspended_until = loop.time() + 2 * timing.relaxed_for_max_ttl(ttl_max).keepalive
                log.warning("reconcile loop stalled for %.3f s; briefly suspending failure detection", lateness)

    async def _wait_for_change(self, deadline: float) -> float:
        """Wait for a change or until the deadline. Return the seconds by which the timer fired late."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout_at(deadline):
                await self._pending.wait()
        except TimeoutError:
            return loop.time() - deadline
        return 0.0

    async def _debounce(self, earliest: float, debounce_until: float) -> None:
        """Delay the next pass so that it covers a whole burst of changes.

        Wait until ``earliest`` in any case, and until ``debounce_until`` unless an urgent change arrives.
        """
        loop = asyncio.get_running_loop()
        if loop.time() < debounce_until and not self._urgent.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout_at(debounce_until):
                    await self._urgent.wait()
        if loop.time() < earliest:
            await asyncio.sleep(earliest - loop.time())

    def set_authorizer(self, denial_reason: Callable[[pb.Operation], str]) -> None:
        """Set the function that returns why the author of an operation is no longer allowed to request it."""
        self._view_builder.denial_reason = denial_reason

    # ------------------------------------------------------------ reconcile pass
    def read_changes(self) -> Iterator[None]:
        """Read the changes that the next view needs, yielding after each short step."""
        return self._view_builder.read_changes()

    def view(self, now: float) -> ClusterView | None:
        """Return the leader's view of the cluster, or None without a leadership proof. The status API uses it too."""
        proof = self._engine.leadership_proof()
        if proof is None:
            return None
        timing, ttl_max = cluster_and_node_object_updates.current_timing(self._config, self._machine)
        view = self._view_builder.build(now, self._track_term(proof, now), timing.relaxed_for_max_ttl(ttl_max))
        policy = cluster_policy.current_record(self._machine, self._config)
        mode = policy.mode
        return replace(
            view,
            uses_tokens=mode.may_have_tokens,
            absent_voter=policy.absent if mode.may_have_tokens else "",
            token_nodes=policy.pair,
            two_node_takeover=mode.policy in TAKEOVER_POLICIES,
            changing_groups=find_changing_groups(self._machine.cluster()),
            changing_instances=self._farms.restarting_instances,
            primary_site=self._machine.primary_site,
            met_later_site=bool(self._machine.generations_behind or self._engine.status().generations_behind),
        )

    def _track_term(self, proof: LeadershipProof, now: float) -> LeaderTerm:
        """Return the record of the current leadership term, and start a new record if the term has changed."""
        if self._leader_term is None or self._leader_term.term != proof.term:
            cold = not self._has_seen_leader
            self._has_seen_leader = True
            self._leader_term = LeaderTerm(proof.term, now, proof.silent_since, cold)
            self._view_builder.reset_for_new_term()
            log.info("became leader in term %d%s", proof.term, " after a cold start" if cold else "")
        return self._leader_term

    async def _reconcile(self) -> _NextReconcilePass:
        """Run one pass: refresh the view, decide, write the result, and return when the next pass is due."""
        loop = asyncio.get_running_loop()
        started = loop.time()
        await self._view_builder.read_changes_incrementally()
        now = loop.time()
        proof = self._engine.leadership_proof()
        if proof is not None and self._machine.next_generation_starter:
            return _NextReconcilePass(now + RESYNC_SECONDS)  # another site has taken over the decisions
        if proof is None:
            leader = self._engine.status().leader
            self._has_seen_leader |= leader is not None and leader != self._config.name
            self._leader_term = None
            return _NextReconcilePass(now + RESYNC_SECONDS, debounce=FOLLOWER_DEBOUNCE_SECONDS)
        housekeeping = self._next_cluster_sync_command(now)
        if housekeeping is not None:
            return _NextReconcilePass(now + RETRY_SECONDS, wrote=await self._propose(housekeeping))
        view = self.view(now)
        if view is None or now < self._suspended_until:
            return _NextReconcilePass(self._suspended_until)
        self._leases.grantor.replaceable = find_replaceable_groups(view)
        self._leases.grantor.replaceable_after_crash = find_groups_replaceable_after_crash(view)
        revision, builder = self._machine.revision, DecisionBuilder(view)
        for _ in evaluate_placement_in_steps(builder):
            await asyncio.sleep(STEP_PAUSE_SECONDS if loop.time() > now + SLOW_DECISION_SECONDS else 0)
        decision = builder.build()
        grant_events = self._build_grant_events_command(view)
        if decision.changes or grant_events is not None:
            self._rebalancing = rebalanced_farms(decision)
            written = await self._write_changes(decision.changes, grant_events, revision, proof.term)
            rebalanced, self._rebalancing = bool(self._rebalancing), frozenset()
            return _NextReconcilePass(now + RETRY_SECONDS, wrote=written and not rebalanced)
        next_at = min(now + RESYNC_SECONDS, decision.next_check or now + RESYNC_SECONDS)
        if self._machine.revision != revision:  # farm updates need a view that matches the state
            return _NextReconcilePass(min(next_at, loop.time() + MAX_DEBOUNCE_SECONDS), debounce=MAX_DEBOUNCE_SECONDS)
        farm_command = self._farms.build_next_store_command(view)
        if farm_command is None and self._farms.restarting_instances != view.changing_instances:
            return _NextReconcilePass(now, wrote=True)
        debounce = min(20 * (loop.time() - started), MAX_DEBOUNCE_SECONDS)
        return _NextReconcilePass(
            min(next_at, self._farms.next_check_at),
            farm_command is not None and await self._propose(farm_command),
            debounce,
        )

    async def _write_changes(
        self, changes: Sequence[Change], extra_command: store_pb2.Command | None, revision: int, term: int
    ) -> bool:
        """Write the changes that were decided at ``revision``, as long as this member leads in ``term``.

        Return whether the engine accepted all of them.
        """
        for offset in range(0, len(changes) or 1, MAX_CHANGES_PER_BATCH):
            proof = self._engine.leadership_proof()
            if proof is None or proof.term != term:
                return False
            batch = changes[offset : offset + MAX_CHANGES_PER_BATCH]
            commands = [
                *(build_command(change, self._machine, self._config.name, revision) for change in batch),
                extra_command,
            ]
            if not all(await asyncio.gather(*(self._propose(command) for command in commands if command is not None))):
                return False
            extra_command = None
        return True

    def _build_grant_events_command(self, view: ClusterView) -> store_pb2.Command | None:
        """Return a command that records when each new holder was granted its group, and why not sooner."""
        records, now = [], asyncio.get_running_loop().time()
        for name, node, epoch, granted_at in self._leases.take_new_grants():
            group = view.groups.get(name)
            if group is not None and group.assignment.epoch == epoch and group.assignment.node == node:
                previous, is_held = view.nodes.get(group.assignment.previous_node), node in group.seen.override_epochs
                cause = explain_takeover_allowed(group.assignment, previous, name, is_held=is_held)
                message = event_catalog.format_message("GroupGranted", group=name, node=node, cause=cause)
                records.append((Event("GroupGranted", message, name, node, epoch, cause=cause), now - granted_at))
        return build_events_command(records, self._config.name) if records else None

    def _next_cluster_sync_command(self, now: float) -> store_pb2.Command | None:
        """Return the next write that keeps the Cluster and Node objects up to date, or None if none is needed."""
        config, machine, members = self._config, self._machine, self._engine.members()
        status = self._engine.status()
        command = (
            cluster_and_node_object_updates.build_object_sync_command(config, machine, members, status.levels)
            or cluster_and_node_object_updates.build_cluster_id_command(config, machine)
            or cluster_and_node_object_updates.build_raise_level_command(config, machine, members, status.levels)
            or cluster_and_node_object_updates.build_generation_gap_command(machine, status.generations_behind)
        )
        if command is None and self._leases.grantor.is_timing_settled(now):
            return cluster_and_node_object_updates.build_lower_ttl_max_command(self._machine)
        return command

    async def _propose(self, command: store_pb2.Command) -> bool:
        """Propose a command, and return False if it was not accepted.

        A conflict counts as written, because it also means that the view has changed.
        """
        try:
            applied = await self._engine.propose(command.SerializeToString(), timeout=PROPOSAL_TIMEOUT_SECONDS)
        except HasysError as e:
            log.warning("failed to write a decision: %s", e)
            return False
        outcome = store_pb2.Outcome.FromString(applied.response)
        if not outcome.done and outcome.code != "Conflict":
            log.error("the store refused a decision: %s: %s", outcome.code, outcome.message)
            return False
        return True


def rebalanced_farms(decision: Decision) -> frozenset[str]:
    """Return the farms whose clients the decision redistributes, or an empty set if it also does anything else.

    After a pure redistribution the guards must act next, and another pass over a hundred nodes would only delay their
    reports.
    """
    event_reasons = [[step.reason for step in change.steps if isinstance(step, Event)] for change in decision.changes]
    only_rebalances = all(reasons == ["ClientsShared"] for reasons in event_reasons)
    return frozenset(change.name for change in decision.changes) if only_rebalances else frozenset()
