"""Plan and run the proof with which ``hasys protect`` ends."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

import click

from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.proofs import ProofOutcome
from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import CommandFunction
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate, warn
from hasys.features.protect.commands import proposal
from hasys.features.protect.steps.proof.monitor import build_monitor, choose_request
from hasys.features.protect.steps.proof.remote_backends import find_remote_backends
from hasys.features.protect.steps.proof.request_choice import ProofRequest
from hasys.features.protect.steps.proof.risky_settings import find_risks
from hasys.features.protect.workflow import proof as workflow
from hasys.features.protect.workflow.protect import REDUNDANCY_TIMEOUT_SECONDS, read_claims
from hasys.model import cluster_level
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.node.programs import show_unit
from hasys.resources.drill_behavior import drill_obstacle
from hasys.v1 import objects_pb2 as pb

DRILL, SWITCHOVER, NONE = "drill", "switchover", "none"


@dataclass(frozen=True, slots=True)
class ProofOptions:
    """The options ``--url`` and ``--proof``, which are empty unless the user has given them."""

    url: str = ""
    method: str = ""
    may_ask: bool = False


@dataclass(frozen=True, slots=True)
class ProofPlan:
    """How a group will be proven."""

    monitor: pb.Monitor
    options: ProofOptions
    coverage: str
    """The sentences that say what a pass shows."""
    drill_obstacle: str = ""


def proof_options(command: CommandFunction) -> CommandFunction:
    """Add the options ``--url`` and ``--proof``."""
    url = click.option(
        "--url", default="", metavar="URL",
        help="A page that needs the whole application, to judge the proof. Default: hasys looks for one.",
    )  # fmt: skip
    proof = click.option(
        "--proof", type=click.Choice((DRILL, SWITCHOVER, NONE)),
        help="How to test the Standby at the end. Default: a drill that does not affect the exit status.",
    )  # fmt: skip
    return url(proof(command))


def plan_proof(
    group: str, objects: Sequence[pb.Object], units: Iterable[str], listeners: Sequence[Listener],
    options: ProofOptions, report: ProposalReport,
) -> ProofPlan | None:  # fmt: skip
    """Warn of risky settings, choose the request, and print the plan. The units must be running on this machine."""
    running = {unit: show_unit(unit) for unit in units}
    with _warn_of_errors(report):
        for risk in find_risks(running, objects):
            report.warn(concat(risk.problem, "; ", risk.fix))
    if run_with_client(read_claims).level < cluster_level.APPLICATIONS:
        if options.url or options.method in (DRILL, SWITCHOVER):
            feature = msg("feature.proof", "a proof")
            raise Refused(cluster_level.upgrade_required_message(feature, cluster_level.APPLICATIONS))
        return None
    request = choose_request(running, listeners, objects, options.url) if options.url else None
    if request is None and options.method != NONE:
        with _warn_of_errors(report):
            request = choose_request(running, listeners, objects, "")
    if urlsplit(options.url).query:
        report.warn(
            msg("proof.url_is_public", "every viewer of the group can read --url, so it must contain no secret")
        )
    obstacle = _find_drill_obstacle(objects, running, request)
    monitor = build_monitor(group, objects, request, automatic=options.method in ("", DRILL) and not obstacle)
    if monitor is None:
        return None
    return _announce(ProofPlan(monitor, options, describe_coverage(request, list(running)), obstacle), report)


def plan_repetition(
    stored: pb.Monitor, objects: Sequence[pb.Object], options: ProofOptions, report: ProposalReport
) -> ProofPlan:
    """Print the plan for a proof with the group's existing monitor, which the user may have edited."""
    monitor = pb.Monitor(metadata=stored.metadata, spec=stored.spec)
    monitor.metadata.ClearField("resource_version")
    if options.method in (DRILL, NONE):
        monitor.spec.proof.automatic = options.method == DRILL
    check, units = stored.spec.http, [obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")]
    status, reaches = min(check.statuses, default=200), tuple(stored.spec.proof.reaches)
    request = ProofRequest(check.url, status, check.contains, reaches, is_static=False) if check.url else None
    obstacle = _find_drill_obstacle(objects, {}, None)
    return _announce(ProofPlan(monitor, options, describe_coverage(request, units), obstacle), report)


def _announce(plan: ProofPlan, report: ProposalReport) -> ProofPlan:
    if plan.drill_obstacle and plan.options.method == DRILL:
        raise Refused(
            msg(
                "proof.drill_refused",
                "a drill is impossible ({reason}); use --proof switchover",
                reason=plan.drill_obstacle,
            )
        )
    report.proof = _describe_plan(plan)
    print_message(report.proof)
    return plan


@contextmanager
def _warn_of_errors(report: ProposalReport) -> Iterator[None]:
    """Keep an unusual configuration from preventing the protection itself."""
    try:
        yield
    except (OSError, ValueError) as error:
        report.warn(msg("proof.inspection_failed", "the inspection for the proof is incomplete: {error}", error=error))


def _find_drill_obstacle(
    objects: Sequence[pb.Object], units: Mapping[str, UnitStatus], request: ProofRequest | None
) -> str:
    for resource in map(unwrap_resource, objects):
        if resource is not None and (obstacle := drill_obstacle(resource)):
            return concat(resource.metadata.name, ": ", obstacle)
    if remote := find_remote_backends(units.values(), include_closed=request is not None and not request.is_static):
        return msg(
            "proof.remote_backend", "the application uses {address}, and a drill has no network", address=remote[0]
        )
    return ""


def _describe_plan(plan: ProofPlan) -> str:
    if plan.options.method == NONE:
        return msg("proof.plan_none", "Proof: none.")
    if plan.options.method == SWITCHOVER:
        method = msg("proof.plan_switchover", "Proof: a switchover to the Standby, which is undone if the check fails.")
    elif plan.drill_obstacle:
        method = msg(
            "proof.plan_no_drill", "Proof: only with --proof switchover, because a drill is impossible ({reason}).",
            reason=plan.drill_obstacle,
        )  # fmt: skip
    else:
        method = msg("proof.plan_drill", "Proof: a drill on the Standby, without an outage.")
    return concat(method, " ", plan.coverage)


def describe_coverage(request: ProofRequest | None, units: Sequence[str]) -> str:
    """Say what a passed proof shows, and what it does not."""
    if request is None:
        return msg(
            "proof.covers_start",
            "Without a request (--url), it shows only that the group starts and passes its monitors.",
        )
    text: str = msg(
        "proof.covers_url",
        "The check is {url} (status {answer}).",
        url=request.url,
        answer=f'{request.status}, "{request.contains}"' if request.contains else request.status,
    )
    if len(request.reaches) > 1:
        text += " " + msg("proof.covers_units", "It passes through {units}.", units=", ".join(request.reaches))
    elif request.is_static:
        text += " " + msg("proof.covers_static", "That is a static page.")
    if len(units) > 1 and (others := [unit for unit in units if unit not in request.reaches]):
        text += " " + msg(
            "proof.misses_units",
            "It was not seen to reach {units}, of which only the start is tested; --url selects another page.",
            units=", ".join(others),
        )
    return text


def run_proof(plan: ProofPlan | None, timeout: float) -> str:
    """Prove the running group, and print the result.

    Return the error with which the command must end, or "". Only a proof that the user has asked for can be an error.
    """
    if plan is None:
        return ""
    try:
        run_with_client(lambda cluster: cluster.apply([pb.Object(monitor=plan.monitor)]))
        problem = "" if plan.options.method == NONE else _prove(plan, timeout)
    except HasysError as error:
        problem = msg("proof.inconclusive", "the proof is inconclusive: {cause}", cause=error)
    except KeyboardInterrupt:
        warn(msg("proof.interrupted", "the group is protected; only its proof was interrupted"))
        raise
    if problem and not plan.options.method:
        warn(problem)
        return ""
    return problem


def _prove(plan: ProofPlan, timeout: float) -> str:
    """Return why the group is not proven, or ""."""
    monitor, method, group = plan.monitor, plan.options.method, plan.monitor.metadata.group
    if cause := run_with_client(lambda cluster: workflow.wait_for_answer(cluster, monitor, timeout)):
        return msg(
            "proof.answer_changed",
            "the check of the proof fails on the Active ({cause}); test the application at its virtual IP, and if only "
            "the page has changed, run 'hasys protect --group {group} --url URL'",
            cause=cause, group=group,
        )  # fmt: skip
    sync_timeout = timeout if method else REDUNDANCY_TIMEOUT_SECONDS
    if not (node := run_with_client(lambda cluster: workflow.wait_for_standby(cluster, group, sync_timeout))):
        if monitor.spec.proof.automatic:
            return msg(
                "proof.deferred",
                "the proof runs by itself once a Standby is in sync; 'hasys status {group}' shows the result",
                group=group,
            )  # fmt: skip
        return _advise_switchover(group)
    if method != SWITCHOVER and not plan.drill_obstacle:
        print_message(msg("proof.drilling", "proving {group} on {node} with a drill", group=group, node=node))
        result = run_with_client(lambda cluster: workflow.prove_by_drill(cluster, monitor, node, timeout))
    elif method == SWITCHOVER or _agrees_to_switchover(plan.options, node):
        print_message(msg("proof.moving", "proving {group} with a switchover to {node}", group=group, node=node))
        result = run_with_client(
            lambda cluster: workflow.prove_by_switchover(cluster, monitor, node, timeout, print_message)
        )
    else:
        return _advise_switchover(group)
    cause = get_prose(result, "trouble")
    if result.outcome == ProofOutcome.PASSED:
        print_message(concat(msg("proof.passed", "The proof passed on {node}.", node=node), " ", plan.coverage))
        return ""
    if result.outcome == ProofOutcome.FAILED:
        return msg("proof.failed_on", "the proof on {node} failed: {cause}", node=node, cause=cause)
    summary = msg("proof.inconclusive_on", "the proof on {node} is inconclusive: {cause}", node=node, cause=cause)
    return concat(summary, "\n", _advise_switchover(group))


def _agrees_to_switchover(options: ProofOptions, node: str) -> bool:
    question = msg(
        "proof.confirm_switchover",
        "Prove it now with a switchover to {node}? Clients are disconnected briefly.",
        node=node,
    )
    with suppress(click.Abort):
        return options.may_ask and proposal.can_prompt() and click.confirm(translate(question), default=False)
    return False


def _advise_switchover(group: str) -> str:
    return msg(
        "proof.advise_switchover", "{group} is not proven; at a quiet time, run 'hasys switchover {group}'", group=group
    )
