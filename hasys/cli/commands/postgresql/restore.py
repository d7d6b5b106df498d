"""The ``hasys postgresql restore`` command."""

import re
import shlex
from dataclasses import replace
from datetime import datetime

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import DATABASE, NODE
from hasys.cli.output.database_restore import describe_restore
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import echo, translate
from hasys.cli.terminal_encoding import decode_argument
from hasys.cli.time_arguments import TimeParam
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable, Unknown
from hasys.model.postgresql_backup_actions import read_only_message
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget, describe_skipped_repository
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql.lookup import find_database
from hasys.workflows.postgresql.restore import Restore, cancel_restores, choose_node, list_reachable_nodes

_LSN = re.compile(r"[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}")


@click.command(short_help="Restore a backup to a point in time.")
@click.argument("group", type=DATABASE)
@click.option("--time", type=TimeParam(future=False), metavar="TIME",
              help="Restore the commits up to this time, such as '2030-01-31 14:05:30', 14:05 or 10m.")  # fmt: skip
@click.option("--name", default="", metavar="NAME", callback=decode_argument,
              help="Restore up to this point of pg_create_restore_point().")  # fmt: skip
@click.option("--lsn", default="", metavar="LSN", help="Restore the WAL before this position.")
@click.option("--latest", is_flag=True, help="Restore all commits, for example to replace damaged files.")
@click.option("--backup", default="", metavar="LABEL", help="Backup to start from. Default: the newest suitable one.")
@click.option("--timeline", type=click.IntRange(1, 2**32 - 1), metavar="NUMBER",
              help="Timeline to follow. Default: the one that was current at the target.")  # fmt: skip
@click.option(
    "--node",
    "node",
    type=NODE,
    default="",
    metavar="NODE",
    help="Node to restore on. Default: the Active.",
)
@click.option("--accept-loss", is_flag=True, help="Restore although no node with an in-sync replica is available.")
@click.option("--dry-run", is_flag=True, help="Recover the backup, report the result, and discard it.")
@click.option("--prepare", is_flag=True,
              help="Recover the backup and report the result. A later restore to the same target uses it.")  # fmt: skip
@click.option("--cancel", is_flag=True, help="Cancel an unfinished restore and delete its files.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@output_option("table", "json")
@context_option
def restore(
    group: str,
    time: datetime | None,
    name: str,
    lsn: str,
    latest: bool,
    backup: str,
    timeline: int | None,
    node: str,
    accept_loss: bool,
    dry_run: bool,
    prepare: bool,
    cancel: bool,
    yes: bool,
    output: str,
) -> None:
    """Restore the database of GROUP to a point in time (administrators only).

    The backup is first recovered beside the running database, which needs free space for one more copy. Only then is
    the group stopped, and started with the restored data. The previous data goes to the quarantine, and the other
    replicas follow. After an interruption, repeat the command with the same target to continue.
    """
    if sum(map(bool, (time, name, lsn, latest, cancel))) != 1:
        raise click.UsageError(
            msg("cli_restore_database.one_target", "give exactly one of --time, --name, --lsn, --latest and --cancel")
        )
    if lsn and not _LSN.fullmatch(lsn):
        raise click.UsageError(
            msg("cli_restore_database.invalid_lsn", "invalid LSN {value!r}; write it like 0/3000060", value=lsn)
        )
    if cancel:
        _cancel(group, output)
        return
    target = RecoveryTarget(time.isoformat() if time else "", lsn.upper(), name, backup, timeline or 0)

    async def plan(cluster: ClusterClient) -> Restore:
        database, reachable = await find_database(cluster, group), await list_reachable_nodes(cluster)
        return Restore(database, choose_node(database, reachable, node, accept_loss=accept_loss or dry_run), target)

    job = run_with_client(plan)
    job = replace(job, on_progress=_ProgressPrinter(job.node))
    result = _prepare(job)
    if dry_run:
        run_with_client(job.discard)
    elif not prepare:
        if not yes:
            _confirm(job)
        result = _install(job, result)
    _print_result(job, result, output, is_installed=not (dry_run or prepare))
    if result.is_copy and not (dry_run or prepare):
        warning = read_only_message(job.group, job.database.resource.spec.backup.stanza)
        echo(msg("cli_member.warning", "warning: {message}", message=warning), err=True)


class _ProgressPrinter:
    """Prints each new state of a restore."""

    def __init__(self, node: str) -> None:
        self._node, self._last = node, pb.PostgreSQLRestore()

    def __call__(self, status: pb.PostgreSQLRestore) -> None:
        if status != self._last and status.state in ("Restoring", "Replaying"):
            echo(describe_restore(self._node, status), err=True)
        self._last = status


def _cancel(group: str, output: str) -> None:
    nodes = run_with_client(lambda cluster: cancel_restores(cluster, group))
    if output == "json":
        print_json({"cancelledOn": nodes})
    elif nodes:
        echo(msg("cli_restore_database.cancelled", "cancelled the restore on {names}", names=", ".join(nodes)))
    else:
        echo(msg("cli_restore_database.nothing_to_cancel", t"{group} has no unfinished restore"))


def _prepare(job: Restore) -> RecoveryResult:
    echo(
        msg(
            "cli_restore_database.preparing",
            "recovering a backup of {group} to {target} on {node}; the database is not changed yet",
            group=job.group,
            target=job.target.describe(),
            node=job.node,
        ),
        err=True,
    )
    try:
        result = run_with_client(job.prepare)
    except KeyboardInterrupt:
        _print_how_to_continue(job)
        raise
    echo(
        msg(
            "cli_restore_database.prepared",
            "recovered backup {label} to LSN {lsn} on timeline {timeline}; last commit: {time}",
            label=result.backup,
            lsn=result.lsn,
            timeline=result.timeline,
            time=_format_last_commit(result),
        ),
        err=True,
    )
    if result.repository_error:
        warning = describe_skipped_repository(result.repository_error)
        echo(msg("cli_member.warning", "warning: {message}", message=warning), err=True)
    if not result.is_complete:
        echo(
            msg(
                "cli_restore_database.incomplete",
                "warning: the available WAL ends there; any later commit that was never archived is missing",
            ),
            err=True,
        )
    if job.database.record.system not in ("", result.system_id):
        echo(
            msg(
                "cli_restore_database.other_cluster",
                t"warning: the backup comes from another database cluster than the one that {job.group} runs now",
            ),
            err=True,
        )
    elif result.is_copy:
        echo(
            msg(
                "cli_restore_database.own_commits_missing",
                t"warning: {job.group} does not archive into this stanza, so the result has none of its own commits",
            ),
            err=True,
        )
    return result


def _confirm(job: Restore) -> None:
    question = msg(
        "cli_restore_database.confirm",
        "Stop {group} and replace its database? The present data goes to the quarantine, and any logical replication "
        "slots are lost.",
        group=job.group,
    )
    try:
        is_confirmed = click.confirm(translate(question, err=True), err=True)
    except click.Abort:  # The recovery may have taken hours, so a missing terminal must not discard it.
        _print_how_to_continue(job, " --yes")
        raise
    if not is_confirmed:
        run_with_client(job.discard)
        raise click.Abort


@multi_step(on_hangup="finish")
def _install(job: Restore, prepared: RecoveryResult) -> RecoveryResult:
    echo(msg("cli_restore_database.installing", t"stopping {job.group} and replacing its data"), err=True)
    try:
        return run_with_client(lambda cluster: job.install(cluster, prepared))
    except KeyboardInterrupt, Unavailable, Unknown:  # The group may be stopped.
        _print_how_to_continue(job)
        raise


def _print_how_to_continue(job: Restore, further_options: str = "") -> None:
    target = job.target
    option = next(
        (f"--{name} {shlex.quote(value)}" for name in ("time", "lsn", "name") if (value := getattr(target, name))),
        "--latest",
    )
    echo(
        msg(
            "cli_restore_database.interrupted",
            "the restore is unfinished; to continue, repeat the command with {option}; to give it up, run 'hasys "
            "postgresql restore {group} --cancel' and 'hasys start {group}'",
            option=option + further_options,
            group=job.group,
        ),
        err=True,
    )


def _print_result(job: Restore, result: RecoveryResult, output: str, *, is_installed: bool) -> None:
    if result.archive_error:
        echo(
            msg(
                "cli_restore_database.archive_error",
                "warning: the last WAL before the restore is not in the archive ({error}); take a new backup",
                error=result.archive_error,
            ),
            err=True,
        )
    if output == "json":
        print_json(
            {
                "group": job.group,
                "node": job.node,
                "restored": is_installed,
                "backup": result.backup,
                "timeline": result.timeline,
                "lsn": result.lsn,
                "lastCommit": result.last_commit or None,
                "complete": result.is_complete,
            }
        )
    elif is_installed:
        echo(
            msg(
                "cli_restore_database.restored",
                "{group} is restored and runs on {node}; 'hasys data quarantine list' on {node} shows the previous "
                "data, and 'hasys data restore {group} --quarantine ID' puts it back",
                group=job.group,
                node=job.node,
            )
        )
    else:
        echo(msg("cli_restore_database.dry_run", t"the restore would succeed; {job.group} is unchanged"))


def _format_last_commit(result: RecoveryResult) -> str:
    if not result.last_commit:
        return msg("cli_restore_database.no_commit", "before the backup")
    return datetime.fromisoformat(result.last_commit).astimezone().isoformat(" ")
