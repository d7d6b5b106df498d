"""The scheduled jobs in the proposal of ``hasys protect``."""

import re
import sys
from collections.abc import Sequence
from dataclasses import replace

import click

from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate
from hasys.features.protect.commands.request import Request
from hasys.features.protect.steps.services.generated.offers import list_offers
from hasys.features.protect.steps.services.job_search import find_jobs, scope_of
from hasys.features.protect.workflow.jobs import split_jobs
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.crontab import mask_secrets
from hasys.model.errors import Refused
from hasys.model.scheduled_jobs import Job, JobPlan


def separate_added_jobs(units: Sequence[str], paths: Sequence[str]) -> tuple[list[str], list[str], list[str]]:
    """Return the services, the paths and the jobs that the command line names for a new group."""
    (services, timers), (others, files) = split_jobs(units), split_jobs(paths)
    if timers and not services:
        raise Refused(
            msg(
                "jobs.group_required",
                "{name} is a scheduled job; name its service too, or an existing group with --group",
                name=timers[0],
            )
        )
    return services, others, timers + files


def plan_jobs(request: Request, directories: Sequence[str]) -> Request:
    """Return the request with the jobs of a group that replicates ``directories``."""
    scope = scope_of(request.profile, directories)
    plan = find_jobs(scope, request.added_jobs, request.skipped_jobs, group=request.group)
    offered = filter(None, map(list_offers().get, request.profile.units))
    replaced = {mask_secrets(start.line.command) for offer in offered for start in offer.starts}
    plan = replace(plan, left=tuple(job for job in plan.left if job.summary not in replaced))
    return replace(request, jobs=plan)


def print_jobs(plan: JobPlan, report: ProposalReport) -> None:
    """Print the jobs that the group gets, and the administrator's jobs that it leaves."""
    for name in plan.names:
        report.jobs[name] = join_texts("; ", (_describe(job) for job in plan.taken if job.name == name))
    for jobs, heading in (
        (plan.taken, msg("jobs.heading_taken", "These jobs will run on the Active only (--skip NAME leaves one):")),
        (plan.left, msg("jobs.heading_left", "These jobs stay on this server (--path NAME adds one):")),
    ):
        if jobs:
            print_message(heading)
        for job in jobs:
            click.echo(f"  {job.name}  {translate(_describe(job, has_arguments=sys.stdout.isatty()))}")


def _describe(job: Job, *, has_arguments: bool = False) -> str:
    """Only a terminal gets the arguments, which can be secret in any form. Other output may enter the history."""
    command = job.summary if has_arguments else re.split(r"[\s=]", job.summary)[0]
    text = " ".join(filter(None, (job.schedule, command)))
    return concat(text, " (", job.reason, ")") if job.reason else text
