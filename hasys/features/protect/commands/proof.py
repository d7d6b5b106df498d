"""Plan and run the proof with which ``hasys protect`` ends."""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit

import click

from hasys.api.schema.kinds import unwrap_resource
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.comparison.machine import Machine
from hasys.features.protect.steps.guests import proof as guest_proof
from hasys.features.protect.steps.proof.client_request import find_client_files
from hasys.features.protect.steps.proof.monitor import build_monitor, choose_request, try_client
from hasys.features.protect.steps.proof.remote_backends import find_remote_backends, needs_directory
from hasys.features.protect.steps.proof.request_choice import ProofRequest
from hasys.features.protect.workflow.procedures.verification import DRILL, NONE, SWITCHOVER, ProofOptions, ProofPlan
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.guests import AGENT_UNIT
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.node.programs import show_unit
from hasys.resources.drill_behavior import drill_obstacle
from hasys.v1 import objects_pb2 as pb


def proof_options[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    """Add the options ``--url``, ``--client`` and ``--proof``."""
    url = click.option(
        "--url", default="", metavar="URL",
        help="A page that needs the whole application, to judge the proof. Default: hasys looks for one.",
    )  # fmt: skip
    client = click.option(
        "--client", default="", metavar="COMMAND",
        help="A shell command that sends a request to $HASYS_ADDRESS with the application's client, instead of --url.",
    )  # fmt: skip
    proof = click.option(
        "--proof", type=click.Choice((DRILL, SWITCHOVER, NONE)),
        help="How to test the Standby at the end. Default: a drill that does not affect the exit status.",
    )  # fmt: skip
    return url(client(proof(command)))


def plan_proof(
    group: str, objects: Sequence[pb.Object], units: Iterable[str], listeners: Sequence[Listener],
    options: ProofOptions, report: ProposalReport,
) -> ProofPlan | None:  # fmt: skip
    """Choose the request, and print the plan. The units must be running on this machine."""
    running = {unit: show_unit(unit) for unit in units}
    request = choose_request(running, listeners, objects, options.url) if options.url else None
    if options.client:
        request = try_client(group, running, objects, options.client)
        report.warn(
            msg(
                "proof.client_is_public",
                "--client will run as root every five minutes, and every viewer of the group can read it, so it must "
                "take any password from a file in /etc",
            )
        )
        for path in find_client_files(options.client, Machine())[1]:
            report.warn(
                msg(
                    "proof.client_file_not_copied",
                    "--client names {path}, which hasys does not copy to the other nodes for it; if the command reads "
                    "that file, move it to /etc",
                    path=path,
                )
            )
    if request is None and options.method != NONE:
        with warn_of_errors(report):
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


def plan_guest_proof(
    group: str, guest: str, options: ProofOptions, report: ProposalReport, *, has_agent: bool
) -> ProofPlan | None:
    """Print the plan for a guest. Only its agent can show that it has booted."""
    if not has_agent:
        if options.method in (DRILL, SWITCHOVER):
            raise Refused(msg("guest.proof_needs_agent", "a proof needs the QEMU guest agent, which does not answer"))
        return None
    monitor = guest_proof.build_monitor(group, guest, automatic=options.method in ("", DRILL))
    return _announce(ProofPlan(monitor, options, _describe_guest_coverage()), report)


def _describe_guest_coverage() -> str:
    return msg("proof.covers_guest", "It shows that the guest boots until its agent answers, and tests no application.")


def plan_repetition(
    stored: pb.Monitor, objects: Sequence[pb.Object], options: ProofOptions, report: ProposalReport
) -> ProofPlan:
    """Print the plan for a proof with the group's existing monitor, which the user may have edited."""
    monitor = pb.Monitor(metadata=stored.metadata, spec=stored.spec)
    monitor.metadata.ClearField("resource_version")
    if options.method in (DRILL, NONE):
        monitor.spec.proof.automatic = options.method == DRILL
    if AGENT_UNIT in stored.spec.proof.reaches:
        return _announce(ProofPlan(monitor, options, _describe_guest_coverage()), report)
    check, units = stored.spec.http, [obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")]
    status, reaches = min(check.statuses, default=200), tuple(stored.spec.proof.reaches)
    request = ProofRequest(check.url, status, check.contains, reaches, is_static=False) if check.url else None
    if stored.spec.HasField("script") and reaches:
        request = ProofRequest("", 0, "", reaches, is_static=False, command=shlex.join(stored.spec.script.command))
    obstacle = _find_drill_obstacle(objects, {}, None) or _find_lookup_obstacle(units, request)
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
def warn_of_errors(report: ProposalReport) -> Iterator[None]:
    """Keep an unusual configuration from preventing the protection itself."""
    try:
        yield
    except (OSError, ValueError) as error:
        report.warn(msg("proof.inspection_failed", t"the inspection for the proof is incomplete: {error}"))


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
    return _find_lookup_obstacle(tuple(units), request)


def _find_lookup_obstacle(units: Sequence[str], request: ProofRequest | None) -> str:
    """A client logs in, unlike the other checks, and the sandbox has neither a network nor nslcd, sssd or winbind."""
    if request is not None and request.command and needs_directory(units):
        return msg(
            "proof.directory_service", "the application looks up users in a directory service, which a drill cannot ask"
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
            "Without a request (--client or --url), it shows only that the group starts and passes its monitors.",
        )
    text: str = msg("proof.covers_client", "The check is a request by the application's client.")
    if not request.command:
        text = msg(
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
            "It was not seen to reach {units}, of which only the start is tested; --url or --client selects "
            "another request.",
            units=", ".join(others),
        )
    return text
