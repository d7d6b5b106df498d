"""``hasys data restore --repository``: bring groups back on a cluster that does not have them."""

import shlex
from dataclasses import replace
from pathlib import Path

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import require_context_path
from hasys.cli.interrupts import multi_step
from hasys.cli.output_translation import warn
from hasys.features.backups.commands.dialog import TerminalDialog
from hasys.features.backups.commands.repository import borrow_repository
from hasys.features.backups.steps.bare_restore.execution import BareRestore
from hasys.features.backups.steps.bare_restore.plan import Plan, Request, make_plan
from hasys.features.backups.steps.kit.download import download_directory
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.snapshots import format_time
from hasys.node.config_discovery import find_own_member
from hasys.workflows.progress import Heartbeat


def restore_onto_cluster(
    request: Request, passphrase_file: Path | None, secret_file: Path | None, *, latest: bool, dry_run: bool, yes: bool
) -> None:
    """Show the plan, ask once, and carry it out."""
    config, dialog = find_own_member(require_context_path()), TerminalDialog(yes)
    if config is None or not (config.me.runs_groups and config.me.has_store):
        raise Refused(msg("cli_bare_restore.not_on_server", "run this command as root on a server of the new cluster"))
    with (
        download_directory(config, "cluster.restore") as downloads,
        borrow_repository(request.repository, passphrase_file, secret_file, yes) as access,
    ):
        request = replace(request, secrets=access.secrets)
        plan = run_with_client(lambda cluster: make_plan(cluster, config, request, downloads))
        _show(plan, dialog)
        if dry_run:
            return
        if plan.doubts and not (latest or request.backup_id or request.time):
            raise Refused(msg("cli_bare_restore.needs_choice", "nothing was changed; choose with --backup or --latest"))
        if not dialog.confirm(msg("cli_data_restore.confirm", "Restore?")):
            raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
        _execute(plan, dialog, _format_command_line(request, passphrase_file, secret_file) + " --latest" * latest)


def _show(plan: Plan, dialog: TerminalDialog) -> None:
    for line in plan.describe():
        dialog.report(line)
    for line in dict.fromkeys((*plan.warnings, *plan.doubts)):
        dialog.warn(line)
    if plan.obstacles:
        raise Refused(join_texts("\n", dict.fromkeys(plan.obstacles)))


@multi_step(on_hangup="finish")
def _execute(plan: Plan, dialog: TerminalDialog, command_line: str) -> None:
    heartbeat = Heartbeat(dialog.report, warn)
    try:
        run_with_client(
            lambda cluster: heartbeat.during(BareRestore(cluster, plan, heartbeat, dialog.warn).run(command_line))
        )
    except HasysError, OSError, KeyboardInterrupt:
        warn(msg("cli_bare_restore.unfinished", "the restore is unfinished; the same command continues it"))
        raise
    names = ", ".join(source.name for source in plan.sources)
    dialog.report(msg("cli_bare_restore.done", t"restored {names}; see 'hasys status'"))


def _format_command_line(request: Request, passphrase_file: Path | None, secret_file: Path | None) -> str:
    """Return the command that continues. A relative time has become absolute in it, and a pipe cannot be read again."""
    files = {"passphrase-file": passphrase_file, "secret-file": secret_file}
    paths = {name: str(file.absolute()) for name, file in files.items() if file}
    options = [
        ("repository", request.repository),
        *((name, "FILE" if path.startswith(("/dev/", "/proc/")) else path) for name, path in paths.items()),
        ("backup", request.backup_id),
        ("time", format_time(request.time) if request.time else ""),
        *(("address", address) for address in request.addresses),
        *(("skip", path) for path in request.skipped),
    ]
    words = (f"--{name}={value}" for name, value in options if value)
    return shlex.join(["hasys", "data", "restore", *filter(None, [request.group]), *words])
