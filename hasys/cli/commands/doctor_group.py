"""``hasys doctor GROUP``, which answers whether a group would fail over."""

import click

from hasys.api.schema.proofs import ProofOutcome
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed, format_time
from hasys.api.schema.service_state import (
    is_lone_survivor,
    is_serving,
    is_start_pending,
    list_lost_nodes,
    needs_recovery,
)
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.diff import summary_lines
from hasys.cli.commands.doctor import report_findings
from hasys.cli.current_status import fetch_status
from hasys.cli.lazy_group import TableGroup
from hasys.cli.name_completion import GROUP
from hasys.cli.output.cluster_status_tables import NOT_REDUNDANT, format_no_quorum
from hasys.cli.output.drill_report import format_drill_summary, format_overdue_drill
from hasys.cli.output.printing import make_time_formatter, output_option
from hasys.cli.output.proof_report import format_proof_notes, repeats_proof
from hasys.cli.output.status_headline import describe_divergence
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import NotFound
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding
from hasys.v1 import api_pb2 as api


@click.command()
@click.argument("group", type=GROUP)
@output_option("table", "json")
@context_option
@click.pass_context
def check_group(ctx: click.Context, group: str, output: str) -> None:
    """Check whether GROUP would fail over if its Active died now.

    Combines the forecast, the differences between the nodes and the last drill. It changes nothing, and fails if the
    service would stay down. If a group has the name of a subcommand, write group/NAME.
    """

    async def check(cluster: ClusterClient) -> list[Finding]:
        status = await fetch_status(cluster)
        view = next((view for view in status.groups if view.name == group), None)
        if view is None:
            parent = ctx.parent and ctx.parent.command
            hint = parent.suggest_command(group) if isinstance(parent, TableGroup) else ""
            raise NotFound(msg("cli_status.group_not_found", t"Group/{group}: no such group") + hint)
        service = _check_service(view, status)
        if service.state == BAD:
            return [service]
        if not status.cluster.quorum:
            return [service, _check_failover_without_majority(view, status)]
        forecast = await cluster.what_if(api.WhatIfRequest(lost=view.active))
        return [
            service,
            _check_failover(view, forecast, status.cluster),
            _check_differences(view, await cluster.differences(group)),
            *([] if view.seats else [_check_drill(view)]),
        ]

    report_findings(run_with_client(check), output)


def _advise(command: str) -> str:
    return msg("doctor_group.run", t"run '{command}'")


def _check_service(group: api.GroupView, status: api.StatusResponse) -> Finding:
    reason = get_prose(group, "reason")
    if is_start_pending(group):
        return Finding(BAD, "service", reason)
    if not is_serving(group) or not group.active:
        command = "start" if group.stopped else "recover" if needs_recovery(group, status) else "status"
        return Finding(BAD, "service", reason or group.phase, _advise(f"hasys {command} {group.name}"))
    if group.diverged_writes:
        found = describe_divergence(group, format_time)
        return Finding(BAD, "service", found, _advise(f"hasys data quarantine resolve {group.name}"))
    nodes = ", ".join(sorted(node for node, role in group.nodes.items() if role == "Active")) or group.active
    found = msg(
        "placement.phase_on_node", "{group} is {phase} on {node}", group=group.name, phase=group.phase, node=nodes
    )
    return Finding(
        GOOD if group.phase == "Running" else WARN, "service", join_texts("; ", filter(None, (found, reason)))
    )


def _check_failover_without_majority(group: api.GroupView, status: api.StatusResponse) -> Finding:
    if not is_lone_survivor(status):
        return Finding(BAD, "failover", format_no_quorum(status.cluster), _advise("hasys status"))
    names = ", ".join(node.name for node in list_lost_nodes(status))
    found = _describe_outage(group, get_prose(group, "alone") or NOT_REDUNDANT)
    return Finding(BAD, "failover", found, msg("doctor_group.reconnect", t"start or reconnect {names}"))


def _describe_outage(group: api.GroupView, cause: str) -> str:
    return msg(
        "doctor_group.stays_down",
        "if {node} died, the service would stay down: {cause}",
        node=group.active,
        cause=cause,
    )


def _check_failover(group: api.GroupView, response: api.WhatIfResponse, cluster: api.ClusterView) -> Finding:
    forecast = next((each for each in response.groups if each.name == group.name), api.GroupForecast())
    if group.redundant or group.only_differences:
        if group.seats:
            return Finding(
                GOOD, "failover", msg("doctor_group.farm", "the other nodes would take over the clients of a lost node")
            )
        if forecast.target:
            found = msg(
                "doctor_group.target",
                "if {node} died, {target} would take over",
                node=group.active,
                target=forecast.target,
            )
            if expected := format_elapsed(forecast.expected):
                found += "; " + msg("doctor_group.outage", "expected outage: {duration}", duration=expected)
            return Finding(GOOD, "failover", found)
    cause, fix = get_prose(group, "alone") or get_prose(forecast, "reason"), ""
    if group.in_maintenance:
        name = group.name if group.maintenance else group.active
        cause, fix = (
            msg("maintenance.is_on", t"{name} is in maintenance mode"),
            _advise(f"hasys maintenance off {name}"),
        )
    elif group.paused:
        cause, fix = (
            msg("status_view.failover_paused", "automatic failover is paused"),
            _advise(f"hasys maintenance off {group.name} --failover-only"),
        )
    elif group.failover_mode == "Manual":
        cause, fix = (
            msg("status_view.manual_failover", "manual failover only"),
            _advise(f"hasys config set {group.name} failover.mode=Auto"),
        )
    elif cluster.policy == "safe" and "Standby" in group.nodes.values():
        fix = msg(
            "doctor_group.policy_safe",
            "under the policy safe, a failover waits for 'hasys recover'; to make it automatic, add a "
            "witness or see 'hasys cluster policy set --help'",
        )
    return Finding(BAD, "failover", _describe_outage(group, cause), fix)


def _check_differences(group: api.GroupView, response: api.DifferencesResponse) -> Finding:
    advice = _advise(f"hasys doctor diff {group.name}")
    if group.differences:
        return Finding(BAD, "differences", join_texts("; ", get_prose(group, "differences").values()), advice)
    found = join_texts("; ", summary_lines(response)) or msg(
        "doctor_group.harmless", "no difference is known to break the service"
    )
    if group.notable_differences or response.unreported:
        return Finding(WARN, "differences", found, advice)
    return Finding(GOOD, "differences", found)


def _check_drill(group: api.GroupView) -> Finding:
    """Judge the last drill, and the proofs that ``hasys protect`` and earlier moves have left."""
    format_time, advice = make_time_formatter(), _advise(f"hasys doctor drill {group.name}")
    # Without the group's reason, the notes include the failures that it would state.
    notes = (
        format_proof_notes(api.GroupView(name=group.name, proof=group.proof), format_time)
        if group.proof.results
        else []
    )
    outcomes = {result.outcome for result in group.proof.results if result.node != group.active or result.trouble}
    if group.HasField("drill") and not repeats_proof(group):
        notes.append(format_drill_summary(group.drill, format_time))
        outcomes.add(ProofOutcome.FAILED if group.drill.trouble else ProofOutcome.PASSED)
    if not outcomes:
        notes.append(msg("doctor_group.untested", "no test on a Standby is recorded"))
    if group.drill_overdue:
        notes.append(format_overdue_drill(group.name))
    if outcomes == {ProofOutcome.PASSED} and not group.drill_overdue:
        return Finding(GOOD, "drill", join_texts("; ", notes))
    return Finding(BAD if ProofOutcome.FAILED in outcomes else WARN, "drill", join_texts("; ", notes), advice)
