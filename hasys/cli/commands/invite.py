"""The ``hasys invite`` command, which issues a new join token for a member that has not joined or lost its machine."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import click

from hasys.cli.cluster_context_selection import context_option, current_cluster_dir
from hasys.cli.commands.member import recreate_member_dir
from hasys.cli.join_token_output import JOIN_PORT_OPTION, print_tokens
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import output_option, print_json
from hasys.node.membership.join_server_launcher import invite_members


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
    for name in names:
        if not (cluster_dir / name / "node.yaml").is_file():
            asyncio.run(recreate_member_dir(name))
    tokens = invite_members(cluster_dir, names, door_port)
    if output == "json":
        print_json({"tokens": {name: str(token) for name, token in tokens}})
    else:
        print_tokens(tokens)
