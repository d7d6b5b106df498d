"""Diagnose data that two sides have changed separately. Only the operator can choose a side. There is no I/O."""

from dataclasses import replace

from hasys.api.schema.competing_survivors import describe_data_times
from hasys.model.coded_messages import msg
from hasys.node.recovery.plan import (
    SERVING_PHASES,
    Action,
    DisconnectedVolume,
    Plan,
    Request,
    Risk,
    RiskKind,
    Step,
    describe_incomplete_data,
    list_incomplete_replicas,
)
from hasys.v1 import api_pb2 as api


def diagnose_sites(
    status: api.StatusResponse, rival_status: api.StatusResponse | None, request: Request, plan: Plan
) -> None:
    """Plan for a site that has a majority, while another site, or another survivor of this one, serves too."""
    sites = {node.name: node.site for node in status.nodes}
    own, rival = status.cluster.home, sites.get(status.cluster.rival)
    servers = sorted(node.name for node in status.nodes if node.role != "Witness")
    sides = [[name for name in servers if sites[name] == site] or [status.cluster.rival] for site in (own, rival)]
    first, second = sorted([[status.cluster.leader], [status.cluster.rival]] if own == rival else sides)
    plan.findings.append(
        msg(
            "recover.sites_diverged",
            "the cluster has split into two sides, each with its own data: one with {first}, and one with {second}",
            first=", ".join(first),
            second=", ".join(second),
        )
    )
    plan.findings += describe_data_times(status) if own == rival else []
    if (request.node in first) == (request.node in second):
        plan.obstacles.append(_ask_for_choice("hasys recover", first[0], second[0]))
        return
    losers = second if request.node in first else first
    text = msg(
        "recover.site_loss",
        "All groups: what clients wrote on {names} since the split WILL BE MISSING from the service. Afterward, "
        "'hasys data quarantine list' there shows what was kept, and 'hasys data restore GROUP --quarantine ID' puts "
        "it back. The groups on the side of {node} may restart once.",
        names=", ".join(losers),
        node=request.node,
    )
    risks = [Risk(RiskKind.DATA_LOSS, "", losers[0], text)]
    if rival_status is not None:
        kept, lost = (rival_status, status) if status.cluster.leader in losers else (status, rival_status)
        for group in _list_interrupted_groups(kept, lost):
            if request.node in list_incomplete_replicas(group):
                plan.obstacles.append(_refuse_side(group.name, request.node, losers[0]))
            risks.append(_interruption(group.name, request.node, losers[0]))
    if not plan.obstacles:
        plan.steps.append(Step(Action.YIELD_SITE, node=losers[0], risks=tuple(risks)))


def _list_interrupted_groups(kept: api.StatusResponse, lost: api.StatusResponse) -> list[api.GroupView]:
    """Return the kept side's view of the groups that serve only on the other side."""
    views = {group.name: group for group in kept.groups}
    serving = (views.get(g.name) or api.GroupView(name=g.name) for g in lost.groups if g.phase in SERVING_PHASES)
    return [group for group in serving if group.phase not in SERVING_PHASES]


def _interruption(group: str, chosen: str, loser: str) -> Risk:
    text = msg(
        "recover.runs_only_on_loser",
        "{group} is running only on {names}. It stops there, and is down until it has started on {node}.",
        group=group,
        names=loser,
        node=chosen,
    )
    return Risk(RiskKind.DATA_LOSS, group, loser, text)


def _refuse_side(group: str, chosen: str, loser: str) -> str:
    """The loser could not take the group back either, until the last-node mode of the chosen side has ended."""
    return msg(
        "recover.side_cannot_serve",
        "{group} would stay down: {cause}. To keep the side on which it runs, run 'hasys recover --to {node}'. To "
        "give that side up anyway, run 'hasys cluster site yield {node}'",
        group=group,
        cause=describe_incomplete_data(chosen),
        node=loser,
    )


def diagnose_volume(volume: DisconnectedVolume, active: str, request: Request, plan: Plan) -> bool:
    """Return whether the volume decides the next step of its group. ``active`` is the node that serves, or ""."""
    group, name, chosen = volume.group, volume.name, request.node
    finding = msg(
        "recover.volume_disconnected", "{group}: the volume {volume} is no longer replicated", group=group, volume=name
    )
    if active and not (request.group or chosen):  # An operator may have disconnected it on purpose.
        hint = msg("recover.name_group", t"to repair that, run 'hasys recover {group}'")
        plan.findings.append(finding + "; " + hint)
        return False
    plan.findings.append(finding)
    connect = Step(Action.CONNECT_VOLUME, group, volume=name)
    if len(volume.nodes) == 1:  # DRBD lets a replica serve while it waits for its peer.
        text = msg(
            "recover.volume_unknown_loss",
            "{group}: if the other server has written to {volume} since replication stopped, those writes will be "
            "missing.",
            group=group,
            volume=name,
        )
        node = volume.nodes[0]
        connect = replace(connect, node=node, risks=(Risk(RiskKind.UNKNOWN_LOSS, group, node, text),))
    if connect not in request.tried:  # Only the attempt shows whether both sides have written.
        plan.steps.append(connect)
    elif len(volume.nodes) != 2:
        return False
    elif chosen not in volume.nodes:
        plan.obstacles.append(_ask_for_choice(f"hasys recover {group}", *volume.nodes))
    elif active not in ("", chosen):
        plan.obstacles.append(
            msg(
                "recover.volume_in_use",
                "{group} is running with the data of {active}; to use that of {node} instead, run 'hasys stop {group}' "
                "and then 'hasys recover {group} --to {node}'",
                group=group,
                active=active,
                node=chosen,
            )
        )
    elif (resolve := _resolve(volume, chosen)) in request.tried:
        plan.obstacles.append(finding)
    else:
        plan.steps.append(resolve)
    return True


def _resolve(volume: DisconnectedVolume, chosen: str) -> Step:
    victim = next(node for node in volume.nodes if node != chosen)
    text = msg(
        "recover.volume_loss",
        "{group}: what was written to {volume} only on {victim} WILL BE MISSING from the service. It stays in an image "
        "on {victim}, which needs free space for the whole volume.",
        group=volume.group,
        volume=volume.name,
        victim=victim,
    )
    risk = Risk(RiskKind.DATA_LOSS, volume.group, chosen, text)
    return Step(Action.RESOLVE_VOLUME, volume.group, victim, volume=volume.name, risks=(risk,))


def _ask_for_choice(command: str, first: str, second: str) -> str:
    return msg(
        "recover.choose_side",
        t"the data of the two sides cannot be merged, so choose the one to keep: run '{command} --to {first}' or "
        t"'{command} --to {second}'",
    )
