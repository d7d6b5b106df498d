"""``hasys node invite``: issue a new join token for a member that has not joined or has lost its machine."""

import asyncio
from collections.abc import Sequence

import click

from hasys.cli import cluster_connection
from hasys.cli.cluster_context_selection import context_option, current_cluster_dir
from hasys.cli.commands.member import recreate_member_dir
from hasys.cli.join_token_output import JOIN_PORT_OPTION, print_tokens
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import output_option, print_json
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable
from hasys.node.membership.join_server_launcher import invite_members
from hasys.node.membership.machine_verification import load_local_members
from hasys.workflows.membership.members import check_no_unseen_writes


@click.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...", type=NODE)
@JOIN_PORT_OPTION
@output_option("text", "json")
@context_option
def invite(names: Sequence[str], door_port: int | None, output: str) -> None:
    """Issue a new join token for the member NAME.

    Prints the command to run on that machine. Earlier tokens for NAME become invalid.

    Use this command if a member has not joined within an hour, or if its machine has lost its disk. The member then
    returns under the same name with new keys.
    """
    cluster_dir = current_cluster_dir()
    for config in load_local_members(cluster_dir.glob("*/node.yaml")):
        if config.object_cache_file.exists():  # Otherwise the cluster has never had a leader.
            asyncio.run(_check_no_tokens(names, config))
    for name in names:
        if not (cluster_dir / name / "node.yaml").is_file():
            asyncio.run(recreate_member_dir(name))
    tokens = invite_members(cluster_dir, names, door_port)
    if output == "json":
        print_json({"tokens": {name: str(token) for name, token in tokens}})
    else:
        print_tokens(tokens)


async def _check_no_tokens(names: Sequence[str], config: NodeConfig) -> None:
    """Refuse a node that may hold groups in the last-node mode. Its empty successor would report them as released."""
    try:
        async with cluster_connection.connect() as client:
            for name in names:
                await check_no_unseen_writes(client, name)
    except Unavailable:
        nodes = {member.name for member in config.members if member.runs_groups} - {config.absent_voter}
        if config.absent_voter and (holders := nodes.intersection(names)):
            raise Refused(
                msg(
                    "cli_member.invite_last_node",
                    "in the last-node mode, {node} may have served alone; run 'hasys recover' first",
                    node=min(holders),
                )
            ) from None
