"""Turn the arguments of ``hasys protect`` into the units of an application."""

import shlex
from collections.abc import Iterator, Sequence
from functools import cache

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output_translation import translate
from hasys.features.protect.commands import proposal
from hasys.features.protect.steps.services import discovery, inspection
from hasys.features.protect.steps.services.generated import offers
from hasys.features.protect.steps.services.module_choice import (
    find_postgresql_directory,
)
from hasys.features.protect.steps.services.service_survey import survey_services
from hasys.features.protect.workflow import protect as workflow
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.unit_status import UnitStatus

_survey_machine = cache(survey_services)
"""The choice of an application and its discovery share one survey, which takes seconds."""


def list_applications(skipped: Sequence[str] = ()) -> list[discovery.ApplicationSummary]:
    """Return the unprotected applications of this machine."""
    protected = run_with_client(workflow.read_claims).units
    return discovery.list_applications(_survey_machine(), find_skipped_units(skipped), protected)


def choose_application(skipped: Sequence[str], *, may_ask: bool) -> discovery.ApplicationSummary:
    """Return this machine's only application, or the one that the user chooses."""
    applications = list_applications(skipped)
    if len(applications) == 1:
        return applications[0]
    if not applications:
        _refuse_local_servers(skipped)
    proposal.print_applications(applications)
    if not (applications and may_ask and proposal.can_prompt()):
        raise click.UsageError(msg("protect.unit_required", "name the service; 'hasys protect --list' lists them"))
    question = translate(msg("protect.application_prompt", "Number of the application to protect"))
    number: int = click.prompt(question, type=click.IntRange(1, len(applications)))
    return applications[number - 1]


def _refuse_local_servers(skipped: Sequence[str]) -> None:
    """Explain why a server such as a newly installed database, which listens on loopback, is not proposed."""
    known = {*find_skipped_units(skipped), *run_with_client(workflow.read_claims).units}
    if names := discovery.find_unlinked_servers(_survey_machine().graph, known):
        raise click.UsageError(
            msg(
                "protect.only_local_servers",
                "found no application that is open to the network. These services accept only local clients: {names}. "
                "To protect one, name it, as in '{command}'",
                names=", ".join(names),
                command=shlex.join(["hasys", "protect", names[0]]),
            )
        )


def find_skipped_units(skipped: Sequence[str]) -> set[str]:
    """Return the services among the arguments of ``--skip``. A wrapper or socket unit stands for its services."""
    names = (name for name in skipped if "/" not in name and not name.endswith(".timer"))
    statuses = [status for name in names for status in offers.resolve(name) or [inspection.resolve_unit(name)]]
    parts = (name for status in statuses if status["SubState"] == "exited" for name in status.get_list("ConsistsOf"))
    return {*(status["Id"] for status in statuses), *parts}


def is_scripted_service(names: Sequence[str], *, asks: bool) -> bool:
    """Return whether one service is named and nobody confirms the plan.

    Scripts protect the services of a stack one by one, and rely on each getting its own group and module. A terminal
    alone does not rule out a script, which inherits that of its user.
    """
    return len(names) == 1 and not (asks and proposal.can_prompt()) and not offers.resolve(names[0])


def find_units(
    names: Sequence[str],
    group: str,
    skipped: Sequence[str],
    claims: workflow.Claims,
    report: ProposalReport,
    *,
    force: bool,
    is_alone: bool = False,
) -> discovery.Application:
    """Return the named units and the rest of their application, in start order. Raises :class:`Refused`."""
    named = {status["Id"]: status for name in names for status in offers.resolve(name) or [_resolve(name, group)]}
    left_out = find_skipped_units(skipped)
    if not (wanted := [status for unit, status in named.items() if unit not in left_out]):
        raise click.UsageError(msg("protect.all_skipped", "--skip leaves no unit to protect"))
    application = discovery.discover(
        wanted,
        left_out,
        claims.units,
        _survey_machine(),
        is_new_group=True,
        follows_links=not is_alone,
    )
    obstacles = application.obstacles
    advice = (*_describe_omitted(application, group), *_describe_other_groups(application, group))
    for line in (*application.warnings, *advice, *(obstacles if force else ())):
        report.warn(line)
    if obstacles and not force:
        report.obstacles += obstacles
        summary = msg("protect.obstacles", "nothing was changed; fix the following, then run this command again")
        raise Refused(concat(summary, *(concat("\n", line) for line in obstacles)))
    return application


def _describe_omitted(application: discovery.Application, group: str) -> Iterator[str]:
    if application.omitted:
        yield msg(
            "protect.units_omitted",
            "only {unit} is protected, so the group will not be redundant. For the whole application, also name "
            "{names}, or add the rest afterwards:\n  {command}",
            unit=", ".join(application.names),
            names=", ".join(application.omitted),
            command=shlex.join(["hasys", "protect", *application.omitted, "--group", group]),
        )
    if application.local_clients:
        yield msg(
            "protect.name_clients",
            "to move the local clients together with {unit}, which needs no change to their settings, run this "
            "instead:\n  {command}",
            unit=application.names[0],
            command=shlex.join(["hasys", "protect", *application.names, *application.local_clients, "--group", group]),
        )


def _describe_other_groups(application: discovery.Application, new_group: str) -> Iterator[str]:
    """Yield a warning if a part of the application is protected, with the command that makes it one group."""
    for link in application.protected_links[:1]:
        unit = link.server if link.server in application.protected else link.client
        group = application.protected[unit]
        others = sorted({*application.protected.values(), new_group} - {group})
        merges = (word for name in others for word in ("--merge", name))
        yield msg(
            "protect.linked_to_group",
            "{reason}, but {unit} is in group {group}, which moves separately. The application works only while the "
            "groups are on one node, so merge them afterwards:\n  {command}",
            reason=link.reason,
            group=group,
            unit=unit,
            command=shlex.join(["hasys", "protect", "--group", group, *merges]),
        )


def _resolve(name: str, group: str) -> UnitStatus:
    candidate = inspection.resolve_unit(name)
    database = find_postgresql_directory(candidate["Id"])
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, candidate["Id"], database=database))
    try:
        status = inspection.find_running_unit(candidate)
    except Refused:
        run_with_client(lambda cluster: workflow.check_no_unfinished_handover(cluster, candidate["Id"]))
        raise
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, status["Id"], group))
    return status
