"""The ``hasys install`` command, which manages the systemd units of a node or witness.

By default the units are only printed. ``--apply`` writes them, ``--start`` also starts the service, and ``--remove``
stops the service and removes the units.
"""

import asyncio
from pathlib import Path

import click

from hasys.cli.cluster_context_selection import context_option, context_path
from hasys.cli.output_translation import echo, warn
from hasys.cli.router_setup import ACCEPT_LOSS_OPTION, check_new_node
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.installation.systemd_unit_installer import (
    UNIT_DIR,
    CommandFileWatchConfig,
    install_service,
    remove_service,
    render_command_files_unit,
    render_units,
)
from hasys.node.membership import leave
from hasys.node.membership.join import JoinMarker
from hasys.node.shared_witness import installation, service


@click.command()
@click.option(
    "--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE", help="The node's node.yaml."
)
@click.option("--apply", "write", is_flag=True, help="Write the units instead of printing them (needs root).")
@click.option(
    "--start",
    is_flag=True,
    help="Write and enable the units, start the node, and wait until it is serving (needs root).",
)
@click.option(
    "--remove",
    is_flag=True,
    help="Stop the node gracefully and remove its units. Nothing else is deleted (needs root).",
)
@click.option("--command-files", "directory", type=click.Path(path_type=Path), metavar="DIR",
              help="Also install a unit that executes the command files in DIR. Needs --context.")  # fmt: skip
@click.option("--unit-dir", type=click.Path(path_type=Path), default=UNIT_DIR, show_default=True, metavar="DIR")
@ACCEPT_LOSS_OPTION
@context_option
def install(
    path: Path, write: bool, start: bool, remove: bool, directory: Path | None, unit_dir: Path, accept_loss: bool
) -> None:
    """Install or remove the systemd units of a node.

    FILE is the node's node.yaml. Without --apply, --start or --remove, the units are printed and nothing is changed.
    """
    if remove:
        if write or start or directory:
            raise click.UsageError(
                msg(
                    "cli_install.remove_is_exclusive",
                    "--remove cannot be combined with --apply, --start or --command-files",
                )
            )
        config = load(path)
        if config.me.runs_groups:
            _check_release(config)
        remove_service(config, echo, unit_dir)
        echo(
            msg(
                "cli_install.removed_data_kept",
                "the keys and data in {path} were kept; to start the node again: "
                "hasys install --config {config} --start",
                path=config.path.parent,
                config=shell_word(config.path),
            )
        )
        return
    command_files = CommandFileWatchConfig(directory, context_path()) if directory else None
    if command_files is None and installation.should_share(config := load(path), unit_dir):
        if write or start:
            installation.share(config, unit_dir, start=start, on_progress=echo, on_warning=warn)
        else:
            _print_units({service.UNIT: service.render_unit()}, unit_dir)
        return
    if write or start:
        config = load(path)
        if JoinMarker.read(config.path.parent) is None:  # Otherwise 'hasys join' has made this check.
            check_new_node(config, accepts_loss=accept_loss)
        install_service(
            path,
            start=start,
            command_files=command_files,
            unit_dir=unit_dir,
            on_progress=echo,
            on_warning=warn,
            on_written=lambda unit: echo(msg("cli_install.unit_written", t"{unit} written")),
        )
        return
    config = load(path)
    units = render_units(config, render_command_files_unit(config, command_files) if command_files else "")
    _print_units(units, unit_dir)


def _check_release(config: NodeConfig) -> None:
    """The removal uncovers the replicas and lets systemd start their services, so the files must not be mixed."""
    from hasys.node.restored_data import check_no_restore  # A witness may run on Windows.

    try:
        check_no_restore(config)
    except Refused:
        if not asyncio.run(leave.was_removed(config)):  # A former member could never end the restore.
            raise


def _print_units(units: dict[str, str], unit_dir: Path) -> None:
    for name, text in units.items():
        click.echo(f"# {unit_dir / name}\n{text}")
    warn(msg("cli_install.dry_run", "# dry run: nothing was written; add --apply or --start"))
