"""``hasys invite``: another token for a member that has not joined, or whose machine was lost."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import click

from hasys.cli.context import context_option, current_cluster_dir
from hasys.cli.dooropen import JOIN_PORT_OPTION, invite_members, print_tokens
from hasys.cli.member import recreate_member_dir
from hasys.cli.names import NODE
from hasys.cli.output import output_option, print_json


@click.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...", type=NODE)
@JOIN_PORT_OPTION
@output_option("text", "json")
@context_option
def invite(names: Sequence[str], door_port: int | None, output: str) -> None:
    """A new token for the member NAME: prints the line to type there. Earlier tokens of NAME end.

    For one that has not joined within the hour; and for one whose machine lost its disk: it comes back under its name,
    with new keys.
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
