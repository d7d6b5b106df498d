"""The ``hasys support`` command, which collects diagnostic data without secrets into one archive."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.node_inventory_output import format_size
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.support_bundle import (
    collect_files,
    pack_archive,
)
from hasys.util.files import create_and_sync_file


@click.command()
@click.argument("file", type=click.Path(path_type=Path), required=False)
@context_option
def support(file: Path | None) -> None:
    """Write a diagnostic archive to FILE.

    The archive contains the status, the events, the settings, and the log of each reachable node. Passwords are
    redacted: the values of 'env', the options of fence agents, and text that looks like password=...
    """
    now = datetime.now(UTC).astimezone()
    file = file or Path(f"hasys-support-{now:%Y%m%d-%H%M%S}.tar.gz")
    if file.exists():
        raise Refused(msg("cli_support.file_exists", "{path} already exists; choose another name", path=file))
    files, failures = run_with_client(collect_files)
    try:
        create_and_sync_file(file, pack_archive(files, file.name.partition(".")[0]))
    except OSError as e:
        raise Refused(f"{file}: {e.strerror}") from None
    print_message(
        msg(
            "cli_support.written",
            "{path}: {size}; review its contents before you send it",
            path=file,
            size=format_size(file.stat().st_size),
        )
    )
    for line in failures:
        warn(line)
