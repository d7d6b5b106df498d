"""The ``hasys witness serve`` command, which runs the shared witness."""

import click

from hasys.node.shared_witness import supervisor


@click.command()
def serve() -> None:
    """Run the shared witness in the foreground until SIGTERM or Ctrl-C.

    It serves the clusters in 'hasys witness list'. On a machine with systemd, 'hasys join' installs it as a service.
    """
    supervisor.serve()
