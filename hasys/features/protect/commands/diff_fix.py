"""The option ``--fix`` of ``hasys doctor diff``, which makes the Standbys equal to the Active."""

from functools import partial

from hasys.api.schema.reasons import redundancy_reason
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.confirmation import confirm_plan
from hasys.cli.interrupts import multi_step
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.features.protect.workflow.preparation import describe_plan
from hasys.features.protect.workflow.repair import Repair, execute_repair, plan_repair, wait_for_comparison
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.model.message_codes import ReasonKind
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.comparison import refresh_comparison
from hasys.workflows.node_calls import reachable_servers
from hasys.workflows.progress import Heartbeat


@multi_step(on_hangup="interrupt")
def fix_differences(group: str, report: ProposalReport, yes: bool, dry_run: bool) -> None:
    """Show the plan for each Standby, and carry it out after a confirmation."""
    refresh = partial(refresh_comparison, is_affected=lambda view: view.name == group, on_message=warn)
    run_with_client(refresh)
    repairs = run_with_client(lambda cluster: _plan(cluster, group, report))
    for repair in repairs:
        for line in describe_plan(repair.plan, repair.needs.source):
            print_message(line)
        for line in repair.plan.findings.warnings:
            report.warn(msg("cli_member.warning", "warning: {message}", message=line))
    if obstacles := [line for repair in repairs for line in repair.plan.findings.obstacles]:
        report.obstacles = obstacles
        report.fixes = [fix for repair in repairs for fix in repair.plan.findings.fixes]
        summary = msg("protect.obstacles", "nothing was changed; fix the following, then run this command again")
        raise Refused(join_texts("\n", (summary, *obstacles)))
    _propose(group, [repair for repair in repairs if repair.plan.steps], report)
    if not report.standby_steps:
        print_message(msg("cli_diff.nothing_to_fix", "there is nothing to install or copy"))
    elif not dry_run:
        if not confirm_plan(yes=yes):
            raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
        for repair in repairs:
            run_with_client(partial(_execute, repair=repair))
        print_message(msg("cli_diff.waiting", "waiting for the next comparison ..."))
        run_with_client(refresh)
        run_with_client(lambda cluster: wait_for_comparison(cluster, group))


async def _execute(cluster: ClusterClient, repair: Repair) -> None:
    heartbeat = Heartbeat(print_message, warn)
    await heartbeat.during(execute_repair(cluster, repair, heartbeat))


def _propose(group: str, repairs: list[Repair], report: ProposalReport) -> None:
    """Fill in the report. Its fingerprint includes the direction, which a failover after the preview reverses."""
    report.standby_steps = {repair.plan.node: list(repair.plan.steps) for repair in repairs}
    report.effects = [
        msg("cli_diff.direction", t"{item.plan.node} is changed to match {item.needs.source}") for item in repairs
    ]
    report.propose(group, ())
    report.seal(f"{item.needs.source} {item.plan.node} {item.plan.fingerprint} {item.copies_jobs}" for item in repairs)


async def _plan(cluster: ClusterClient, group: str, report: ProposalReport) -> list[Repair]:
    comparison = await cluster.differences(group)
    reachable, stored = await reachable_servers(cluster), (await cluster.get("Group", group)).group
    if comparison.active not in reachable:
        raise Refused(
            msg("cli_diff.no_source", t"group {group} has no Active to copy from; see 'hasys status {group}'")
        )
    # After a takeover without a leader, the comparison names the returning node until the leader adopts the group.
    reason = redundancy_reason(view := (await cluster.status(group)).groups[0])
    active = reason.nodes[0] if reason.kind == ReasonKind.TAKEOVER_UNRECORDED else view.active
    if stored.spec.mode != pb.GroupSpec.Farm and active not in ("", comparison.active):
        raise Refused(
            msg(
                "cli_diff.source_outdated",
                "{group} runs on {node}, but the comparison is still based on {source}; try again in a minute",
                group=group,
                node=active,
                source=comparison.active,
            )
        )
    standbys = [node.name for node in stored.spec.nodes if node.name != comparison.active]
    for node in (node for node in standbys if node not in reachable):
        report.warn(msg("cli_diff.node_skipped", t"warning: {node} is not Ready, so it is left out"))
    return [await plan_repair(cluster, comparison, node) for node in standbys if node in reachable]
