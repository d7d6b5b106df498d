"""Choose the safest steps that bring services back. This module does no I/O.

A group that serves is never moved or stopped. Data is given up only if no responding node has all of it, or if the
operator names the node. With a majority, the leader's forecasts tell what each operation would do, so the rules here
name no kind of data.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.reasons import group_reason
from hasys.api.schema.service_state import TAKEOVER_SECONDS, is_failing_over, is_start_imminent, is_start_pending
from hasys.api.schema.unfinished_commands import describe_record, is_replacement
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.message_codes import Code, ReasonKind
from hasys.model.placement_records import Phase
from hasys.model.stored_commands import respell_command_line
from hasys.node.recovery import split_brain
from hasys.node.recovery.plan import (
    SERVING_PHASES,
    Action,
    Forecast,
    Plan,
    Request,
    Risk,
    RiskKind,
    Situation,
    Step,
    data_loss,
    describe_incomplete_data,
    inconsistent,
    list_incomplete_replicas,
    nodes_off,
    unavoidable_loss,
    with_data_times,
)
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_CHANGING_PHASES = (Phase.STARTING, Phase.STOPPING, Phase.FAILING_OVER)
_APPLY_RECORD_PREFIX = "unfinished-apply."
_MAINTENANCE_RECORDS = ("unfinished-cluster.rolling", "unfinished-cluster.ca")
"""Continuing a rolling update would reboot servers, and replacing the CA needs every member."""


def diagnose(situation: Situation, request: Request) -> Plan:
    """Return what is wrong, and the next steps. A step that has been tried is not proposed again."""
    plan, status = Plan(), situation.status
    restore = _finish_command(situation.restore_remedy, "hasys cluster restore")
    # A node that was stopped so that its peer could take over may resume its groups when it finds itself alone.
    start = Step(Action.START_HASYS, node=situation.node, risks=nodes_off(situation.absent))
    if situation.restore_remedy and not (status and status.cluster.quorum):
        # Any other step would start this member from the state that the restore is replacing.
        if restore in request.tried:
            plan.obstacles.append(msg("recover.restore_unfinished", "the restore has not finished on every member"))
        else:
            plan.steps.append(restore)
    elif situation.stopped_roles and start not in request.tried:
        names = ", ".join(situation.stopped_roles)
        plan.findings.append(
            msg("recover.roles_stopped", t"hasys is not fully running on {situation.node} (stopped processes: {names})")
        )
        plan.steps.append(start)
    elif _are_sites_merging(status, request):
        plan.waits.append(msg("recover.sites_merging", "waiting for one side of the cluster to rejoin the other"))
    elif status is None:
        plan.obstacles.append(_with_last_resort(situation.error))
    elif status.cluster.rival:
        split_brain.diagnose_sites(status, situation.rival_status, request, plan)
    else:
        _Diagnosis(situation, status, request, plan).run()
    plan.findings += _describe_pending_choices(status, request) if status else ()
    if situation.isolation and any(risk.kind is RiskKind.NODE_OFF for risk in plan.risks):
        plan.steps, plan.expected = [], []
        plan.obstacles.append(situation.isolation)
    plan.steps = [_add_data_times(step, situation) for step in dict.fromkeys(plan.steps)]
    plan.expected = [_add_data_times(step, situation) for step in plan.expected]
    return plan


def _describe_pending_choices(status: api.StatusResponse, request: Request) -> list[str]:
    """No step brings these writes back, because only a person can tell which side matters."""
    return [
        msg(
            "recover.choice_pending",
            "{group}: acknowledged writes of {names} are out of service until you choose a side; run 'hasys data "
            "quarantine resolve {group}'",
            group=group.name,
            names=", ".join(sorted({writes.node for writes in group.diverged_writes})),
        )
        for group in status.groups
        if group.diverged_writes and request.group in ("", group.name)
    ]


def _add_data_times(step: Step, situation: Situation) -> Step:
    """A site takeover has its own, more exact times. The other steps keep a node's data instead of starting from it."""
    if step.action not in (Action.START, Action.FAILOVER, Action.CONTINUE_ALONE, Action.OVERRIDE_QUORUM):
        return step
    return replace(step, risks=with_data_times(step.risks, situation.node, situation.data_times))


def _are_sites_merging(status: api.StatusResponse | None, request: Request) -> bool:
    """A site that steps down has no majority for a moment, and must not take over again for that reason."""
    cluster = status.cluster if status else api.ClusterView()
    if any(step.action is Action.YIELD_SITE for step in request.tried):
        return bool(cluster.rival or cluster.heir or not cluster.quorum)
    return bool(cluster.rival) and not cluster.quorum


def _with_last_resort(cause: str) -> str:
    return msg(
        "recover.last_resort",
        t"{cause}; if hasys cannot be repaired in time, see 'hasys recover --standalone --dry-run'",
    )


def _finish_command(remedy: str, command: str, group: str = "") -> Step:
    text = msg(
        "recover.command_interrupted",
        "'{command}' was interrupted, and this completes or undoes it. Do not continue if you have "
        "repaired it by hand.",
        command=respell_command_line(command),
    )
    remedy = respell_command_line(remedy)
    return Step(Action.FINISH_COMMAND, group, command=remedy, risks=(Risk(RiskKind.COMMAND, group, text=text),))


def _describe(group: api.GroupView) -> str:
    text = msg("recover.group_phase", "{group} is {phase}", group=group.name, phase=group.phase)
    return concat(text, ": ", reason) if (reason := get_prose(group, "reason")) else text


def _describe_starting_resources(group: api.GroupView) -> Iterator[str]:
    """Yield what the resources wait for. The group's own reason omits that, although only an operator may end it."""
    for resource in group.resources:
        if resource.state == "Starting" and resource.message:
            yield concat(resource.name, ": ", get_prose(resource, "message"))


def _describe_serving(group: str, node: str) -> str:
    return msg("recover.serving", t"{group} is running on {node}")


class _Diagnosis:
    """The diagnosis of a cluster of which some member responds."""

    def __init__(self, situation: Situation, status: api.StatusResponse, request: Request, plan: Plan) -> None:
        self._situation, self._status, self._request, self._plan = situation, status, request, plan
        self._views = {group.name: group for group in status.groups}
        self._nodes = {node.name: node for node in status.nodes}

    def run(self) -> None:
        name, node, cluster = self._request.group, self._request.node, self._status.cluster
        is_known = name in self._views or any(record.group == name for record in cluster.unfinished_commands)
        if name and not is_known and not self._request.tried:  # A remedy can delete the group.
            self._plan.obstacles.append(msg("placement.group_not_found", "group {group} does not exist", group=name))
        elif node and node not in (*self._nodes, self._situation.node, *self._situation.absent):
            self._plan.obstacles.append(msg("placement.node_not_found", t"node {node} does not exist"))
        elif cluster.quorum and not cluster.heir:
            busy = {record.group for record in cluster.unfinished_commands if self._handle_command(record)}
            for group in self._selected_groups() if "" not in busy else ():
                if group.name not in busy and not self._diagnose_volumes(group):
                    self._diagnose_group(group)
            self._diagnose_held_instances()
        else:
            self._diagnose_without_majority()

    def _stored(self, name: str) -> pb.Group:
        return self._situation.groups.get(name) or pb.Group()

    def _selected_groups(self) -> list[api.GroupView]:
        """Return the named group and all that it needs, or else every group."""
        names = [self._request.group] if self._request.group else list(self._views)
        for name in names:
            names.extend(other for other in self._stored(name).spec.needs if other not in names)
        return [self._views[name] for name in names if name in self._views]

    def _propose(self, *alternatives: Step) -> bool:
        """Add the first step that has not been tried, and return whether there is one."""
        untried = [step for step in alternatives if step not in self._request.tried]
        self._plan.steps += untried[:1]
        return bool(untried)

    def _is_left_alone(self, group: api.GroupView) -> bool:
        """Return whether an operator has taken the group out of service, and report that."""
        if self._request.group or not (group.stopped or group.in_maintenance):
            return False
        if group.phase not in SERVING_PHASES:
            self._plan.left_alone[group.name] = group.stopped
        self._plan.findings.append(
            msg(
                "recover.left_alone",
                "{group} was stopped or is in maintenance mode; to recover it too, run 'hasys recover {group}'",
                group=group.name,
            )
        )
        return True

    # ------------------------------------------------------------ with a majority
    def _handle_command(self, record: pb.UnfinishedCommand) -> bool:
        """Return whether an unfinished command, and no other step, decides about its group or about all groups."""
        selected, plan = self._selected_groups(), self._plan
        groups = [group for group in selected if record.group in (group.name, "")]
        if self._request.group not in ("", record.group) and not groups:
            return False
        text = describe_record(record, has_quorum=True)
        is_serving = bool(groups) and all(group.phase in SERVING_PHASES for group in groups)
        # Remedies without a group need the files of their host.
        is_possible = record.name not in _MAINTENANCE_RECORDS and (record.group or record.host == self._situation.host)
        is_needed = not is_serving and not is_replacement(record)  # The new machine may be days away.
        if record.name.startswith(_APPLY_RECORD_PREFIX):
            # It leaves running groups without a resource. Its files may have changed, so keep it out of an emergency.
            is_needed = is_serving and not self._request.tried
        if not is_needed or not is_possible or "-" in record.remedy.split():  # Its standard input is gone.
            plan.findings.append(text)
            return False
        if not record.interrupted:
            plan.waits.append(text)
        elif not self._propose(_finish_command(record.remedy, record.command, record.group)):
            plan.obstacles.append(text)
            return bool(record.group)
        return True

    def _diagnose_volumes(self, group: api.GroupView) -> bool:
        """Return whether a disconnected volume decides the next step."""
        if not self._request.group and (group.stopped or group.in_maintenance):
            return False
        active = group.active if group.phase in SERVING_PHASES else ""
        for volume in (volume for volume in self._situation.volumes if volume.group == group.name):
            if split_brain.diagnose_volume(volume, active, self._request, self._plan):
                self._plan.findings.append(_describe_serving(group.name, active) if active else _describe(group))
                return True
        return False

    def _diagnose_held_instances(self) -> None:
        """This loss ends no outage, so it needs a request of its own. ``--to`` names data to keep."""
        plan, request = self._plan, self._request
        has_other_work = plan.steps or plan.waits or any(s.action is not Action.SKIP_QUARANTINE for s in request.tried)
        serving = {group.name for group in self._selected_groups() if group.phase in SERVING_PHASES}
        for (group, node), error in sorted(self._situation.held_instances.items()):
            if group not in serving:
                continue
            plan.findings.append(finding := concat(node, ": ", error))
            if group == request.group and not request.node and not has_other_work:
                text = msg(
                    "recover.skips_quarantine",
                    t"{group}: the writes that only {node} has WILL BE LOST. To keep them, answer no, and correct the "
                    t"error above; hasys then quarantines them by itself.",
                )
                risk = Risk(RiskKind.DATA_LOSS, group, node, text)
                if not self._propose(Step(Action.SKIP_QUARANTINE, group, node, risks=(risk,))):
                    plan.obstacles.append(finding)

    def _diagnose_group(self, group: api.GroupView) -> None:
        plan = self._plan
        if group.phase == Phase.RUNNING:
            plan.findings.append(_describe_serving(group.name, group.active))
            return
        # Maintenance mode also keeps the group on a node that has died, where nobody can be working on it.
        assignment = self._stored(group.name).status.assignment
        awaited = assignment.last_node if group.in_maintenance and not group.stopped else ""  # A survivor unassigns it.
        holder = self._nodes.get(assignment.node or awaited) or api.NodeView()
        if holder.state != "Lost" and self._is_left_alone(group):
            return
        plan.findings.append(_describe(group))
        if group.restore.unfinished and group.restore.problem not in group.reason:
            plan.findings.append(get_prose(group.restore, "problem"))
        subject = (group.name, "") if group.maintenance else ("", holder.name)
        if group.in_maintenance and holder.state != "Lost" and self._propose(Step(Action.END_MAINTENANCE, *subject)):
            return
        kind = group_reason(group).kind
        if kind == ReasonKind.HOLDER_DISK_FAILED:  # No move can finish until that node is powered off.
            plan.obstacles.append(_describe(group))
        elif kind == ReasonKind.AWAITS_AGENT:
            advice = msg(
                "recover.awaits_agent",
                "If the agent of {node} does not start, power {node} off, and run 'hasys recover' on another server",
                node=holder.name,
            )
            plan.obstacles.append(_with_last_resort(advice))
        elif kind == ReasonKind.UNMONITORED:
            advice = msg(
                "recover.unmonitored",
                "hasys cannot tell whether {group} works on {node}. If it does not, power {node} off, and run "
                "'hasys recover' on another server",
                group=group.name,
                node=holder.name,
            )
            plan.obstacles.append(_with_last_resort(advice))
        elif group.phase == Phase.DEGRADED:
            has_failure = any(resource.state == "Failed" for resource in group.resources)
            if has_failure and not self._propose(Step(Action.RETRY, group.name, group.active)):
                plan.obstacles.append(_describe(group))
        elif self._stored(group.name).status.waits and holder.state == "Ready":
            (plan.obstacles if self._stored(group.name).status.stuck else plan.waits).append(_describe(group))
        elif group.phase in _CHANGING_PHASES:
            # The only voter of a pair grants nothing while a peer that had returned is lost again.
            peers = self._situation.unconfirmed if self._status.cluster.policy else ()
            if not any(map(self._propose_confirm_off, peers)) and not (peers and self._situation.probers):
                plan.waits += (_describe(group), *_describe_starting_resources(group))
        elif not self._propose_start(group):
            plan.obstacles.append(_describe(group))
            incomplete = map(describe_incomplete_data, sorted(list_incomplete_replicas(group)))
            plan.findings += (concat(group.name, ": ", text) for text in incomplete)

    def _propose_start(self, group: api.GroupView) -> bool:
        reason = group_reason(group)
        if reason.kind == ReasonKind.TAKEOVER_POSSIBLE:
            return self._propose(Step(Action.CONFIRM_SITE, risks=nodes_off(reason.nodes)))
        if reason.kind == ReasonKind.NOT_RELEASED:
            return False
        if reason.kind == ReasonKind.LOST_NODE_UNCONFIRMED:
            if is_new := any(map(self._propose_confirm_off, reason.nodes)):
                self._plan.expected += self._lossy_steps(group)
            return is_new
        accepted = list(self._accepted(group, Action.START, Action.RETRY, Action.SWITCHOVER))
        if safe := [replace(step, node=forecast.target) for step, forecast in accepted if not forecast.loss]:
            return self._propose(*safe)  # If all have failed, the fault is in the service, and force would not help.
        for step, forecast in accepted:
            if forecast.is_diverged:
                risk = self._loss_risk(group, forecast.target, forecast.loss)
                return self._propose(replace(step, node=forecast.target, risks=(risk,)))
        if reason.kind == ReasonKind.LAST_NODE_MODE_ENDING:
            lost = ", ".join(name for name, node in self._nodes.items() if node.state == "Lost")
            if lost and self._status.cluster.voters == 1:  # The others get their votes back together.
                advice = msg(
                    "recover.awaits_all_members",
                    "the last-node mode ends only when every member is back: start or reconnect {names}, or see "
                    "'hasys node replace --help'",
                    names=lost,
                )
                self._plan.findings += [advice] if advice not in self._plan.findings else []
                return False
            self._plan.waits.append(_describe(group))
            return True
        nodes = [self._nodes[name] for name in self._candidates(group) if self._nodes[name].state != "Lost"]
        releases = [Step(Action.UNDRAIN, node=node.name) for node in nodes if node.state == "Drained"]
        releases += [Step(Action.END_MAINTENANCE, node=node.name) for node in nodes if node.maintenance]
        return self._propose(*releases) or self._propose(*self._forced_steps(group), *self._lossy_steps(group))

    def _propose_confirm_off(self, node: str) -> bool:
        """The confirmation concerns every group, so a sign of life of any of them rules it out."""
        signs = list(self._situation.signs_of_life.values())
        if names := ", ".join(self._situation.probers):
            signs.append(
                msg(
                    "recover.cannot_probe",
                    "this machine cannot check whether {node} is still serving; run 'hasys recover' as root on one of "
                    "these servers: {names}",
                    node=node,
                    names=names,
                )
            )
        self._plan.obstacles += [sign for sign in signs if sign not in self._plan.obstacles]
        return not signs and self._propose(Step(Action.CONFIRM_OFF, node=node, risks=nodes_off([node])))

    def _candidates(self, group: api.GroupView) -> list[str]:
        return [name for name in sorted(group.nodes) if name in self._nodes and self._request.node in ("", name)]

    def _loss_risk(self, group: api.GroupView, node: str, cause: str) -> Risk:
        """Advise starting another server only if one of the group's servers may be off."""
        has_lost_node = any(name not in self._nodes or self._nodes[name].state == "Lost" for name in group.nodes)
        return (data_loss if has_lost_node else unavoidable_loss)(group.name, node, cause)

    def _accepted(self, group: api.GroupView, *actions: Action) -> Iterator[tuple[Step, Forecast]]:
        """Yield the operations that the leader would accept, beginning with its own choice of the node."""
        incomplete = sorted(list_incomplete_replicas(group))  # It would accept these too, but the start would fail.
        candidates = [name for name in self._candidates(group) if name not in incomplete]
        for step in (Step(action, group.name, node) for action in actions for node in ("", *candidates)):
            if (forecast := self._situation.forecasts.get(step)) and forecast.target in candidates:
                yield step, forecast

    def _forced_steps(self, group: api.GroupView) -> Iterator[Step]:
        for step, forecast in self._accepted(group, Action.FAILOVER):
            if not forecast.loss and self._nodes[step.node].state == "Ready":
                text = msg(
                    "recover.skips_preconditions",
                    "{group}: the checks that keep it off {node} are skipped. If they guard data, writes can be lost.",
                    group=group.name,
                    node=step.node,
                )
                yield replace(step, risks=(Risk(RiskKind.PRECONDITIONS, group.name, step.node, text),))

    def _lossy_steps(self, group: api.GroupView) -> list[Step]:
        """Return the step that starts the group from an outdated replica, unless the operator must choose."""
        forecasts = {step.node: forecast for step, forecast in self._accepted(group, Action.FAILOVER)}
        nodes = [name for name, forecast in forecasts.items() if forecast.loss and self._nodes[name].state == "Ready"]
        if not nodes or any(Step(Action.FAILOVER, group.name, name) in self._request.tried for name in group.nodes):
            return []
        reason, assignment = group_reason(group), self._stored(group.name).status.assignment
        if reason.kind == ReasonKind.REPLICA_CHOICE_NEEDED:  # The assignment is as old as the backup.
            preferences = [list(reason.nodes)]
        else:
            consistent = [name for name in nodes if not forecasts[name].is_inconsistent]
            preferences = [consistent, [assignment.node or assignment.last_node]]
        for preferred in preferences:
            nodes = [name for name in nodes if name in preferred] or nodes
        if len(nodes) > 1 or not all(forecast.loss for forecast in forecasts.values()):
            self._plan.findings.append(
                msg(
                    "recover.choose_node",
                    "to start {group} from a replica that may lack writes ({names}), run 'hasys "
                    "recover {group} --to NODE'",
                    group=group.name,
                    names=", ".join(nodes),
                )
            )
            return []
        node, forecast = nodes[0], forecasts[nodes[0]]
        extra = [inconsistent(group.name, node)] if forecast.is_inconsistent else []
        return [Step(Action.FAILOVER, group.name, node, risks=(self._loss_risk(group, node, forecast.loss), *extra))]

    # ------------------------------------------------------------ without a majority
    def _diagnose_without_majority(self) -> None:
        situation, plan, down = self._situation, self._plan, list[api.GroupView]()
        if pending := [group for group in self._selected_groups() if self._continues_by_itself(group)]:
            plan.waits += (
                msg(
                    "recover.takeover_pending",
                    "waiting for {group}, which needs no recovery: {reason}",
                    group=group.name,
                    reason=get_prose(group, "reason") or group.phase,
                )
                for group in pending
            )
            return
        refusals = [get_prose(n, "message") for n in self._status.nodes if n.message_code == Code.CERTIFICATE_REFUSED]
        refusals = [] if situation.takeover else refusals
        if situation.absent and not refusals:
            plan.findings.append(
                msg(
                    "recover.no_majority",
                    "These machines do not respond: {names}. hasys cannot tell whether they are off or only "
                    "disconnected. If you can start or reconnect them, do that instead: it loses no data.",
                    names=", ".join(situation.absent),
                )
            )
        for group in self._selected_groups():
            if node := situation.serving.get(group.name):
                plan.findings.append(_describe_serving(group.name, node))
            elif not (group.stopped and self._is_left_alone(group)):
                # The reason of a blocked group would repeat the above, and advise this very command.
                is_blocked = situation.absent and group.phase == Phase.BLOCKED
                not_here = msg(
                    "recover.not_running", "{group} is not running on any server that responds", group=group.name
                )
                plan.findings.append(not_here if is_blocked else _describe(group))
                # Without a majority, only a group that this node holds has one of these phases.
                action = {Phase.STOPPED.value: Action.START, Phase.FAILED.value: Action.RETRY}.get(group.phase)
                if not (situation.node and action and self._propose(Step(action, group.name, situation.node))):
                    down.append(group)
        # With nothing down, the operator can only want the cluster to accept changes.
        if not plan.steps and (down or not (self._request.group or self._request.tried)):
            if obstacle := join_texts("; ", refusals) or self._explain_no_takeover():
                (plan.obstacles if down or not self._views else plan.findings).append(obstacle)
            else:
                self._propose_takeover(down)
                plan.is_optional = not down and bool(situation.serving and plan.steps)
        if plan.is_optional:
            plan.findings.append(
                msg(
                    "recover.only_changes",
                    "No service needs a recovery. While {node} is alone, only changes such as new settings are "
                    "refused.",
                    node=situation.node,
                )
            )

    def _continues_by_itself(self, group: api.GroupView) -> bool:
        """Return whether an automatic takeover, or the pause of the writes, is about to end."""
        if is_start_pending(group):
            return is_start_imminent(group)
        is_recent = self._status.cluster.time.seconds - group.failover.time.seconds < TAKEOVER_SECONDS
        is_starting = is_failing_over(group) and is_recent
        return is_starting or group_reason(group).kind == ReasonKind.WRITES_PAUSED

    def _explain_no_takeover(self) -> str:
        situation = self._situation
        if not situation.node or self._request.node not in ("", situation.node):
            return msg(
                "recover.run_on_server",
                "too few machines respond; log in to the server that should serve, and run 'hasys recover' as root",
            )
        if not situation.absent:
            return msg(
                "recover.no_leader", "all members respond, but they have no leader; run 'hasys doctor' on each of them"
            )
        if situation.isolation:
            return situation.isolation
        if situation.signs_of_life:
            return min(situation.signs_of_life.values())
        return "" if situation.takeover else _with_last_resort(situation.error)

    def _propose_takeover(self, down: Sequence[api.GroupView]) -> None:
        situation, plan, takeover = self._situation, self._plan, self._situation.takeover
        assert takeover is not None
        is_site = takeover.action is Action.TAKE_OVER_SITE  # Another node of the site may have the link.
        obstacles = {**({} if is_site else situation.lost_networks), **takeover.obstacles}
        off, names = nodes_off(situation.absent), {group.name for group in down} - obstacles.keys()
        plan.obstacles += [concat(g.name, ": ", obstacles[g.name]) for g in down if g.name not in names]
        # The takeover cannot be undone, and nothing could start after it.
        if not (names or is_site) and any(group.name in situation.lost_networks for group in down):
            return
        plan.findings += takeover.notes
        if takeover.action is Action.OVERRIDE_QUORUM:
            for group in (group for group in down if group.name in names):
                risks = [risk for risk in takeover.risks if risk.group == group.name]
                if not self._propose(Step(takeover.action, group.name, situation.node, risks=(*off, *risks))):
                    is_starting = group.active == situation.node and group.phase != Phase.FAILED
                    (plan.waits if is_starting else plan.obstacles).append(_describe(group))
            return
        # The step concerns every group. Only a lone node can leave an outdated one blocked.
        risks = [risk for risk in takeover.risks if is_site or risk.group in names or not risk.needs_accept_loss]
        if not self._propose(Step(takeover.action, node=situation.node, risks=tuple(dict.fromkeys((*off, *risks))))):
            plan.obstacles.append(_with_last_resort(msg("recover.still_no_majority", "there is still no majority")))
