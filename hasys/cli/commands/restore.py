"""The ``hasys cluster restore`` command."""

import os
import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hasys.cli.backup_passphrase import read_backup_file
from hasys.cli.interrupts import multi_step
from hasys.cli.output_translation import echo, translate, warn
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

if TYPE_CHECKING:  # The store is slow to import.
    from hasys.node.recovery.cluster_restore import RestorePlan
    from hasys.store.backup_restore import Backup


@click.command()
@click.argument("files", nargs=-1, metavar="[FILE]...", type=click.Path(path_type=Path))
@click.option("--rejoin", is_flag=True, help="Join the cluster that another member has restored. Takes no FILE.")
@click.option("--ca-only", is_flag=True, help="Restore only the CA. The cluster keeps running.")
@click.option("--all-members", is_flag=True, help="Stop, restore and restart all members of a running cluster.")
@click.option("--after", multiple=True, hidden=True, help="With --rejoin: first stop, once this member has stopped.")
@click.option("--passphrase-file", type=click.Path(path_type=Path), metavar="FILE",
              help="Take the passphrase from the first line of this file. Default: ask for it.")  # fmt: skip
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--base-dir",
    "home",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory for keys and data. Default: /etc/hasys/CLUSTER.",
)
@click.option("--node", default="", metavar="NAME", help="The member to restore, if this machine has several.")
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="NODE.YAML",
              help="The member. With FILE, only fill its empty data directory and start nothing.")  # fmt: skip
@multi_step(on_hangup="finish")
def restore(
    files: Sequence[Path],
    rejoin: bool,
    ca_only: bool,
    all_members: bool,
    after: Sequence[str],
    passphrase_file: Path | None,
    yes: bool,
    home: Path | None,
    node: str,
    path: Path | None,
) -> None:
    """Restore the cluster from a backup.

    Stop hasys on every member that still runs, and run this command on one server. It puts back any keys that the
    machine has lost, replaces the cluster state, and starts hasys. Then run 'hasys cluster restore --rejoin' on each
    other member. Changes to the cluster state since the backup are lost. The data of your services is not changed.

    If all members are running, --all-members does all these steps, and the web managers stay enrolled.

    After 'hasys store hold', pass the files of all members and --config. The newest file is used, so nothing is lost.
    """
    if all_members and (rejoin or ca_only or home or node or path):
        raise click.UsageError(
            msg(
                "cli_restore.all_members_alone",
                "--all-members takes no --rejoin, --ca-only, --base-dir, --node or --config",
            )
        )
    if rejoin and (files or ca_only or home or node):
        raise click.UsageError(
            msg("cli_restore.rejoin_alone", "--rejoin takes no FILE, --ca-only, --base-dir or --node")
        )
    if not rejoin and not files:
        raise click.UsageError(msg("cli_restore.file_required", "specify the backup FILE, or --rejoin"))
    if path is not None and (ca_only or home or node):
        raise click.UsageError(
            msg("cli_restore.config_alone", "--config cannot be combined with --ca-only, --base-dir or --node")
        )
    if path is not None and not rejoin:
        _fill_data_directory(files, path, passphrase_file)
        return
    if path is None and home is None and os.geteuid() != 0:
        raise Refused(msg("cli_restore.root_required", "only root can restore a member; run this command with sudo"))
    from hasys.node.config_discovery import load_local_config
    from hasys.node.recovery import cluster_restore, running_cluster_restore

    try:
        if rejoin and after:
            running_cluster_restore.rejoin_after(load_local_config(path), after, echo, warn)
        elif all_members:
            backup, config = _read_backup(files, passphrase_file), load_local_config()
            confirm = partial(_confirm_all_members, backup, yes=yes)
            options = [f"--passphrase-file={passphrase_file.absolute()}"] if passphrase_file else []
            remedy = shlex.join(["hasys", "cluster", "restore", str(files[0].absolute()), *options])
            running_cluster_restore.restore_all_members(backup, config, remedy, confirm, echo, warn)
        elif rejoin:
            cluster_restore.rejoin(load_local_config(path), echo, warn)
        elif ca_only:
            directory = cluster_restore.restore_ca(_read_backup(files, passphrase_file), home)
            echo(msg("restore.directory_restored", "restored {path}", path=directory))
        else:
            with cluster_restore.plan_restore(
                _read_backup(files, passphrase_file), home and home.resolve(), node
            ) as plan:
                _confirm(plan, yes)
                cluster_restore.execute_restore(plan, echo, warn)
            _print_next_steps(plan)
    except OSError as e:
        raise Refused(f"{e.filename}: {e.strerror}" if e.filename else str(e)) from None


def _read_backup(files: Sequence[Path], passphrase_file: Path | None) -> Backup:
    from hasys.store.backup_restore import decode_backup

    backup = decode_backup(read_backup_file(files[0], passphrase_file))
    if len(files) > 1 or backup.header.held:
        raise Refused(
            msg("cli_restore.one_file", "specify one backup; the files of 'hasys store hold' also need --config")
        )
    return backup


def _describe_restore(backup: Backup, lost_groups: Sequence[str]) -> None:
    header = backup.header
    echo(
        msg(
            "cli_restore.plan",
            "Cluster {cluster} returns to its state of {time} UTC. The data of your services is not changed.",
            cluster=header.cluster,
            time=header.time.ToDatetime().strftime("%Y-%m-%d %H:%M:%S"),
        )
    )
    if lost_groups:
        warn(
            msg(
                "cli_restore.lost_groups",
                "warning: these groups are not in the backup and will not run; their data is kept: {names}",
                names=", ".join(lost_groups),
            )
        )


def _confirm_all_members(backup: Backup, lost_groups: Sequence[str], *, yes: bool) -> None:
    _describe_restore(backup, lost_groups)
    if not yes:
        question = msg("cli_restore.confirm_all_members", "All services will stop until the restore is done. Restore?")
        click.confirm(translate(question, err=True), abort=True, err=True)


def _confirm(plan: RestorePlan, yes: bool) -> None:
    """Describe what the restore discards, and ask for confirmation unless ``yes`` is true."""
    _describe_restore(plan.backup, plan.lost_groups)
    if plan.lost_members:
        warn(
            msg(
                "cli_restore.lost_members",
                "warning: these members are not in the backup and may have the newest data, so add them again before "
                "you force a group to start (see 'hasys help --manual backup'): {names}",
                names=", ".join(plan.lost_members),
            )
        )
    if not yes:
        question = msg(
            "cli_restore.confirm", "Every other member must be stopped or powered off, not just unreachable. Restore?"
        )
        click.confirm(translate(question, err=True), abort=True, err=True)


def _print_next_steps(plan: RestorePlan) -> None:
    if plan.others:
        echo(
            msg(
                "cli_restore.next_rejoin",
                "Next, on {names}: hasys cluster restore --rejoin",
                names=", ".join(plan.others),
            )
        )
        echo(
            msg(
                "cli_restore.next_invite",
                "For a member that has lost its disk, run 'hasys node invite NAME' here instead. If a server stays "
                "down, 'hasys status' shows how to start its groups without it.",
            )
        )
    _print_manager_advice(plan.backup)


def _print_manager_advice(backup: Backup) -> None:
    from hasys.store.backup_restore import list_web_managers

    if not backup.header.held and (managers := list_web_managers(backup)):
        echo(
            msg(
                "cli_restore.reenroll_managers",
                "finally, re-enroll the web managers that should have access: hasys manager invite {names}",
                names="|".join(managers),
            )
        )


def _fill_data_directory(files: Sequence[Path], path: Path, passphrase_file: Path | None) -> None:
    """Write the backup into a stopped member's empty data directory, or into etcd, and start nothing."""
    from hasys.store.backup_restore import decode_backup
    from hasys.store.backup_restore import restore as fill
    from hasys.store.migration_backup import select_newest

    config = load(path)
    try:
        snapshot = select_newest([decode_backup(read_backup_file(file, passphrase_file)) for file in files])
        others = () if config.etcd is not None else fill(config, snapshot)
        if config.etcd is not None:
            from hasys.store.etcd.state_import import restore as fill_etcd

            fill_etcd(config, snapshot)
    except OSError as e:
        raise Refused(f"{e.filename or path}: {e.strerror}") from None
    header = snapshot.header
    destination = f"etcd, {config.etcd.space}" if config.etcd is not None else config.data_dir
    echo(
        msg(
            "cli_restore.restored",
            "{destination}: restored cluster {cluster} at version {version}",
            destination=destination,
            cluster=header.cluster,
            version=header.resource_version,
        )
    )
    if config.etcd is None:
        echo(msg("cli_restore.start_first", "start {node} first; it becomes the leader on its own", node=config.name))
    else:
        echo(msg("cli_restore.start_all", "start hasys on every member"))
    if others:
        echo(
            msg(
                "cli_restore.start_others",
                "then, on {names}: move the data directory away (keep it, because it holds the quarantine) and start "
                "hasys; each member votes once it has caught up",
                names=", ".join(others),
            )
        )
    _print_manager_advice(snapshot)
