"""A cluster in virtual time, with real placement decisions, grants and lease holders, and with simulated agents and
faults.

The transport between the components is simplified. Datagrams arrive immediately or never, writes are applied
immediately, and a resource starts within 50 ms unless a scenario has broken it. The invariants of :meth:`World.check`
must hold after every 10 ms step.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, fields, replace

from hasys.api.schema.post_lease_stop_time import watchdog_deadline
from hasys.conversion.placement_input import observation_of
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Permit, Revoke, SetBuckets, TokenAcquired, TokenDropped
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.lease.wire import GuardHealth
from hasys.model import event_catalog
from hasys.model.cluster_view import ClusterView, Group, GroupObservation, Node, Operation, Resource, Role
from hasys.model.farm_names import instance_name
from hasys.model.network_faults import InterfaceFault
from hasys.model.placement_records import (
    Assignment,
    GroupRecord,
    NodeRecord,
    OperationRecord,
    OperationState,
    ResourceState,
    boot_hash,
)
from hasys.model.timing import PROFILES, Timing
from hasys.placement.agent_loss import find_replaceable_groups
from hasys.placement.decide import decide
from hasys.placement.decision import DecisionStep, Event, RecordWrite
from hasys.store.interfaces import EngineStatus, LeadershipProof

STEP_SECONDS = 0.01
ELECTION_SECONDS = 0.5
"""The time without a leader after one is lost."""
MAX_DECISION_ROUNDS = 20
"""A view that needs more consecutive decisions than this is considered not to converge."""


@dataclass
class Machine:
    """One member, with its guard's lease holder and the resources that its agent runs."""

    name: str
    role: Role
    holder: LeaseHolder | None = None
    boot: int = 0
    up: bool = True
    unreachable: bool = False
    """Whether its datagrams and reports are lost."""
    drops_incoming: bool = False
    """Whether grants and store updates fail to reach it."""
    agent_running: bool = True
    agent_gone_at: float | None = None
    armed: bool = True
    broken: dict[str, str] = field(default_factory=dict)
    """The error message of each resource that fails to start."""
    hanging: set[str] = field(default_factory=set)
    """The resources whose start never finishes."""
    networks: dict[str, InterfaceFault] = field(default_factory=dict)
    """The fault of each network interface."""
    disk_full: bool = False
    """Whether its store's disk rejects writes."""
    stuck: set[str] = field(default_factory=set)
    """The resources that do not stop."""
    watchdog: float = 0.0
    """The timeout of its watchdog in seconds, or 0 if it has none."""
    reset_at: float | None = None
    """The time at which the watchdog resets the machine. Until then its guard hangs and its resources keep running."""
    running: dict[str, dict[str, tuple[ResourceState, float]]] = field(default_factory=dict)
    """For each group and resource, the state and the time at which it was entered."""
    attempts: dict[str, int] = field(default_factory=dict)
    epochs: dict[str, int] = field(default_factory=dict)
    """The epoch in which it runs the resources of each group."""


class World:
    """The store's contents, its leader and the members. ``output`` collects one line for each event."""

    def __init__(
        self, members: dict[str, Role], timing: Timing = PROFILES["default"], *, uses_tokens: bool = False
    ) -> None:
        self.uses_tokens = uses_tokens
        """Whether this is a two-node cluster under the ``safe`` policy. Its ownership tokens survive a power loss."""
        self.tokens: dict[str, dict[str, int]] = {}
        self.now = 0.0
        self.timing = timing
        self.output: list[str] = []
        self.machines = {name: Machine(name, role) for name, role in members.items()}
        self.nodes = {name: Node(name, role) for name, role in members.items()}
        self.groups: dict[str, Group] = {}
        self.operations: dict[str, Operation] = {}
        self.index = 1
        self.term = 0
        self.has_leader = False
        self.election_at: float | None = 0.0
        self.silent_since = 0.0
        self.leader_since = 0.0
        self.quorum = True
        self._nonce = 0
        self._next_reconcile = 0.0
        self._assignments = Assignments({})
        self._policy = "safe" if uses_tokens else ""
        guards = [n for n, r in members.items() if r is not Role.WITNESS]
        self._grantor = Grantor("c", "leader", guards, timing, policy=self._policy)
        for name in members:
            self.boot(name)

    def log(self, line: str) -> None:
        self.output.append(f"{self.now:.2f}  {line}")

    # ------------------------------------------------------------ Faults
    def boot(self, name: str) -> None:
        machine = self.machines[name]
        machine.up, machine.agent_running, machine.boot, machine.reset_at = True, True, machine.boot + 1, None
        machine.running, machine.epochs, machine.agent_gone_at = {}, {}, None
        if machine.role is not Role.WITNESS:
            tokens = self.tokens.setdefault(name, {})
            boot = f"{name}-{machine.boot}"
            machine.holder = LeaseHolder(
                "c", name, ["leader"], self.timing, boot, self._next_nonce, policy=self._policy, tokens=tokens
            )

    def power_off(self, name: str) -> None:
        machine = self.machines[name]
        machine.up, machine.holder, machine.running, machine.epochs, machine.reset_at = False, None, {}, {}, None

    def freeze(self, name: str) -> None:
        """Hang the guard and the agent. The resources keep running until the watchdog resets the machine."""
        machine = self.machines[name]
        assert machine.watchdog, "nothing is promised of a node whose guard hangs and that has no watchdog"
        machine.holder, machine.reset_at = None, self.now + machine.watchdog

    def lose_leader(self) -> None:
        """Kill the leading store. Another one leads after an election."""
        self.has_leader, self.silent_since, self.election_at = False, self.now, self.now + ELECTION_SECONDS

    def set_quorum(self, has_quorum: bool) -> None:
        self.quorum = has_quorum
        if has_quorum:
            self.election_at = self.now + ELECTION_SECONDS
        else:
            self.has_leader, self.silent_since, self.election_at = False, self.now, None

    def _next_nonce(self) -> int:
        self._nonce += 1
        return self._nonce

    # ------------------------------------------------------------ Time
    def advance(self, seconds: float) -> None:
        until = self.now + seconds
        while self.now < until - STEP_SECONDS / 2:
            self.now = round(self.now + STEP_SECONDS, 4)
            self.step()

    def step(self) -> None:
        if not self.has_leader and self.election_at is not None and self.now >= self.election_at:
            self._elect()
        for machine in self.machines.values():
            if machine.holder is not None:
                self._step_guard(machine, machine.holder)
            elif machine.reset_at is not None and self.now >= machine.reset_at:
                self.log(f"the watchdog of {machine.name} stops it")
                self.power_off(machine.name)
        self._push_grants()
        for machine in self.machines.values():
            for name in list(self.groups):
                self._step_agent(machine, name)
        self.reconcile()
        self.check()

    def _elect(self) -> None:
        self.term += 1
        self.has_leader, self.leader_since, self.election_at = True, self.now, None
        self._grantor.start_term(self._leadership_proof())
        self.groups = {name: replace(group, seen=GroupObservation()) for name, group in self.groups.items()}
        self.operations = {name: replace(op, since=None) for name, op in self.operations.items()}
        self._next_reconcile = self.now
        if self.term > 1:
            self.log(f"a new leader, term {self.term}")

    def _leadership_proof(self) -> LeadershipProof:
        return LeadershipProof(self.term, self.index, self.now, self.silent_since)

    # ------------------------------------------------------------ Guards
    def _step_guard(self, machine: Machine, holder: LeaseHolder) -> None:
        self._apply_effects(machine, holder, holder.expire(self.now))
        if machine.agent_gone_at is not None and self.now >= machine.agent_gone_at + self.timing.agent_grace:
            for group in holder.replaceable if holder.lease_status(self.now)[0] else ():
                self._apply_effects(machine, holder, holder.revoke_group(group, "the agent stayed away"))
        if not holder.schedule.is_due(self.now):
            return
        message = (
            "disk: No space left on device"
            if machine.disk_full
            else ""
            if machine.armed
            else "its address filter is missing"
        )
        networks = tuple(machine.networks.values())
        health = GuardHealth(
            armed=machine.armed,
            agent_connected=machine.agent_running,
            message=message,
            networks=networks,
            disk_failed=machine.disk_full,
        )
        keepalive = holder.add_freeze_report(holder.make_keepalive(self.now, health)[0], self.now)
        if holder.instances:
            keepalive = replace(
                keepalive, instances=holder.instances.states_for_keepalive(), share_seq=holder.instances.share_seq
            )
        self._apply_effects(machine, holder, holder.self_renew(self.now))
        if machine.unreachable or not self.has_leader:
            return
        grant = self._grantor.on_keepalive(keepalive, self.now, self._leadership_proof(), self._assignments)
        if self._grantor.pop_guard_state_changed():
            self._next_reconcile = self.now
        if grant is not None and not machine.drops_incoming:
            self._apply_effects(machine, holder, holder.on_grant(grant, self.now))

    def _push_grants(self) -> None:
        if not self.has_leader:
            return
        for grant in self._grantor.due_grants(self.now, self._leadership_proof(), self._assignments):
            machine = self.machines[grant.node]
            if machine.holder is not None and not machine.drops_incoming and not machine.unreachable:
                self._apply_effects(machine, machine.holder, machine.holder.on_grant(grant, self.now))

    def _apply_effects(self, machine: Machine, holder: LeaseHolder, effects: Sequence[object]) -> None:
        for effect in effects:
            if isinstance(effect, Permit):
                self.log(f"{machine.name} may act for {effect.group}@{effect.epoch}")
            elif isinstance(effect, Revoke):
                self.log(f"{machine.name} fences {effect.group}@{effect.epoch}: {effect.reason}")
                machine.running.pop(effect.group, None)
                holder.on_released(effect.group, effect.epoch, self.now)
            elif isinstance(effect, SetBuckets):
                # One client stays connected.
                holder.instances.record_open_buckets(effect.group, effect.owned, 0 if effect.owned else 1)
            elif isinstance(effect, TokenAcquired):
                self.tokens[machine.name][effect.group] = effect.epoch
            elif isinstance(effect, TokenDropped):
                self.tokens[machine.name].pop(effect.group, None)
                holder.on_token_removed(effect.group, effect.epoch, self.now)
                self.log(f"{machine.name} has no token of {effect.group} any more")

    # ------------------------------------------------------------ Agents
    def _step_agent(self, machine: Machine, name: str) -> None:
        if (
            machine.holder is None
            or not machine.agent_running
            or machine.unreachable
            or machine.drops_incoming
            or not self.has_leader
        ):
            return
        group = self.groups[name]
        assignment = group.assignment
        if assignment.node == machine.name:
            self._run_group(machine, machine.holder, group)
        elif assignment.previous_node == machine.name and not assignment.revoked:
            self._stop_group(machine, machine.holder, group)

    def _run_group(self, machine: Machine, holder: LeaseHolder, group: Group) -> None:
        assignment = group.assignment
        if holder.epochs.released_epochs.get(group.name, -1) >= assignment.epoch:
            return
        _, effects = holder.register_plan(group.name, assignment.epoch, 1, self.now)
        self._apply_effects(machine, holder, effects)
        running_report = (machine.name, assignment.epoch, ResourceState.RUNNING)
        for r in group.resources if group.name not in machine.running else ():
            if (r.node, r.epoch, r.state) == running_report:  # The report dates from before the restart.
                self._report(machine, group, r.name, ResourceState.STOPPED)
        if holder.permit_state(group.name, assignment.epoch, self.now) != "permitted":
            return
        if (group.record.waits or group.record.placement_wait) and group.name not in machine.running:
            return
        if machine.epochs.get(group.name) != assignment.epoch:
            machine.epochs[group.name], machine.attempts[group.name] = assignment.epoch, assignment.attempt
        states = machine.running.setdefault(group.name, {})
        if machine.attempts[group.name] != assignment.attempt:
            machine.attempts[group.name] = assignment.attempt
            for failed in [r for r, (state, _) in states.items() if state is ResourceState.FAILED]:
                del states[failed]
        up = all(self._step_resource(machine, group, resource) for resource in group.resources)
        self._set_ready(machine, holder, group, ready=up)

    def _set_ready(self, machine: Machine, holder: LeaseHolder, group: Group, *, ready: bool) -> None:
        """Report to the guard whether a farm instance can accept clients, as its agent does."""
        if group.owner and holder.instances.is_ready(group.name) is not ready:
            self._apply_effects(machine, holder, holder.instances.set_ready(group.name, ready=ready))
            holder.schedule.expedite(self.now)

    def _step_resource(self, machine: Machine, group: Group, resource: Resource) -> bool:
        """Advance the start of one resource, and return whether the next one may start."""
        states, name = machine.running[group.name], resource.name
        state, since = states.get(name, (None, self.now))
        if state is None:
            states[name] = (ResourceState.STARTING, self.now)
            self._report(machine, group, name, ResourceState.STARTING)
        elif name in machine.broken and state is not ResourceState.FAILED and self.now >= since + 0.05:
            states[name] = (ResourceState.FAILED, self.now)
            self._report(machine, group, name, ResourceState.FAILED, machine.broken[name])
        elif name in machine.hanging or name in machine.broken:
            pass
        elif state is ResourceState.STARTING and self.now >= since + 0.05:
            states[name] = (ResourceState.RUNNING, self.now)
            self._report(machine, group, name, ResourceState.RUNNING)
        after = states[name][0]
        return after is ResourceState.RUNNING or (after is ResourceState.FAILED and not resource.essential)

    def _stop_group(self, machine: Machine, holder: LeaseHolder, group: Group) -> None:
        states = machine.running.get(group.name, {})
        epoch = group.assignment.previous_epoch
        if states:
            self._set_ready(machine, holder, group, ready=False)
        for resource in reversed([r.name for r in group.resources if r.name in states]):
            if resource in machine.stuck:
                if states[resource][0] is not ResourceState.STOPPING:
                    states[resource] = (ResourceState.STOPPING, self.now)
                    self._report(machine, group, resource, ResourceState.STOPPING, "does not respond", epoch)
                return
            del states[resource]
            self._report(machine, group, resource, ResourceState.STOPPED, "", epoch)
            return
        if holder.epochs.released_epochs.get(group.name, -1) < epoch:
            machine.running.pop(group.name, None)
            self.log(f"{machine.name} releases {group.name}@{epoch}")
            holder.on_released(group.name, epoch, self.now)

    def _report(
        self, machine: Machine, group: Group, name: str, state: ResourceState, message: str = "", epoch: int = 0
    ) -> None:
        epoch = epoch or group.assignment.epoch
        group, boot = self.groups[group.name], boot_hash(f"{machine.name}-{machine.boot}")
        self.index += 1
        self.groups[group.name] = replace(
            group,
            resources=tuple(
                replace(r, node=machine.name, epoch=epoch, state=state, message=message, version=self.index, boot=boot)
                if r.name == name and r.epoch <= epoch
                else r
                for r in group.resources
            ),
        )
        self._next_reconcile = self.now
        self.log(f"{machine.name}: {name} is {state.value}" + (f": {message}" if message else ""))

    # ------------------------------------------------------------ Decisions
    def reconcile(self) -> None:
        """Make and apply decisions until there is nothing more to write."""
        if not self.has_leader or self.now < self._next_reconcile:
            return
        for _ in range(MAX_DECISION_ROUNDS):
            view = self.view()
            self._grantor.replaceable = find_replaceable_groups(view)
            decision = decide(view)
            if not decision.changes:
                self._next_reconcile = decision.next_check or self.now + 5
                return
            for step in decision.steps:
                self._write(step)
            self._assignments = self._build_assignments()
        raise AssertionError(f"decisions do not come to rest: {decision.steps}")

    def view(self) -> ClusterView:
        facts = self._grantor.facts(self.now)
        connected = tuple(machine.name for machine in self.machines.values() if machine.up and not machine.unreachable)
        voters = tuple(machine.name for machine in self.machines.values() if machine.role is not Role.OBSERVER)
        stores = EngineStatus("Leader", None, self.term, 0, 0, voters, connected, self.quorum)
        for name, node in self.nodes.items():
            observation = replace(
                observation_of(facts.get(name, NodeFacts(0.0))),
                connected=name in connected,
                needed=not stores.has_quorum_without("", name),
                unreachable_addresses=node.seen.unreachable_addresses,
            )
            self.nodes[name] = replace(node, seen=observation).with_change_times(node, self.now)
        for name, group in self.groups.items():
            group_observation = replace(group.seen, may_hold=self._grantor.possible_holders(name, self.now))
            self.groups[name] = replace(group, seen=group_observation)
        return ClusterView(
            self.timing, self.leader_since, self.silent_since, self.now, self.now, self.term == 1, dict(self.nodes),
            dict(self.groups), tuple(self.operations.values()), self.uses_tokens,
        )  # fmt: skip

    def open_buckets(self, farm: str) -> dict[str, int]:
        """Return the buckets of the farm that each node serves, for the nodes whose guard holds the address."""
        buckets = {}
        for machine in self.machines.values():
            held = (
                machine.holder.held_groups().get(instance_name(farm, machine.name))
                if machine.holder is not None
                else None
            )
            if (
                machine.holder is not None
                and held is not None
                and held.permitted_version is not None
                and held.until > self.now
            ):
                buckets[machine.name] = machine.holder.instances.open_buckets().get(
                    instance_name(farm, machine.name), 0
                )
        return buckets

    def _build_assignments(self) -> Assignments:
        groups = {}
        overruns = {
            machine.name: watchdog_deadline(machine.watchdog) for machine in self.machines.values() if machine.watchdog
        }
        for name, group in self.groups.items():
            recorded = {f.name: getattr(group.assignment, f.name) for f in fields(group.assignment)}
            farm = self.groups.get(group.owner)
            share = farm.record.shares.get(group.candidates[0].node, 0) if farm is not None else 0
            groups[name] = GroupAssignment(**recorded, version=1, node_overruns=overruns, farm=group.owner, share=share)
        fenced = {n.name: n.record.fence_boot_id for n in self.nodes.values() if n.record.fence_confirmed}
        return Assignments(groups, fenced)

    def _write(self, step: DecisionStep) -> None:
        self.index += 1
        match step:
            case RecordWrite(_, name, GroupRecord() as record):
                group = self.groups[name]
                for line in _describe_changes(group.record, record):
                    self.log(f"{name}{line}")
                self.groups[name] = replace(group, record=record).with_change_times(group, self.now, self.index)
            case RecordWrite(_, name, None):
                del self.groups[name]
                self.log(f"{name} is gone")
            case RecordWrite(_, name, NodeRecord() as record):
                node = self.nodes[name]
                self.nodes[name] = replace(node, record=record).with_change_times(node, self.now)
                if record.reboot != node.record.reboot and record.reboot is not None and record.reboot.due:
                    self.log(f"{name} runs its reboot command")
            case RecordWrite(_, name, OperationRecord(OperationState.RUNNING) as record):
                self.operations[name] = replace(self.operations[name], record=record)
            case RecordWrite(_, name, OperationRecord(state, _, message, duration)):
                del self.operations[name]
                outcome = "succeeded" if state is OperationState.SUCCEEDED else "FAILED"
                self.log(f"{name} {outcome} after {duration:.2f} s: {message}")
            case Event(reason, message):
                self._check_event(step)
                if not reason.startswith("Operation"):
                    self.log(f"event {reason}: {message}")

    def _check_event(self, event: Event) -> None:
        """Check that an event names its cause, its actor, its epoch and, where applicable, its duration."""
        definition = event_catalog.get_reason(event.reason)
        assert event.actor, event
        assert event.cause or "{cause}" not in definition.template, f"no cause: {event}"
        assert not definition.has_duration or (event.duration is not None and event.duration >= 0), (
            f"no duration: {event}"
        )
        if event.group in self.groups and not event.reason.startswith("Operation"):
            assert event.epoch == self.groups[event.group].assignment.epoch, event

    # ------------------------------------------------------------ User actions
    def request_reconcile(self) -> None:
        self._next_reconcile = self.now

    def submit_operation(self, operation: Operation) -> None:
        self.operations[operation.name] = replace(operation, since=self.now)
        self.request_reconcile()
        self.reconcile()

    # ------------------------------------------------------------ Invariants
    def check(self) -> None:
        """Check S1a against the guards' own lease times, and S1b and ``apartFrom`` against the running resources."""
        for farm in [name for name, group in self.groups.items() if group.farm]:
            taken = 0
            for buckets in self.open_buckets(farm).values():
                assert not taken & buckets, f"{self.now}: clients of {farm} are served twice"
                taken |= buckets
        for machine in self.machines.values():
            for name in (name for name, states in machine.running.items() if states and name in self.groups):
                for other in self.groups[name].rules.apart_from:
                    assert not machine.running.get(other), f"{self.now}: {name} and {other} run on {machine.name}"
        for name in self.groups:
            holders = [
                machine.name
                for machine in self.machines.values()
                if machine.holder is not None
                and (held := machine.holder.held_groups().get(name)) is not None
                and held.permitted_version is not None
                and held.until > self.now
            ]
            assert len(holders) <= 1, f"{self.now}: {name} is held by {holders}"
            runners = [machine.name for machine in self.machines.values() if machine.running.get(name)]
            assert len(runners) <= 1, f"{self.now}: {name} runs on {runners}"
            record = self.groups[name].record
            for runner in runners:
                assert not record.outdated_reason(runner), f"{self.now}: {record.outdated_reason(runner)}, not {runner}"


def _describe_changes(old: GroupRecord, new: GroupRecord) -> Iterator[str]:
    """Yield the output lines for a change of a group's record."""
    if new.assignment != old.assignment:
        yield f" -> {_format_assignment(new.assignment)}"
    for node in dict.fromkeys((*old.failures, *new.failures)):
        failure = new.failures.get(node)
        if failure != old.failures.get(node):
            yield f": failures on {node}: {failure.count if failure else 'forgotten'}"
    if new.failovers != old.failovers:
        yield f": {len(new.failovers)} failovers count"
    if (new.phase, new.reason) != (old.phase, old.reason):
        yield f" is {new.phase.value}" + (f": {new.reason}" if new.reason else "")


def _format_assignment(assignment: Assignment) -> str:
    after = (
        f", after {assignment.previous_node}@{assignment.previous_epoch} {'revoked' if assignment.revoked else 'stops'}"
        if assignment.previous_node
        else ""
    )
    attempt = f", attempt {assignment.attempt}" if assignment.attempt else ""
    return f"{assignment.node or 'unassigned'}@{assignment.epoch}{after}{attempt}"
