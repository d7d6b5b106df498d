"""The ``hasys data restore`` command."""

import os
import posixpath
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path

import click

from hasys.api.schema.group_backups import owner_of
from hasys.cli.cluster_connection import run_even_alone
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.postgresql.restore import restore as restore_database
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import DATABASE, NODE
from hasys.cli.output_translation import echo, translate, warn
from hasys.cli.time_arguments import TimeParam
from hasys.features.backups.commands.put_back import put_back
from hasys.features.backups.commands.repository import repository_options
from hasys.features.backups.workflow.restores import execution, planning
from hasys.features.backups.workflow.restores.planning import Plan, Subject
from hasys.features.backups.workflow.restores.software import plan_software
from hasys.model.coded_messages import msg
from hasys.model.data_restore import Source, not_mounted_error
from hasys.model.errors import HasysError, Refused, TimedOut, Unavailable, Unknown
from hasys.model.output_decoding import decode_output
from hasys.model.protected_paths import is_within
from hasys.model.snapshots import Snapshot, find_mass_change, select_snapshot
from hasys.node.config_discovery import load_local_config
from hasys.workflows.progress import Heartbeat

_REPOSITORY_CONFLICT = msg(
    "cli_data_restore.repository_conflict",
    "--repository restores whole groups that this cluster lacks, so it excludes PATH, --save-to, --undo, --cancel, "
    "--node and --accept-loss",
)
_NEEDS_REPOSITORY = msg(
    "cli_data_restore.needs_repository",
    "--repository is required without GROUP, and with --address, --passphrase-file or --secret-file",
)
_QUARANTINE_CONFLICT = msg(
    "cli_data_restore.quarantine_conflict",
    "--quarantine restores the whole group, and allows only --node, --accept-loss, --dry-run and --yes",
)
_SKIP_CONFLICT = msg(
    "cli_data_restore.skip_conflict",
    "--skip applies only to paths outside the replicated directories, in the restore of a whole group",
)


@dataclass(frozen=True, slots=True)
class _Options:
    """The options that all kinds of restore share."""

    time: datetime | None
    backup: str
    latest: bool
    node: str
    accept_loss: bool
    dry_run: bool
    yes: bool

    @property
    def has_choice(self) -> bool:
        return bool(self.time or self.backup or self.latest)


@click.command(short_help="Restore files or a whole group from a backup.")
@click.argument("group", type=DATABASE, default="", required=False)
@click.argument("paths", nargs=-1, metavar="[PATH]...")
@click.option("--time", type=TimeParam(future=False), metavar="TIME",
              help="Return to this time, such as '2030-01-31 14:05:30', 14:05 or 10m.")  # fmt: skip
@click.option("--backup", default="", metavar="ID", help="Restore this backup. 'hasys data backups' lists them.")
@click.option("--latest", is_flag=True, help="Restore the newest backup.")
@click.option(
    "--save-to",
    "out",
    default="",
    metavar="DIR",
    help="Copy the files to this new directory, and change nothing else.",
)
@click.option("--quarantine", "entries", multiple=True, metavar="ID",
              help="Put this quarantine entry back into service. Give it twice for files and a database.")  # fmt: skip
@click.option("--undo", is_flag=True, help="Return to the data that the last restore of the whole group replaced.")
@click.option("--cancel", is_flag=True, help="Cancel a restore that has not changed any data yet.")
@click.option(
    "--node",
    "node",
    type=NODE,
    default="",
    metavar="NODE",
    help="Node to restore on. Default: the Active, or with --save-to this machine.",
)
@click.option("--accept-loss", is_flag=True,
              help="Restore although no node with an in-sync replica is available. With --cancel, keep partly "
                   "restored data. With --quarantine, accept a mixture with present data.")  # fmt: skip
@click.option("--skip", multiple=True, metavar="PATH",
              help="Leave these settings or program files as they are. With /, restore only the data.")  # fmt: skip
@repository_options
@click.option("--address", "addresses", multiple=True, metavar="[OLD=]ADDRESS",
              help="With --repository, the address that replaces a virtual IP of the backup.")  # fmt: skip
@click.option("--dry-run", is_flag=True, help="Show what would be restored.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@context_option
def restore(
    group: str,
    paths: tuple[str, ...],
    time: datetime | None,
    backup: str,
    latest: bool,
    out: str,
    entries: tuple[str, ...],
    undo: bool,
    cancel: bool,
    node: str,
    accept_loss: bool,
    skip: tuple[str, ...],
    repository: str,
    passphrase_file: Path | None,
    secret_file: Path | None,
    addresses: tuple[str, ...],
    dry_run: bool,
    yes: bool,
) -> None:
    """Restore the data of GROUP from a backup (administrators only).

    With PATH, those files and directories are put back while the service runs. Without it, the backup is fetched and
    verified, and then the group is stopped and started with exactly that data. Whatever is replaced goes to the
    quarantine. Without --time, --backup or --latest, the command proposes a backup.

    With --quarantine, the data comes from a node's quarantine instead, for example after a split brain.

    After the loss of every server, run it with --repository on a server of a new cluster. It brings back GROUP, or all
    groups, with their accounts, packages, settings and data.
    """
    options = _Options(time, backup, latest, node, accept_loss, dry_run, yes)
    is_ambiguous = sum(map(bool, (time or backup, latest, undo, cancel))) > 1
    if is_ambiguous or ((undo or cancel) and (paths or out)) or (cancel and dry_run):
        raise click.UsageError(
            msg(
                "cli_data_restore.conflict",
                "these options exclude each other; choose one backup, or only --undo or --cancel",
            )
        )
    if entries and (options.has_choice or undo or cancel or paths or out or skip or repository):
        raise click.UsageError(_QUARANTINE_CONFLICT)
    _refuse_empty_values((*paths, *skip))
    skipped = tuple(map(_absolute, skip))
    if repository:
        if paths or out or undo or cancel or node or accept_loss:
            raise click.UsageError(_REPOSITORY_CONFLICT)
        from hasys.features.backups.commands.bare_restore import (
            restore_onto_cluster,  # It imports the drivers of a node.
        )
        from hasys.features.backups.steps.bare_restore.plan import Request

        request = Request(repository, group, backup, time.timestamp() if time else None, addresses, skipped)
        restore_onto_cluster(request, passphrase_file, secret_file, latest=latest, dry_run=dry_run, yes=yes)
        return
    if not group or addresses or passphrase_file or secret_file:
        raise click.UsageError(_NEEDS_REPOSITORY)
    subject = run_even_alone(lambda cluster: planning.load_subject(cluster, group.partition("/")[0]))
    if skipped and (paths or out or any(is_within(path, root) for path in skipped for root in subject.paths)):
        raise click.UsageError(_SKIP_CONFLICT)
    # Without a leader, the cached status may not know of the restore.
    is_stuck = subject.group.status.restore.unfinished or not (subject.has_leader or subject.is_serving)
    if cancel and accept_loss and is_stuck and subject.paths:
        _give_up(subject, options)
    elif cancel:
        _cancel(subject)
    elif entries:
        with _advising_on_interruption(subject.name):
            put_back(subject, entries, node, accept_loss=accept_loss, dry_run=dry_run, yes=yes)
    elif "/" in group or (subject.databases and not subject.paths):
        _restore_database(group, options, undo=undo, wants_files=bool(paths or out))
    elif not subject.paths:
        raise Refused(msg("cli_data_restore.no_data", t"{group} has no replicated directory or database"))
    elif undo:
        _restore_group(
            run_even_alone(lambda cluster: planning.plan_undo(cluster, subject, node, accept_loss=accept_loss)),
            options,
            skipped,
        )
    elif paths or out:
        _restore_files(subject, tuple(map(_absolute, paths)), out and _absolute(out), options)
    else:
        snapshot = _choose_snapshot(subject, subject.choose_node(node), options)
        until = time.timestamp() if time else 0.0
        _restore_group(planning.plan_restore(subject, snapshot, until, node, accept_loss=accept_loss), options, skipped)


def _refuse_empty_values(paths: tuple[str, ...]) -> None:
    """Keep an unset variable in a script from turning a copy into a restore in place."""
    context = click.get_current_context()
    is_out_given = context.get_parameter_source("out") is click.core.ParameterSource.COMMANDLINE
    if "" in paths or (is_out_given and not context.params["out"]):
        raise click.UsageError(msg("cli_data_restore.empty_path", "a path is empty"))


def _absolute(path: str) -> str:
    return "/" + posixpath.abspath(path).lstrip("/")


def _restore_database(name: str, options: _Options, *, undo: bool, wants_files: bool) -> None:
    if wants_files:
        raise Refused(
            msg(
                "cli_data_restore.database_copy",
                "a PostgreSQL database is restored as a whole; for a copy to query, run 'hasys doctor drill {group} "
                "--from-backup --for 2h'",
                group=name.partition("/")[0],
            )
        )
    if undo or not (options.time or options.latest):
        raise Refused(
            msg(
                "cli_data_restore.database_time",
                "a PostgreSQL database can return to any time, including one before an earlier restore; give it with "
                "--time, or use --latest",
            )
        )
    click.get_current_context().invoke(restore_database, group=name, **asdict(options))


def _choose_snapshot(subject: Subject, node: str, options: _Options) -> Snapshot:
    time = options.time.timestamp() if options.time else None
    if options.time and options.time > datetime.now(UTC):
        raise Refused(msg("postgresql_restore.future", "{target} is in the future", target=options.time.isoformat()))
    snapshots = run_even_alone(lambda cluster: planning.read_snapshots(cluster, subject, node))
    chosen = select_snapshot(snapshots, backup_id=options.backup, time=time, owner=owner_of(subject.group))
    if time is not None and int(chosen.time) > time:
        raise Refused(msg("cli_data_restore.backup_too_new", "{backup} is newer than --time", backup=_describe(chosen)))
    history = [item for item in snapshots if item.owner == chosen.owner]
    change = find_mass_change(history, subject.group.status.restore.undo_time.seconds)
    if (intact := change.intact) is not None and intact.time < chosen.time:
        _warn(
            msg(
                "cli_data_restore.mass_change",
                "unusually many files changed after {backup}, so later backups may contain damage",
                backup=_describe(intact),
            )
        )
        chosen = chosen if options.has_choice else intact
    if change.earlier and change.earlier[0].time <= chosen.time:
        _warn(
            msg(
                "cli_data_restore.earlier_change",
                "{backup} already found a mass change; if that was damage too, choose a backup before it",
                backup=_describe(change.earlier[0]),
            )
        )
    if options.yes and not (options.has_choice or options.dry_run):
        raise click.UsageError(
            msg(
                "cli_data_restore.needs_choice",
                "with --yes, choose the backup yourself, for example with --backup {id}",
                id=chosen.short_id,
            )
        )
    return chosen


def _restore_group(plan: Plan, options: _Options, skipped: tuple[str, ...]) -> None:
    group = plan.subject.name
    _print_plan(plan)
    software = run_even_alone(lambda cluster: plan_software(cluster, plan.subject, plan.source.backup, skipped))
    for line in software.describe():
        echo(line)
    if plan.source.copy:
        echo(
            msg(
                "cli_data_restore.undo_software",
                "If that restore replaced settings or programs that are not listed here, each node has them in its "
                "quarantine.",
            )
        )
    if not _confirm(options):
        return
    heartbeat = Heartbeat(echo, warn)
    job = execution.GroupRestore(plan, heartbeat, software)
    with _advising_on_interruption(group):
        run_even_alone(lambda cluster: heartbeat.during(job.prepare(cluster)))
        with multi_step(on_hangup="finish"):
            node = run_even_alone(lambda cluster: heartbeat.during(job.install(cluster)))
            echo(
                msg(
                    "cli_data_restore.restored",
                    t"{group} is restored and runs on {node}; to return to the previous data, run "
                    t"'hasys data restore {group} --undo'",
                )
            )


def _print_plan(plan: Plan) -> None:
    echo(
        msg("cli_data_restore.plan", "Restore on {node} from {source}:", node=plan.node, source=_describe(plan.source))
    )
    for path in plan.paths:
        click.echo(f"  {path}")
    if plan.database is not None:
        click.echo(f"  PostgreSQL/{plan.database.database.key[1]} ({plan.database.target.time})")
    echo(
        msg(
            "cli_data_restore.plan_group",
            "All later changes are reverted. {group} is stopped while its present data is copied to the quarantine and "
            "replaced, and is then started. The node needs room for up to two more copies of the data.",
            group=plan.subject.name,
        )
    )
    for warning in plan.warnings:
        _warn(warning)


def _restore_files(subject: Subject, paths: tuple[str, ...], out: str, options: _Options) -> None:
    node = subject.choose_node(options.node or (_find_local_node(subject) if out else subject.active))
    for path in () if out else paths:
        if not any(is_within(path, directory) for directory in subject.paths):
            raise Refused(
                msg(
                    "cli_data_restore.outside",
                    "{path} is in none of the directories of {group}: {names}",
                    path=_display(path),
                    group=subject.name,
                    names=", ".join(subject.paths),
                )
            )
    if not out and (node != subject.active or subject.is_unfinished):
        raise not_mounted_error(subject.name, node)
    snapshot = _choose_snapshot(subject, node, options)
    echo(msg("cli_data_restore.plan", "Restore on {node} from {source}:", node=node, source=_describe(snapshot)))
    for path in paths or snapshot.directories:
        click.echo(_display(f"  {path} -> {out}{path}" if out else f"  {path}"))
    if not out:
        echo(
            msg(
                "cli_data_restore.plan_files",
                "Present versions that differ go to the quarantine. No other file is deleted.",
            )
        )
    if options.dry_run or not (out or _confirm(options)):
        return
    with _advising_on_interruption(subject.name):
        result = run_even_alone(
            lambda cluster: Heartbeat(warn).during(
                execution.restore_files(cluster, subject.name, node, snapshot.id, paths, out)
            )
        )
    echo(msg("cli_data_restore.files_restored", "files restored: {count}", count=result.restored))
    for note in result.notes:
        _warn(note)
    if result.quarantined:
        echo(
            msg(
                "cli_data_restore.files_kept",
                "previous versions kept: {count}; run 'hasys data quarantine list' on {node}",
                count=result.quarantined,
                node=node,
            )
        )


def _find_local_node(subject: Subject) -> str:
    with suppress(HasysError, OSError):
        if (name := load_local_config().name) in subject.reachable:
            return name
    return ""


def _cancel(subject: Subject) -> None:
    if nodes := run_even_alone(lambda cluster: execution.cancel_restore(cluster, subject)):
        echo(msg("cli_restore_database.cancelled", "cancelled the restore on {names}", names=", ".join(nodes)))
    else:
        echo(msg("cli_restore_database.nothing_to_cancel", "{group} has no unfinished restore", group=subject.name))
    if subject.group.status.assignment.stopped:
        echo(msg("local_operation.stopped", "{group} is stopped; run 'hasys start {group}'", group=subject.name))


def _give_up(subject: Subject, options: _Options) -> None:
    node = subject.choose_node(options.node)
    question = msg(
        "cli_data_restore.confirm_mixed",
        "{group} will start on {node} with partly restored data, which may be inconsistent. Continue",
        group=subject.name,
        node=node,
    )
    if not options.yes:
        click.confirm(translate(question), abort=True)
    with multi_step(on_hangup="finish"):
        run_even_alone(lambda cluster: execution.give_up_restore(cluster, subject, node, echo))
        echo(msg("cli_restore_database.cancelled", "cancelled the restore on {names}", names=node))


def _confirm(options: _Options) -> bool:
    question = translate(msg("cli_data_restore.confirm", "Restore?"))
    return not options.dry_run and (options.yes or click.confirm(question, abort=True))


@contextmanager
def _advising_on_interruption(group: str) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt, TimedOut, Unavailable, Unknown:
        warn(
            msg(
                "cli_data_restore.interrupted",
                t"the restore may be continuing; 'hasys status' shows its state, and "
                t"'hasys data restore {group} --cancel' ends it unless data is already being replaced",
            )
        )
        raise


def _describe(source: Source | Snapshot) -> str:
    return (source if isinstance(source, Source) else Source(source.time, source.id)).describe(None)


def _display(path: str) -> str:
    return decode_output(os.fsencode(path))


def _warn(text: str) -> None:
    warn(msg("cli_member.warning", "warning: {message}", message=text))
