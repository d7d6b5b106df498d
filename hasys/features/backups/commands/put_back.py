"""``hasys data restore --quarantine``: put quarantined data back into service."""

from collections.abc import Sequence

import click

from hasys.api.schema.protobuf_time_conversion import now
from hasys.cli.cluster_connection import run_even_alone, run_with_client
from hasys.cli.interrupts import multi_step
from hasys.cli.output_translation import echo, translate, warn
from hasys.features.backups.workflow.restores.diverged_side import find_side, resolve_put_back
from hasys.features.backups.workflow.restores.execution import GroupRestore
from hasys.features.backups.workflow.restores.planning import Subject, load_subject
from hasys.features.backups.workflow.restores.quarantine import PutBack, format_way_back, plan_put_back
from hasys.model.coded_messages import msg
from hasys.model.data_restore import describe_time
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.progress import Heartbeat


def keep_quarantined(group: str, diverged: Sequence[pb.DivergedWrites], accept_loss: bool, yes: bool) -> None:
    """Put back the entries that hold these diverged writes."""
    subject = run_with_client(lambda cluster: load_subject(cluster, group))
    node, ids = run_with_client(lambda cluster: find_side(cluster, subject, diverged))
    put_back(subject, ids, node, accept_loss=accept_loss, dry_run=False, yes=yes)


def put_back(subject: Subject, ids: Sequence[str], node: str, *, accept_loss: bool, dry_run: bool, yes: bool) -> None:
    """Show both sides, ask, and replace the group's data with these entries."""
    plan = run_even_alone(lambda cluster: plan_put_back(cluster, subject, ids, node, accept_loss=accept_loss))
    _print_plan(plan)
    if dry_run:
        return
    if not yes:
        click.confirm(translate(msg("cli_data_restore.confirm", "Restore?")), abort=True)
    heartbeat = Heartbeat(echo, warn)
    if plan.files is not None:
        job = GroupRestore(plan.files, heartbeat)
        run_even_alone(lambda cluster: heartbeat.during(job.prepare(cluster)))
        with multi_step(on_hangup="finish"):
            _finish(plan, run_even_alone(lambda cluster: heartbeat.during(job.install(cluster))))
    elif (database := plan.database) is not None:
        echo(msg("data_restore.preparing", t"preparing the data on {plan.node}; nothing is changed yet"))
        prepared = run_even_alone(lambda cluster: heartbeat.during(database.prepare(cluster)))
        with multi_step(on_hangup="finish"):
            echo(msg("cli_restore_database.installing", "stopping {group} and replacing its data", group=subject.name))
            run_even_alone(lambda cluster: heartbeat.during(database.install(cluster, prepared)))
            _finish(plan, plan.node)


def _print_plan(plan: PutBack) -> None:
    echo(msg("cli_put_back.heading", t"From the quarantine of {plan.node}:"))
    for part in plan.parts:
        echo(
            msg(
                "cli_put_back.part",
                "  {names}: the data of {time} (entry {id}, quarantined at {created})",
                names=", ".join(part.names),
                time=describe_time(part.changed),
                id=part.entry.id,
                created=describe_time(part.entry.created),
            )
        )
    echo(
        msg(
            "cli_put_back.present",
            "This replaces the present data, of {time}. Every write that the quarantined data lacks leaves the "
            "service; nothing is merged. {group} is stopped, its present data is kept in the quarantine of {node}, and "
            "it starts there.",
            time=describe_time(now().seconds),
            group=plan.subject.name,
            node=plan.node,
        )
    )
    for warning in plan.warnings:
        warn(msg("cli_member.warning", "warning: {message}", message=warning))


def _finish(plan: PutBack, node: str) -> None:
    try:
        run_even_alone(lambda cluster: resolve_put_back(cluster, plan))
    except HasysError as error:
        warn(
            msg(
                "cli_put_back.choice_unrecorded",
                "your choice was not recorded ({error}); run 'hasys data quarantine resolve {group} --keep current'",
                error=error,
                group=plan.subject.name,
            )
        )
    echo(
        msg(
            "cli_put_back.done",
            "{group} runs on {node} with the data from the quarantine; to return to the previous data, run '{command}'",
            group=plan.subject.name,
            node=node,
            command=run_even_alone(lambda cluster: format_way_back(cluster, plan)),
        )
    )
