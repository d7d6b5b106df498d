"""The ``hasys witness`` commands, which manage the clusters of a shared witness."""

from pathlib import Path

import click

from hasys.cli.output.printing import output_option, print_json, print_table
from hasys.cli.output_translation import echo, translate, warn
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.node.installation import systemd_unit_installer
from hasys.node.membership.leave import leave_cluster
from hasys.node.shared_witness import installation, service
from hasys.node.shared_witness.registry import Registry


@click.command("list")
@output_option("table", "json")
def list_(output: str) -> None:
    """List the clusters of this machine's shared witness, with their health."""
    registry = Registry()
    links, statuses = registry.links(), registry.statuses()
    if output == "json":
        clusters = [
            {"name": s.name, "state": s.state, "leader": s.leader, "stateBytes": s.state_bytes, "pid": s.pid,
             "config": str(links.get(s.name, "")), "message": s.message}
            for s in statuses
        ]  # fmt: skip
        print_json({"clusters": clusters})
    elif statuses:
        rows = [
            (
                s.name,
                s.state,
                s.leader or "-",
                f"{s.state_bytes / 2**20:.1f} MiB",
                str(s.pid or "-"),
                translate(s.message),
            )
            for s in statuses
        ]
        print_table(("CLUSTER", "STATE", "LEADER", "SIZE", "PID", "MESSAGE"), rows)
    else:
        echo(
            msg(
                "cli_witness.no_clusters",
                "this machine has no shared witness; 'hasys node here' lists its separate members",
            )
        )


@click.command()
@click.option("--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE",
              help="The witness's node.yaml, or its directory.")  # fmt: skip
def add(path: Path) -> None:
    """Move a witness into the shared witness.

    'hasys join' does this by itself from the second cluster on. A witness that runs as a separate service is restarted,
    so the command is refused while its cluster needs its vote.
    """
    installation.share(load(path), systemd_unit_installer.UNIT_DIR, start=True, on_progress=echo, on_warning=warn)


@click.command()
@click.argument("name", metavar="CLUSTER")
@click.option(
    "--force",
    is_flag=True,
    help="Stop serving the cluster even if the witness is still a member. Keep its keys and data.",
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
def remove(name: str, force: bool, yes: bool) -> None:
    """Remove a cluster from the shared witness, and delete its keys and data.

    Run 'hasys node remove' on a node of that cluster first. The other clusters are not affected.
    """
    path = Registry().path_of(name)
    config = None if force else load(path)
    if config is None:
        question = msg("cli_witness.confirm_stop", t"Cluster {name} will count its witness as down. Continue")
    else:
        question = msg(
            "cli_witness.confirm_remove",
            t"The keys and data of cluster {name} on this machine will be deleted. Continue",
        )
    if not yes:
        click.confirm(translate(question, err=True), abort=True, err=True)
    if config is not None:
        leave_cluster(config, echo)
        return
    service.unregister(name, systemd_unit_installer.UNIT_DIR, echo)
    echo(
        msg(
            "cli_witness.files_kept",
            "the keys and data in {directory} were kept; to serve the cluster again: hasys witness add --config {path}",
            directory=path.parent,
            path=path,
        )
    )


@click.command()
@click.argument("name", metavar="CLUSTER")
def restart(name: str) -> None:
    """Restart the store of one cluster of the shared witness, which reads its node.yaml again."""
    registry = Registry()
    registry.write_link(name, registry.path_of(name))
    echo(msg("cli_witness.restarting", t"the store of {name} is restarting; see 'hasys witness list'"))
