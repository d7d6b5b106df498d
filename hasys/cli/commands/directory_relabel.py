"""The ``hasys directory relabel`` command, which restores the SELinux labels of this node's replica."""

import os

import click

from hasys.cli.output.printing import print_message
from hasys.model.coded_messages import msg
from hasys.node.recovery import replica_labels


@click.command()
@click.argument("path")
def relabel(path: str) -> None:
    """Restore the SELinux labels of this machine's replica.

    Runs restorecon on the replicated directory at PATH, which restorecon itself cannot change. Run it as root on every
    node. A running service sees the new label after the group's next start or switchover.
    """
    count = replica_labels.relabel(os.path.realpath(path))
    print_message(msg("cli_directory.relabeled", t"{path}: labels changed: {count}"))
