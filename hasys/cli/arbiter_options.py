"""The options with which a command describes the bucket of an arbiter."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

_BUCKET_OPTIONS = (
    click.option(
        "--arbiter-endpoint", metavar="URL", default="", help="Server of the bucket, such as https://s3.example.com."
    ),
    click.option("--arbiter-region", metavar="NAME", default="", help="Region of the bucket, if the server needs one."),
    click.option(
        "--arbiter-credentials",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="File with the lines aws_access_key_id = ... and aws_secret_access_key = ... for the bucket.",
    ),
    click.option(
        "--arbiter-ca",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="Certificate of the CA of the bucket's server, if the system does not trust it.",
    ),
)


def bucket_options[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    """Add the options that complete ``--arbiter`` in a :class:`hasys.node.creation.arbiter_setting.ArbiterOptions`."""
    for option in reversed(_BUCKET_OPTIONS):
        command = option(command)
    return command
