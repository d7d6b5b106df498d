"""The answer of the Status service as the leader sees it now: stored objects, lease facts, placement's judgement."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import convert
from hasys.api.schema.addresses import gets
from hasys.api.schema.convert import seconds
from hasys.api.schema.kinds import RESOURCE_KINDS, kind_name, resource
from hasys.api.schema.monitors import watched
from hasys.config import NodeConfig
from hasys.lease.facts import NodeFacts
from hasys.model.farms import node_of
from hasys.model.networks import LARGE
from hasys.model.records import NodeState, Phase
from hasys.model.view import Group, Node, Operation, View
from hasys.placement import networks
from hasys.placement.conditions import NO_AGENT, Condition, condition_of
from hasys.placement.farms import seats
from hasys.placement.redundancy import why_alone
from hasys.placement.roles import ACTIVE, role_of, why_no_standby
from hasys.store import copyview, farmview
from hasys.store.assigned import Assigned
from hasys.store.controllers import Controllers
from hasys.store.figures import Commits, Figures
from hasys.store.leases import LeaseServer
from hasys.store.machine import Machine
from hasys.store.port import Engine, EngineStatus, if_site_is_lost
from hasys.store.seats import waiting_for
from hasys.store.starttime import start_time
from hasys.store.steady import Beside, Steady
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.validity import SOON

_UNHEARD = NodeFacts(silent_for=0.0)


class StatusSource:
    """Builds the answer; ``sight``: what a leader sees of the cluster."""

    def __init__(
        self,
        config: NodeConfig,
        machine: Machine,
        engine: Engine,
        leases: LeaseServer,
        assigned: Assigned,
        sight: Controllers,
        clock: Callable[[], float],
        figures: Figures | None = None,
    ) -> None:
        self._config = config
        """Also what is shown of a new cluster, whose members have not agreed on anything yet."""
        self._name = config.name
        self._machine = machine
        self._engine = engine
        self._leases = leases
        self._assigned = assigned
        self._sight = sight
        self._clock = clock
        self.figures = figures or Figures(clock)
        """What nodes told last beside the replicated state."""
        self.commits = Commits()
        """How long writes took here."""
        self._steady = Steady(self._group)
        self.lost: Callable[[str], Iterable[api.WayView]] = lambda node: ()
        """Ways from a node on which its heartbeats get no answer."""

    def __call__(self, group: str = "") -> api.StatusResponse:
        """The whole cluster, or one group with the nodes. A member that does not lead tells what it has stored."""
        answer = api.StatusResponse()
        for _ in self.fill(answer, group):
            pass
        return answer

    def fill(self, answer: api.StatusResponse, group: str = "") -> Iterator[None]:
        """The same in short steps: a process that must send heartbeats does other things in between."""
        yield from self._sight.read()
        now = self._clock()
        view = self.view(now)
        engine = self._engine.status()
        answer.resource_version = self._machine.revision
        answer.cluster.CopyFrom(self._cluster(engine, view))
        facts = self._leases.facts(now) if view is not None else {}
        for obj in sorted(self._machine.list("Node"), key=lambda o: o.node.metadata.name):
            answer.nodes.append(self._node(obj.node, view, facts))
        if not answer.nodes:
            for member in self._config.members:
                state, message = self._seen_alone(member.name)
                answer.nodes.add(name=member.name, role=member.role, site=member.site, state=state, message=message)
        around, planned = self._steady.begin(view), _planned(view)
        for obj in self._machine.list("Group", group):
            name = obj.group.metadata.name
            if obj.group.metadata.owner and not group:
                continue  # its farm tells of it
            left, seats = self._left(name), farmview.beside(name, view)
            beside = Beside(left, planned.get(name, ()), seats, _overdue(obj.group), engine.full)
            answer.groups.append(self._steady.view(obj.group, view, beside, around))
            yield

    def view(self, now: float) -> View | None:
        """What the leader sees, with whose agent has confirmed what the store says of its node; who never told this
        leader is believed to. None without authority."""
        view = self._sight.view(now)
        if view is None:
            return None
        nodes = dict(view.nodes)
        for obj in self._machine.list("Node"):
            name, told = obj.node.metadata.name, self.figures.of(obj.node.metadata.name)
            if name in nodes and told is not None and 0 < told.seen < obj.node.metadata.resource_version:
                nodes[name] = replace(nodes[name], seen=replace(nodes[name].seen, follows=False))
        return replace(view, nodes=nodes)

    # ------------------------------------------------------------ cluster
    def _cluster(self, engine: EngineStatus, view: View | None) -> api.ClusterView:
        cluster = self._machine.cluster()
        answer = api.ClusterView(
            name=cluster.metadata.name if cluster else self._config.cluster,
            leader=engine.leader or "",
            term=engine.term,
            quorum=engine.quorum,
            voters=len(engine.voters),
            profile=cluster.spec.profile if cluster else self._config.profile,
            time=convert.now(),
            policy=self._config.policy,
            commits=self.commits.view() if view is not None else None,
            silent=_milliseconds(engine.silent) if engine.silent else None,
            home=self._machine.home,
            rival=engine.rival,
            heir=self._machine.heir,
            behind=max(engine.behind, self._machine.behind),
        )
        if view is not None and not view.by_tokens:
            answer.failover_bound.CopyFrom(_milliseconds(view.timing.failover_bound))
        return answer

    # ------------------------------------------------------------ nodes
    def _node(self, node: pb.Node, view: View | None, facts: Mapping[str, NodeFacts]) -> api.NodeView:
        name = node.metadata.name
        answer = api.NodeView(
            name=name, role=pb.NodeSpec.Role.Name(node.spec.role), addresses=node.spec.addresses, site=node.spec.site
        )
        if node.status.HasField("certificate_ends"):
            answer.certificate_ends.CopyFrom(node.status.certificate_ends)
        info = view.nodes.get(name) if view is not None else None
        if view is None or info is None:
            answer.state, answer.message = self._seen_alone(name)
            return answer
        how = condition_of(info, view)
        answer.state, answer.message = how.state.value, how.why
        if not info.seen.connected and not answer.message:
            answer.message = "its store does not answer" + (f": {info.seen.message}" if info.seen.message else "")
        if not info.seen.connected and (dates := self._engine.status().dates.get(name)):
            answer.message = f"its store does not answer: {dates}"
        if how is NO_AGENT and info.seen.message:
            answer.message += f": {info.seen.message}"
        for trouble in networks.troubles(name, view):
            answer.networks[trouble.interface] = trouble.text
            answer.message = answer.message or trouble.text
        answer.lost.extend(self.lost(name))
        answer.cut.extend(place for place in info.seen.cut or () if " " not in place)  # addresses alone
        if info.seen.cut and not answer.message:
            answer.message = f"not reached at {', '.join(info.seen.cut)}{advice(info.seen.cut)}"
        answer.message = answer.message or (self._engine.status().message if name == self._name else "")
        answer.message = answer.message or _certificate(node.status, convert.now().ToSeconds())
        figures = self.figures.of(name)
        if figures is not None and not how.lost:
            answer.figures.CopyFrom(figures)
        if info.runs_groups:
            self._add_guard(answer, info, facts.get(name, _UNHEARD))
        return answer

    def _seen_alone(self, name: str) -> tuple[str, str]:
        """State and message of a member while there is no leader to say more."""
        engine = self._engine.status()
        if name == self._name and engine.message:
            return NodeState.NOT_READY.value, engine.message
        if name == self._name:
            return NodeState.NOT_READY.value, f"there is no leader{if_site_is_lost(self._engine, self._config)}"
        if name in engine.connected:
            return NodeState.NOT_READY.value, "there is no leader"
        return NodeState.LOST.value, f"{self._name} does not reach it"

    @staticmethod
    def _add_guard(answer: api.NodeView, info: Node, facts: NodeFacts) -> None:
        heard = facts.last_heard is not None
        answer.version = facts.health.version
        answer.lease.valid = facts.lease_valid
        answer.lease.epoch = facts.lease_epoch
        if facts.lease_valid:
            answer.lease.remaining.CopyFrom(_milliseconds(facts.remaining))
        answer.guard.armed = heard and facts.health.armed
        answer.guard.watchdog = facts.health.watchdog if heard else "unknown"
        answer.guard.message = facts.health.message
        answer.guard.lag.CopyFrom(_milliseconds(facts.health.lag))

    # ------------------------------------------------------------ groups
    def _group(self, group: pb.Group, view: View | None, beside: Beside) -> api.GroupView:
        left, planned = beside.left, beside.planned
        spec, status = group.spec, group.status
        answer = api.GroupView(
            name=group.metadata.name,
            mode=pb.GroupSpec.Mode.Name(spec.mode),
            failover_mode=pb.Failover.Mode.Name(spec.failover.mode),
            epoch=status.assignment.epoch,
            phase=status.phase,
            reason=status.reason,
            paused=status.paused,
            stopped=status.assignment.stopped,
            since=status.assignment.since if status.assignment.HasField("since") else None,
            labels=group.metadata.labels,
            paused_until=status.paused_until if status.HasField("paused_until") else None,
            drill=status.drill if status.HasField("drill") else None,
            drill_overdue=beside.overdue,
            planned=[
                api.PlannedView(
                    operation=op.name, type=op.type.value, node=op.node, at=Timestamp(seconds=op.at),
                    actor=op.actor, reason=op.reason,
                )
                for op in planned
            ],
        )  # fmt: skip
        for ref, obj in self._machine.members_of(group.metadata.name).items():
            if ref.kind in RESOURCE_KINDS:
                answer.resources.append(_resource(obj, status.assignment))
                active = status.assignment.node
                if obj.HasField("virtual_ip") and (not active or gets(obj.virtual_ip.spec, active)):
                    answer.addresses.append(obj.virtual_ip.spec.address.partition("/")[0])
                if view is not None and obj.HasField("postgresql"):
                    _add_copies(answer.resources[-1], obj.postgresql.status.copies, view)
                if obj.HasField("replicated_directory"):
                    _add_directory(
                        answer.resources[-1], list(copyview.copies_of(group, obj.replicated_directory, view))
                    )
            elif obj.HasField("monitor"):
                answer.monitors.extend(_monitors(obj.monitor, status.assignment))
        info = view.groups.get(group.metadata.name) if view is not None else None
        reported: list[api.ResourceView | api.MonitorView] = [*answer.resources, *answer.monitors]
        for told in reported:
            node = view.nodes.get(told.node) if view is not None else None
            doubt(told, condition_of(node, view) if node is not None and view is not None else None)
        if view is None:
            where = f" on {status.assignment.node}" if status.assignment.node else ""
            answer.phase = Phase.BLOCKED.value
            held = "nodes keep what they hold; " if self._config.policy else ""
            answer.reason = f"{self._name} sees no majority; {held}last recorded: {status.phase or 'nothing'}{where}"
        if view is None or info is None:
            return answer
        for candidate in info.candidates:
            answer.nodes[candidate.node] = role_of(candidate.node, info, view)
            if why := why_no_standby(candidate.node, info, view):
                answer.hindered[candidate.node] = why
        actives = [node for node, role in sorted(answer.nodes.items()) if role == ACTIVE]
        answer.active = info.assignment.node if info.assignment.node in actives else next(iter(actives), "")
        if info.farm:
            found = {node: self._machine.group(seat.name) for node, seat in seats(info, view).items()}
            parts = {n: self._group(of, view, Beside(0.0, ())) for n, of in found.items() if of is not None}
            farmview.add(answer, info, view, parts)
            if not answer.reason and (first := waiting_for(self._machine, view, group)):
                answer.reason = f"a change waits until {node_of(first)} serves with it"
        answer.alone = "etcd is full: no failover could be stored" if beside.full else why_alone(info, view)
        answer.redundant = not answer.alone
        bound = self._bound(info, view, left)
        if not view.by_tokens and bound < math.inf:  # else a lost node waits for its operator: nobody knows how long
            answer.failover_bound.CopyFrom(_milliseconds(bound))
        return answer

    def bound(self, group: Group, view: View) -> float:
        """L1: the longest time from the loss of its node until every resource runs elsewhere, as far as settings tell.

        An armed watchdog, the wait for a fence, or the time that a lost node has for its unmount, delays it; delays
        and start times of the flow come last.
        """
        return self._bound(group, view, self._left(group.name))

    def _left(self, group: str) -> float:
        """Seconds for which its node, once lost, may keep something of the group."""
        assignment = self._assigned().groups.get(group)
        return assignment.outliving(assignment.node) if assignment else 0.0

    def _bound(self, group: Group, view: View, left: float) -> float:
        fence = max(0.0, left - view.timing.grant_over)
        return view.timing.failover_bound + fence + start_time(self._machine.members_of(group.name))


def _planned(view: View | None) -> dict[str, tuple[Operation, ...]]:
    """What waits for its time, by group."""
    found: dict[str, tuple[Operation, ...]] = {}
    for op in view.operations if view is not None else ():
        if op.at and not op.record.running:
            found[op.group] = (*found.get(op.group, ()), replace(op, since=None))
    return found


def _certificate(status: pb.NodeStatus, now: float) -> str:
    """What to say of a member whose certificate ends soon."""
    ends = status.certificate_ends.ToSeconds()
    if not ends or ends - now > SOON:
        return ""
    day = status.certificate_ends.ToDatetime().strftime("%Y-%m-%d")
    return f"its certificate ends on {day}: renew it with 'hasys cert renew'"


def _overdue(group: pb.Group) -> bool:
    """By its schedule there should have been two drills since the last one."""
    if not group.spec.HasField("drill"):
        return False
    last = group.status.drill.began if group.status.drill.HasField("began") else group.metadata.created
    return convert.now().seconds > last.seconds + 2 * seconds(group.spec.drill.every)


def _resource(obj: pb.Object, a: pb.Assignment) -> api.ResourceView:
    """A resource as last reported; a report of an older epoch says nothing about now."""
    part = resource(obj)
    assert part is not None, "members of a group are resources"
    answer = api.ResourceView(kind=kind_name(part), name=part.metadata.name)
    status = part.status
    current = status.epoch == a.epoch or (status.epoch == a.previous_epoch and a.previous_node)
    if not a.node and not a.previous_node:
        answer.state = "Stopped"
    elif current:
        answer.node, answer.state, answer.message = status.node, status.state or "Unknown", status.message
        answer.servers.update(status.servers)
    else:
        answer.node, answer.state = a.node, "Unknown"
    return answer


def _add_copies(answer: api.ResourceView, copies: Mapping[str, pb.CopyStatus], view: View) -> None:
    """What nodes that are heard say of their copies of a database, beside the one that serves."""
    for node, copied in sorted(copies.items()):
        known = view.nodes.get(node)
        if copied.message and node != answer.node and known is not None and not condition_of(known, view).lost:
            answer.message += f"{'; ' if answer.message else ''}{node}: {copied.message}"


def _add_directory(answer: api.ResourceView, copies: list[api.CopyView]) -> None:
    answer.copies.extend(copies)
    if said := copyview.sentence(copies):
        answer.message += f"{'; ' if answer.message else ''}{said}"


def _monitors(monitor: pb.Monitor, a: pb.Assignment) -> list[api.MonitorView]:
    """A monitor as each node that looks last reported it."""
    spec = monitor.spec
    common = api.MonitorView(
        name=monitor.metadata.name, watches=watched(spec), action=mpb.MonitorSpec.Action.Name(spec.action)
    )
    told = []
    for node, result in sorted(monitor.status.nodes.items()):
        if result.state == "Idle" or (result.epoch and (node, result.epoch) != (a.node, a.epoch)):
            continue  # it does not look now, or what it saw was under another epoch
        told.append(api.MonitorView(node=node, state=result.state, message=result.message))
        told[-1].MergeFrom(common)
    if not told:
        told.append(api.MonitorView(state="Waiting", message="nobody looks yet" if a.node else "the group is stopped"))
        told[-1].MergeFrom(common)
    return told


def advice(cut: Iterable[str]) -> str:
    """What to mend where some packets arrive and others do not."""
    told = " ".join(cut)
    if "UDP" in told:
        return ": open it in the firewall there"
    return ": the MTU differs on the way" if LARGE in told else ""


def doubt(told: api.ResourceView | api.MonitorView, node: Condition | None) -> None:
    """What a node that is not heard any more (None: nobody can tell) reported last is not what is: its guard fences."""
    if told.node and told.state not in ("Stopped", "Unknown") and (node is None or node.lost):
        told.message = f"{told.state} as last reported" + (f"; {told.message}" if told.message else "")
        told.state = "Unknown"


def _milliseconds(value: float) -> Duration:
    return convert.duration(round(max(0.0, value), 3))
