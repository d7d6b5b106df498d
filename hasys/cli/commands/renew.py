"""The ``hasys renew`` and ``hasys node upgrade`` commands, which restart this machine's processes after an upgrade."""

import sys
from contextlib import nullcontext, redirect_stdout
from pathlib import Path

import click

from hasys.cli.interrupts import multi_step
from hasys.cli.job_warnings import warn_about_gated_jobs
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import echo, warn
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.node.installation import upgrade_restart, versions
from hasys.node.installation.systemd_unit_installer import UNIT_DIR
from hasys.node.shared_witness import installation, service
from hasys.node.shared_witness.registry import Registry
from hasys.util.installation import find_home, lasting_python


@click.command()
@click.option("--unit-dir", type=click.Path(path_type=Path), default=UNIT_DIR, hidden=True)
@click.option(
    "--for-level",
    type=int,
    hidden=True,
    help="Fail if a cluster needs a higher level than this one. Nothing is changed.",
)
@click.option(
    "--remove", is_flag=True, hidden=True, help="Stop every service of this installation and remove its units."
)
@click.option("--needed", is_flag=True, help="Restart only processes that started before this version was installed.")
@click.option("--dry-run", is_flag=True, help="Show which processes would be restarted, without changing anything.")
@output_option("text", "json")
@multi_step(on_hangup="finish")
def renew(unit_dir: Path, for_level: int | None, remove: bool, needed: bool, dry_run: bool, output: str) -> None:
    """Restart hasys's own processes on this machine with the installed version (root).

    The units are rewritten. The store, the guard and the agent then restart one after the other, each when all members
    are Ready and the groups are redundant again. The programs of the groups are not affected. The packages run this
    command automatically after an upgrade.

    'hasys node upgrade' is the same as 'hasys renew --needed'. To renew certificates, use 'hasys cluster cert renew'.
    """
    members = upgrade_restart.find_installed_members(unit_dir, warn)
    if remove:
        upgrade_restart.remove_all_services(unit_dir, members, echo)
        warn_about_gated_jobs()
        return
    is_shared_witness = service.is_installed(unit_dir)
    configs = [*(member.config for member in members), *(Registry().configs().values() if is_shared_witness else ())]
    if for_level is not None:
        for config in configs:
            upgrade_restart.check_level_supported(for_level, config)
        return
    with redirect_stdout(sys.stderr) if output == "json" else nullcontext():
        if not dry_run:
            upgrade_restart.switch_virtual_environment(configs, echo)
        if not members and not is_shared_witness:
            _print_installation_advice(unit_dir)
        replaced = {
            member.config.name: upgrade_restart.restart_member_after_upgrade(
                member, unit_dir, echo, warn, needed=needed, dry_run=dry_run
            )
            for member in members
        }
        if is_shared_witness:
            was_restarted = installation.restart_after_upgrade(unit_dir, echo, warn, needed=needed, dry_run=dry_run)
            replaced[service.UNIT] = ["store"] if was_restarted else []
    if not dry_run and (home := find_home()):
        versions.prune(home)
    if output == "json":
        print_json({"replaced": replaced})


@click.command(context_settings={"allow_extra_args": True})
@click.option("--unit-dir", type=click.Path(path_type=Path), default=UNIT_DIR, hidden=True)
@click.option("--dry-run", is_flag=True, help="Show which processes would be restarted, without changing anything.")
@output_option("text", "json")
@click.pass_context
def upgrade(ctx: click.Context, unit_dir: Path, dry_run: bool, output: str) -> None:
    """Switch this machine to the installed version of hasys (root).

    This command downloads nothing, so install the new version first. It then restarts hasys's own processes that still
    run the old version, one at a time, while the groups keep running. It is the same as 'hasys renew --needed'. The
    .deb and .rpm packages do this automatically. For all steps, see 'hasys help --manual maintenance'.

    To upgrade a group to a later version of its module, use 'hasys module upgrade'.
    """
    if ctx.args:
        raise click.UsageError(
            msg(
                "cli_upgrade.unexpected_argument",
                "this command upgrades hasys on this machine and takes no argument; to upgrade a group, use 'hasys "
                "module upgrade GROUP'",
            )
        )
    ctx.invoke(renew, unit_dir=unit_dir, needed=True, dry_run=dry_run, output=output)


def _print_installation_advice(unit_dir: Path) -> None:
    echo(
        msg(
            "cli_renew.no_service",
            "no node on this machine runs as a service of this installation ({path}); nothing to restart",
            path=lasting_python(),
        )
    )
    for path in upgrade_restart.configs_of_other_installations(unit_dir):
        echo(
            msg(
                "cli_renew.switch_installation",
                "to switch a node to this installation: hasys install --config {path} --apply && hasys renew",
                path=shell_word(path),
            )
        )
    for idle_path in upgrade_restart.configs_without_service(unit_dir):
        echo(
            msg(
                "cli_renew.start_existing_node",
                "to start the node that was previously set up here: hasys install --config {path} --start",
                path=shell_word(idle_path),
            )
        )
