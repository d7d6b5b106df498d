"""The ``hasys data backup`` command."""

import re
from pathlib import Path
from typing import Any

import click

from hasys.cli.cluster_connection import ClusterClient, DurationParam, run_even_alone, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import GROUP
from hasys.features.backups.commands.dialog import TerminalDialog
from hasys.features.backups.commands.repository import repository_options
from hasys.features.backups.workflow.data import setup, setup_plan
from hasys.features.backups.workflow.data.access import describe_installations, preview_host_key
from hasys.features.backups.workflow.data.backup import back_up
from hasys.features.backups.workflow.data.group_data import GroupData, find_group_data
from hasys.features.backups.workflow.data.secret_files import read_secret_files
from hasys.features.backups.workflow.data.setup_plan import Settings
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NoMajority, Refused


class _DaysParam(DurationParam):
    """A duration that may begin with days, such as ``30d``."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, str):
            value = re.sub(r"^([0-9]{1,6})d(?![a-z])", lambda days: f"{int(days[1]) * 24}h", value)
        return super().convert(value, param, ctx)


@click.command(short_help="Set up the backups of a group, or take one now.")
@click.argument("group", type=GROUP)
@repository_options
@click.option("--every", type=_DaysParam(), metavar="DURATION",
              help="The interval between backups, or 0s for no scheduled backups. Default: 1h.")  # fmt: skip
@click.option("--keep", type=_DaysParam(), metavar="DURATION", help="How long to keep each backup. Default: 30d.")
@click.option("--append-only/--no-append-only", default=None,
              help="Whether the repository refuses deletions, so that hasys deletes no old backups.")  # fmt: skip
@click.option("--disable", "off", is_flag=True, help="Turn the backups off. The repository stays as it is.")
@click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing.")
@click.option("--yes", "-y", is_flag=True,
              help="Do not ask for confirmation, such as to install packages or to restart PostgreSQL.")  # fmt: skip
@context_option
@multi_step(on_hangup="interrupt")
def backup(
    group: str,
    passphrase_file: Path | None,
    secret_file: Path | None,
    off: bool,
    dry_run: bool,
    yes: bool,
    **given: Any,
) -> None:
    """Set up the backups of a group, change their settings, or take a backup now (administrators only).

    With --repository, the command installs restic, creates the repository, gives its passphrase to every node and takes
    the first backup. Without --passphrase-file, a new repository gets a random passphrase. Settings that you omit keep
    their values. After an interruption, run the command again.

    Without options, it takes a backup now. The backup continues if you interrupt the command.
    """
    settings, dialog = Settings(**given), TerminalDialog(yes)
    has_settings = bool(settings != Settings() or passphrase_file or secret_file)
    if off and has_settings:
        raise click.UsageError(msg("cli_data.off_with_settings", "--disable cannot be combined with settings"))
    if off:
        _turn_off(_find_for_change(group), dialog, dry_run=dry_run)
    elif has_settings or dry_run:
        set_up(group, settings, passphrase_file, secret_file, dialog, dry_run=dry_run)
    else:
        _back_up_now(group, dialog)


def set_up(
    group: str,
    settings: Settings,
    passphrase_file: Path | None,
    secret_file: Path | None,
    dialog: TerminalDialog,
    *,
    dry_run: bool = False,
) -> None:
    """Show and apply the settings. A backup follows if they name the repository or its secrets."""
    data = _find_for_change(group)
    repository = settings.repository or data.spec.repository
    files = read_secret_files(repository, passphrase_file, secret_file) if repository else {}
    plan = run_with_client(lambda cluster: setup_plan.plan_setup(cluster, data, settings, has_secrets=bool(files)))
    for line in (*setup_plan.describe_plan(plan), *(describe_installations(plan.facts) if dry_run else ())):
        dialog.report(line)
    for line in setup_plan.list_warnings(plan):
        dialog.warn(line)
    if dry_run and (key := run_with_client(lambda cluster: preview_host_key(cluster, repository, plan.facts))):
        dialog.show_host_key(key)
    if not dry_run:
        run_with_client(lambda cluster: setup.execute_setup(cluster, plan, files, dialog))
        dialog.report(msg("cli_data.saved", t"saved the backup settings of {group}"))
        if plan.facts:
            _back_up_now(group, dialog, is_first=True)


def _find_for_change(group: str) -> GroupData:
    try:
        return run_with_client(lambda cluster: find_group_data(cluster, group))
    except NoMajority as error:
        advice = msg(
            "cli_data.needs_majority",
            "if the other servers are powered off, run 'hasys recover' on the remaining one, and then this command "
            "again; running services are not interrupted",
        )
        raise NoMajority(concat(error, "\n", advice)) from None


def _back_up_now(group: str, dialog: TerminalDialog, *, is_first: bool = False) -> None:
    async def run(cluster: ClusterClient) -> None:
        await back_up(cluster, await find_group_data(cluster, group), dialog.report, dialog.warn, is_first=is_first)

    run_even_alone(run)


def _turn_off(data: GroupData, dialog: TerminalDialog, *, dry_run: bool) -> None:
    if data.has_backups:
        dialog.report(msg("cli_data.plan_off", "No data of {group} will be backed up any more.", group=data.name))
        if dry_run:
            return
        if not dialog.confirm(msg("cli_module.confirm_apply", "Apply this?")):
            raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
        run_with_client(lambda cluster: setup.turn_off(cluster, data))
    dialog.report(
        msg("cli_postgresql_backup.disabled", t"backups of {data.name} are off; the repository was not changed")
    )
    for command in setup.list_setup_commands(data):
        dialog.report(msg("cli_data.turn_on_again", t"to turn them on again, run: {command}"))
