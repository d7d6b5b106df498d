"""The ``hasys postgresql backup`` commands."""

from collections.abc import Iterator
from typing import Any

import click

from hasys.api.schema.json_output import backup_status_json
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.cli.cluster_connection import DurationParam, run_even_alone, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import DATABASE
from hasys.cli.output.database_backups import render_backups
from hasys.cli.output.printing import output_option, print_json, print_renderables
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.model.postgresql_backup_actions import read_only_message
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql import backup as workflow

_DURATIONS = ("full_every", "differential_every", "archive_timeout")


@click.group(short_help="Archive the WAL and take backups with pgBackRest.")
def backup() -> None:
    """Archive the WAL of a database and back it up with pgBackRest."""


@backup.command(short_help="Turn on WAL archiving and backups, or change their settings.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--repository", metavar="DIRECTORY",
              help="A directory that all nodes share and that the user postgres owns. "
              "Default: the repository in the configuration file.")  # fmt: skip
@click.option("--config", metavar="FILE",
              help="The configuration file of pgBackRest. Default: its own, or none with --repository.")  # fmt: skip
@click.option(
    "--no-encryption", is_flag=True, help="Allow a new --repository without --config, which is not encrypted."
)
@click.option("--stanza", metavar="NAME", help="The name of the database in the repository. Default: the group's name.")
@click.option("--full-every", type=DurationParam(), metavar="DURATION",
              help="The interval between full backups, or 0s for no scheduled backups. Default: 168h.")  # fmt: skip
@click.option("--differential-every", type=DurationParam(), metavar="DURATION",
              help="The interval between differential backups, or 0s for none. Default: 24h.")  # fmt: skip
@click.option("--start-at", metavar="HH:MM", help="The time of day of daily and weekly backups. Default: 02:00.")
@click.option("--keep-full", type=click.IntRange(0, 9999), metavar="COUNT",
              help="The number of full backups to keep, or 0 to leave that to the configuration file. "
              "Default: 2 for a new --repository.")  # fmt: skip
@click.option("--archive-timeout", type=DurationParam(), metavar="DURATION",
              help="How long a commit may stay unarchived, or 0s for your own setting. Default: 60s.")  # fmt: skip
@click.option("--port", type=click.IntRange(0, 65535), metavar="PORT",
              help="The TCP port on which a standby serves its files. Default: the database's + 4000.")  # fmt: skip
@click.option("--replace-archive-command", is_flag=True, help="Stop using your own archive_command or archive_library.")
@click.option("--read-only/--take-over", default=None,
              help="Only restore from the stanza, or write to it because its original database is gone for good. "
              "Default: only read the stanza of another group.")  # fmt: skip
@click.option("--force", is_flag=True, help="Continue even if a standby cannot use the repository.")
@context_option
def setup(
    name: str, replace_archive_command: bool, no_encryption: bool, force: bool, read_only: bool | None, **settings: Any
) -> None:
    """Turn on WAL archiving and scheduled backups, or change their settings (administrators only).

    The command first checks that every node can use the repository. Settings that you omit keep their values. It
    restarts nothing: if archive_mode is off, run 'hasys postgresql restart' afterward.
    """

    def change(spec: pb.PostgreSQLBackup) -> None:
        for field, value in settings.items():
            if value is not None and field in _DURATIONS:
                getattr(spec, field).FromSeconds(round(value))
            elif value is not None:
                setattr(spec, field, (value.rstrip("/") or value) if field == "repository" else value)

    def warn(text: str) -> None:
        echo(msg("cli_member.warning", "warning: {message}", message=text), err=True)

    result = run_with_client(
        lambda cluster: workflow.set_up_backups(
            cluster,
            name,
            change,
            warn,
            replace_archiving=replace_archive_command,
            force=force,
            read_only=read_only,
            requires_encryption=not no_encryption,
        )
    )
    for line in _describe_setup(name, result):
        echo(line)


def _describe_setup(name: str, result: workflow.SetupResult) -> Iterator[str]:
    spec = result.spec
    yield msg("cli_postgresql_backup.set_up", t"{name} uses the pgBackRest stanza {spec.stanza}")
    if spec.read_only and not result.is_foreign:
        yield read_only_message(name, spec.stanza)
        return
    if spec.read_only or not spec.full_every.seconds:
        yield msg("cli_postgresql_backup.no_schedule", "scheduled backups: off")
    else:
        yield msg(
            "cli_postgresql_backup.schedule",
            "full backup every {full}, differential backup every {differential}; daily and weekly ones start at {time}",
            full=format_duration(spec.full_every),
            differential=format_duration(spec.differential_every) if spec.differential_every.seconds else "-",
            time=spec.start_at,
        )
    if spec.keep_full:
        yield msg("cli_postgresql_backup.retention", "full backups to keep: {count}", count=spec.keep_full)
    else:
        yield msg(
            "cli_postgresql_backup.no_retention", "old backups are deleted only if the pgBackRest configuration says so"
        )
    if result.is_foreign:
        yield msg(
            "cli_postgresql_backup.foreign",
            t"the stanza belongs to another database, so nothing is archived yet; restore that database with 'hasys "
            t"postgresql restore {name} --latest', or choose another --stanza",
        )
    elif result.needs_restart:
        yield msg(
            "cli_postgresql_backup.restart",
            t"archiving and backups begin after a restart of PostgreSQL; run 'hasys postgresql restart {name}'",
        )


@backup.command()
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--type", "backup_type", type=click.Choice(("full", "diff")), default="diff", show_default=True,
              help="A differential backup is a full one if there is none yet.")  # fmt: skip
@click.option("--timeout", type=DurationParam(), default="1h", show_default=True, metavar="DURATION",
              help="How long to wait, at most 1h. The backup continues after that.")  # fmt: skip
@context_option
def run(name: str, backup_type: str, timeout: float) -> None:
    """Take a backup now (administrators only).

    The files are read from a standby if there is one. If a backup is running, this one starts after it. The backup
    continues if you interrupt the command.
    """
    label = run_even_alone(lambda cluster: workflow.run_backup(cluster, name, backup_type, timeout))
    echo(msg("cli_postgresql_backup.completed", t"backup {label} is complete"))


@backup.command("list", short_help="List the backups, and show when the next one is due.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@output_option("table", "json")
@context_option
def list_backups(name: str, output: str) -> None:
    """List the backups of a database, and show when the next one is due."""
    status = run_even_alone(lambda cluster: workflow.fetch_backup_status(cluster, name))
    if output == "json":
        print_json(backup_status_json(status))
    else:
        print_renderables(render_backups(status))


@backup.command(short_help="Turn off WAL archiving and scheduled backups.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@context_option
def disable(name: str, yes: bool) -> None:
    """Turn off WAL archiving and scheduled backups (administrators only).

    Your own archive settings apply again. The repository and its backups are kept.
    """
    if not yes:
        question = msg("cli_postgresql_backup.confirm_disable", t"Stop archiving the WAL of {name} and backing it up?")
        click.confirm(translate(question, err=True), abort=True, err=True)
    run_with_client(lambda cluster: workflow.turn_off_backups(cluster, name))
    echo(msg("cli_postgresql_backup.disabled", t"backups of {name} are off; the repository was not changed"))
