"""The option and the output that the commands which issue join tokens share."""

import os
from collections.abc import Iterable
from pathlib import Path

import click

from hasys.api.join import token as join_token
from hasys.api.join.token import JoinToken
from hasys.cli.output_translation import echo
from hasys.model.coded_messages import msg
from hasys.model.task_states import JOIN_FILE_VARIABLE
from hasys.util.files import replace_file

JOIN_PORT_OPTION = click.option(
    "--join-port", "door_port", type=click.IntRange(1, 65535), metavar="PORT",
    help=f"Port on which other members join with their tokens. Default: {join_token.JOIN_PORT}.",
)  # fmt: skip


def print_tokens(tokens: Iterable[tuple[str, JoinToken]]) -> None:
    """Print the ``hasys join`` command for each machine, on one line that fits into 80 columns."""
    tokens = list(tokens)
    width = max((len(name) for name, _ in tokens), default=0) + 1
    echo(msg("join_token.instructions_heading", "Run on each machine, as root, within an hour:"))
    for name, token in tokens:
        echo(
            msg(
                "join_token.instructions_command",
                "  on {node}  hasys join {token}",
                node=f"{name + ':':{width}}",
                token=token,
            )
        )
        if file := os.environ.get(JOIN_FILE_VARIABLE):
            replace_file(Path(file), f"hasys join {token}".encode(), durable=False)
