"""Give back the scheduled jobs that ``hasys config delete group`` has left behind their gate."""

from __future__ import annotations

from hasys.api.schema.node_steps import schedule_steps
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.confirmation import confirm
from hasys.cli.output.printing import print_message
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.config_discovery import load_local_config
from hasys.workflows.installation.rollback import find_group
from hasys.workflows.node_calls import call_step, reachable_servers


def release_orphaned_jobs(group: str, *, dry_run: bool, yes: bool) -> None:
    """Let this machine run the jobs of a deleted group. The store no longer knows which node has its data."""
    holder = load_local_config().name
    print_message(
        msg(
            "jobs.plan_orphaned",
            "Group {group} was deleted. Its scheduled jobs will run on {node} again, and stay off on the other nodes. "
            "Check that {node} has the current data.",
            group=group,
            node=holder,
        )
    )
    if dry_run:
        return
    if not yes:
        confirm(default=False)

    async def release(cluster: ClusterClient) -> None:
        if await find_group(cluster, group) is not None:  # The prompt may have waited for long.
            raise Refused(
                msg("preparation.outdated", "a node has changed since the plan was made, so nothing was done")
            )
        # The holder is last, because its gate is what makes the command repeatable.
        for node in (*(node for node in await reachable_servers(cluster) if node != holder), holder):
            await call_step(cluster, node, schedule_steps.release(group, None, holder))

    run_with_client(release)
