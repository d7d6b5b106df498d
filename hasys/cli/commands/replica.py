"""The ``hasys data`` commands, which repair the replicas of databases and directories."""

from collections.abc import Sequence
from functools import partial

import click

from hasys.cli.cluster_connection import ClusterClient, DurationParam, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import GROUP, NODE
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.workflows.replica_progress import reporting_progress
from hasys.workflows.replica_rebuild import KINDS, RebuildPlan, plan_rebuild, run_rebuild, wait_for_agent


@click.command()
@click.argument("group", type=GROUP)
@click.argument("node", type=NODE)
@click.option("--resource", "resources", multiple=True, metavar="NAME",
              help="A database or directory to rebuild. Default: the broken ones, or else all.")  # fmt: skip
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--timeout", type=DurationParam(), default="1h", show_default=True, metavar="DURATION",
              help="How long to wait, at most 1h. The rebuild continues after that.")  # fmt: skip
@context_option
def rebuild(group: str, node: str, resources: Sequence[str], yes: bool, timeout: float) -> None:
    """Rebuild the replica of GROUP on NODE from the Active (administrators only).

    A PostgreSQL replica is copied to the quarantine of NODE and then cloned. Directories are compared in full, and each
    file that differs is quarantined and replaced. The group keeps running, but NODE cannot take it over until the
    rebuild ends. The command is refused unless the group runs on another node.
    """

    async def fetch_plan(cluster: ClusterClient) -> RebuildPlan:
        await wait_for_agent(cluster, group, node, timeout, partial(echo, err=True))
        objects = [obj for kind in KINDS for obj in (await cluster.list(kind)).objects]
        return plan_rebuild(objects, group, node, resources)

    plan = run_with_client(fetch_plan)
    names = ", ".join(plan.resources)
    if not yes:
        question = msg(
            "cli_replica.confirm",
            "Replace the replica of {names} on {node} with the data on {source}? The old data goes to the quarantine.",
            names=names,
            node=node,
            source=plan.source,
        )
        click.confirm(translate(question, err=True), abort=True, err=True)
    echo(msg("cli_replica.started", t"rebuilding {names} on {node} from {plan.source}"))

    async def rebuild_with_progress(cluster: ClusterClient) -> None:
        async with reporting_progress(cluster, group, partial(echo, err=True)):
            await run_rebuild(cluster, plan, timeout)

    run_with_client(rebuild_with_progress)
    echo(
        msg(
            "cli_replica.rebuilt",
            t"the replica of {group} on {node} is rebuilt; 'hasys data quarantine list' on {node} shows its old data, "
            t"and 'hasys data restore {group} --quarantine ID' puts a whole database back",
        )
    )
