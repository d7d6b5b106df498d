"""The ``hasys postgresql upgrade`` command."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import DATABASE
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.model.major_upgrade_steps import Step, StepRequest
from hasys.workflows.postgresql import upgrade as workflow
from hasys.workflows.postgresql.upgrade import Target


@click.command(short_help="Upgrade to a newer major version, or roll back.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--to", "version", type=click.IntRange(14, 99), metavar="VERSION", help="The new major version.")
@click.option("--rehearse", is_flag=True, help="Only check the nodes and upgrade a temporary copy.")
@click.option("--skip-rehearsal", is_flag=True, help="Do not upgrade a temporary copy first.")
@click.option("--copy", is_flag=True,
              help="Copy the primary's data files instead of linking them. Writes stop for longer.")  # fmt: skip
@click.option("--data-directory", default="", metavar="PATH",
              help="The new data directory on every node. Default: the old path with the new version.")  # fmt: skip
@click.option("--accept-slot-loss", is_flag=True, help="Upgrade even if logical replication slots are lost.")
@click.option("--undo", "rollback", is_flag=True, help="Return to the previous version and its data.")
@click.option("--finish", is_flag=True, help="Delete the previous version's data, which rules out a rollback.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@context_option
@multi_step(on_hangup="finish")
def upgrade(
    name: str,
    version: int | None,
    rehearse: bool,
    skip_rehearsal: bool,
    copy: bool,
    data_directory: str,
    accept_slot_loss: bool,
    rollback: bool,
    finish: bool,
    yes: bool,
) -> None:
    """Upgrade the database of GROUP to a newer major version (administrators only).

    Install the new version on every node first. The command checks the nodes and rehearses the upgrade on a copy. It
    then stops the primary, runs pg_upgrade, and starts the new version, which the standbys clone.

    The old version's data is kept until --finish. --undo returns to that data as it was at the upgrade, and moves
    the new version, with all writes since then, to the quarantine.
    """
    has_upgrade_options = rehearse or skip_rehearsal or copy or data_directory or accept_slot_loss
    if (version is not None) + rollback + finish != 1 or (version is None and has_upgrade_options):
        raise click.UsageError(
            msg("cli_upgrade.choose_action", "use either --to VERSION with its options, --undo or --finish")
        )
    if rehearse and skip_rehearsal:
        raise click.UsageError(
            msg("cli_upgrade.rehearsal_conflict", "--rehearse and --skip-rehearsal exclude each other")
        )
    if data_directory and (not data_directory.startswith("/") or ".." in data_directory.split("/")):
        raise click.UsageError(msg("cli_upgrade.relative_directory", "--data-directory needs an absolute path"))
    target = run_with_client(lambda cluster: workflow.find_target(cluster, name))
    if version is None:
        (_roll_back if rollback else _finish)(target, yes=yes)
    elif version == target.major_version:
        echo(msg("cli_upgrade.already", t"{name} already uses PostgreSQL {version}"))
        if target.change.previous_cluster and not rehearse:
            _complete(target)
    else:
        request = StepRequest(Step.CHECK, version, data_directory, copy, accept_slot_loss)
        request = workflow.plan_upgrade(target, request)
        _check(target, request, skip_rehearsal=skip_rehearsal)
        if not rehearse:
            _upgrade(target, request, yes=yes)


def _check(target: Target, request: StepRequest, *, skip_rehearsal: bool) -> None:
    nodes = ", ".join(target.states)
    echo(msg("cli_upgrade.checking", "checking PostgreSQL {version} on {names}", version=request.version, names=nodes))
    _print_notes(run_with_client(lambda cluster: workflow.check(cluster, target, request)))
    if skip_rehearsal:
        return
    node = workflow.choose_rehearsal_node(target)
    echo(msg("cli_upgrade.rehearsing", t"rehearsing the upgrade on a copy of the replica on {node}"))
    seconds = run_with_client(lambda cluster: workflow.rehearse(cluster, target, request))
    if request.copy:
        echo(
            msg(
                "cli_upgrade.rehearsed_copy",
                t"the rehearsal succeeded; pg_upgrade took {seconds:.1f} s and copied the data files",
            )
        )
    else:
        echo(msg("cli_upgrade.rehearsed", t"the rehearsal succeeded; pg_upgrade took {seconds:.1f} s"))


def _upgrade(target: Target, request: StepRequest, *, yes: bool) -> None:
    question = msg(
        "cli_upgrade.confirm",
        t"Upgrade {target.name} to PostgreSQL {request.version}? The database is unavailable while pg_upgrade runs.",
    )
    _confirm(question, yes=yes)
    advice = msg(
        "cli_upgrade.interrupted",
        "a step that has begun continues on its node; run this command again to complete the upgrade",
    )
    with _advice_on_interrupt(advice):
        seconds = run_with_client(lambda cluster: workflow.upgrade(cluster, target, request, echo))
        echo(
            msg(
                "cli_upgrade.upgraded",
                t"{target.name} runs PostgreSQL {request.version}; it was unavailable for {seconds:.1f} s",
            )
        )
        _complete(run_with_client(lambda cluster: workflow.find_target(cluster, target.name)))


def _complete(target: Target) -> None:
    """Wait for the statistics of an upgraded database, and say what is left to do."""
    echo(msg("cli_upgrade.analyzing", "collecting planner statistics while the database serves clients"))
    _print_notes(run_with_client(lambda cluster: workflow.analyze(cluster, target)))
    _print_follow_up(target, target.change.cluster)
    echo(
        msg(
            "cli_upgrade.next_steps",
            "take a new backup and test your applications; then run 'hasys postgresql upgrade {name} --finish', or "
            "return to {old} with --undo",
            name=target.name,
            old=target.change.previous_cluster,
        )
    )


def _roll_back(target: Target, *, yes: bool) -> None:
    if run_with_client(lambda cluster: workflow.resume_rollback(cluster, target, echo)):
        return
    node = run_with_client(lambda cluster: workflow.plan_rollback(cluster, target))
    old, new = target.change.previous_cluster, target.change.cluster
    question = msg(
        "cli_upgrade.confirm_rollback",
        "Restart {group} on {node} with {old}? The database then lacks all writes since the upgrade. They are kept in "
        "the quarantine.",
        group=target.group,
        node=node,
        old=old,
    )
    _confirm(question, yes=yes)
    advice = msg(
        "cli_upgrade.rollback_interrupted",
        t"{target.group} may be stopped; run this command again, and then 'hasys start {target.group}' if it still is",
    )
    with _advice_on_interrupt(advice):
        run_with_client(lambda cluster: workflow.roll_back(cluster, target, node, echo))
    echo(
        msg(
            "cli_upgrade.rolled_back",
            "{name} runs {old} on {node}; 'hasys data quarantine list' on {former} shows {new} with the writes since "
            "the upgrade",
            name=target.name,
            old=old,
            node=node,
            former=target.primary,
            new=new,
        )
    )
    _print_follow_up(target, old)


def _finish(target: Target, *, yes: bool) -> None:
    workflow.require_reversible(target)
    workflow.require_healthy(target)
    old = target.change.previous_cluster
    question = msg(
        "cli_upgrade.confirm_finish",
        "Delete the data directory and the configuration of {old} on {names}? A rollback is then impossible.",
        old=old,
        names=", ".join(target.states),
    )
    _confirm(question, yes=yes)
    _print_notes(run_with_client(lambda cluster: workflow.finish(cluster, target)))
    echo(msg("cli_upgrade.finished", t"the upgrade is finished; {target.name} no longer needs {old}"))


def _print_follow_up(target: Target, cluster: str) -> None:
    if target.standbys:
        echo(msg("cli_upgrade.redundancy", t"'hasys status' shows when {target.group} is redundant again"))
    if not target.database.group.spec.module.name:
        echo(
            msg(
                "cli_upgrade.manifest",
                t"if you keep a manifest of {target.group}, change its spec.cluster to {cluster}",
            )
        )


def _print_notes(notes: Iterable[str]) -> None:
    for note in notes:
        echo(msg("cli_upgrade.note", "note: {message}", message=note))


def _confirm(question: str, *, yes: bool) -> None:
    if not yes:
        click.confirm(translate(question, err=True), abort=True, err=True)


@contextmanager
def _advice_on_interrupt(advice: str) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        echo(advice, err=True)
        raise
