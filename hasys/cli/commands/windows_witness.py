"""The ``hasys join`` and ``hasys install`` commands of Windows, where the only possible member is a witness."""

from pathlib import Path

import click

from hasys.api.join.token import parse_token
from hasys.cli.output_translation import echo, warn
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.node import paths as node_paths
from hasys.node.installation.windows_services import WindowsService, require_administrator
from hasys.node.membership.join import JoinAttempt
from hasys.node.membership.join_summary import describe_member, wait_for_cluster
from hasys.util.files import ensure_private_directory


@click.command()
@click.argument("token", required=False)
@click.option(
    "--base-dir",
    "home",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory for keys and data. Default: %ProgramData%\\hasys\\CLUSTER.",
)
def join(token: str | None, home: Path | None) -> None:
    """Join this machine to a cluster as its witness.

    'hasys init', 'hasys node invite' and 'hasys node add' print the command to run here. It fetches the keys and
    settings of the witness, installs a Windows service and starts it. If it is interrupted, run it again to resume.
    """
    parsed_token = parse_token(token or click.prompt("Token"))
    require_administrator()
    ensure_private_directory(node_paths.CLUSTERS_DIR)
    if home:
        ensure_private_directory(home := home.resolve())
    config = JoinAttempt(parsed_token, home, warn).run()
    echo(describe_member(config))
    _start(config)


@click.command()
@click.option(
    "--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE", help="The witness's node.yaml."
)
@click.option("--start", is_flag=True, help="Install or update the service, and start or restart it.")
@click.option("--remove", is_flag=True, help="Stop the service and remove it, but keep the keys and the data.")
def install(path: Path, start: bool, remove: bool) -> None:
    """Install or remove the Windows service of a witness.

    Without --start or --remove, the command line of the service is only printed.
    """
    config = load(path.resolve())
    if remove:
        WindowsService.of_witness(config).remove(echo)
    elif start:
        _start(config)
    else:
        click.echo(WindowsService.of_witness(config).command_line())


def _start(config: NodeConfig) -> None:
    service = WindowsService.of_witness(config)
    service.start(echo)
    echo(wait_for_cluster(config))
