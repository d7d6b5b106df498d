"""The ``hasys join`` command, which makes this machine the member that a join token was issued for."""

from __future__ import annotations

import os
from pathlib import Path

import click

from hasys.api.join.token import parse_token
from hasys.cli.output_translation import echo, warn
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node import systemd
from hasys.node.join import (
    JoinAttempt,
)
from hasys.node.post_join_cluster_summary import wait_for_cluster
from hasys.node.systemd_unit_installer import install_service


@click.command()
@click.argument("token", required=False)
@click.option("--home", type=click.Path(path_type=Path), metavar="DIR",
              help="Directory for keys and data. Default: /etc/hasys/CLUSTER.")  # fmt: skip
def join(token: str | None, home: Path | None) -> None:
    """Join this machine to a cluster.

    'hasys init', 'hasys invite' and 'hasys member add' print the command to run here. It fetches the keys and settings
    of the member that TOKEN was issued for, installs the service and starts it. If it is interrupted, run it again to
    resume. If you omit TOKEN, the command prompts for it, which keeps it out of the process list.
    """
    parsed_token = parse_token(token or click.prompt("Token"))
    if home is None and os.geteuid() != 0:
        raise Refused(
            msg(
                "cli_join.root_required",
                "only root can install the service of a node; run this command as root or with sudo",
            )
        )
    config = JoinAttempt(parsed_token, home, warn).run()
    _start_member(config)


def _start_member(config: NodeConfig) -> None:
    """Install and start the member's service, or print how to start it if systemd is not running."""
    directory = config.path.parent
    echo(
        msg(
            "cli_join.joined",
            "this machine is {node} of cluster {cluster}; its keys are stored only in {directory}",
            node=config.name,
            cluster=config.cluster,
            directory=directory,
        )
    )
    if not systemd.is_running():
        verb = "node" if config.me.runs_groups else "witness"
        echo(
            msg(
                "cli_join.no_systemd",
                "systemd is not running on this machine; start hasys with: hasys {verb} run --config {path}",
                verb=verb,
                path=config.path,
            )
        )
        return
    install_service(config.path, start=True, on_progress=echo, on_warning=warn)
    echo(wait_for_cluster(config))
