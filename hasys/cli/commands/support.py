"""The ``hasys doctor support`` command, which collects diagnostic data without secrets into one archive."""

from datetime import UTC, datetime
from pathlib import Path

import click

from hasys import __version__
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option, context_path
from hasys.cli.commands.node_inventory_output import format_size
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.node.config_discovery import find_own_member
from hasys.node.support_bundle import (
    ArchiveFiles,
    collect_files,
    pack_archive,
)
from hasys.portable import IS_WINDOWS
from hasys.util.files import create_and_sync_file


@click.command()
@click.argument("file", type=click.Path(path_type=Path), required=False)
@context_option
def support(file: Path | None) -> None:
    """Write a diagnostic archive to FILE.

    The archive contains the status, the events, the settings, and the log of each reachable node. Passwords are
    redacted: the values of 'env', the options of fence agents, and text that looks like password=...

    On a member, root also gets the state of that machine. The command then works even if hasys is not running.
    """
    now = datetime.now(UTC).astimezone()
    file = file or Path(f"hasys-support-{now:%Y%m%d-%H%M%S}.tar.gz")
    if file.exists():
        raise Refused(msg("cli_support.file_exists", "{path} already exists; choose another name", path=file))
    files, failures = _collect()
    files |= {"version.txt": f"hasys {__version__}\n", "missing.txt": "".join(f"{line}\n" for line in failures)}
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


def _collect() -> tuple[ArchiveFiles, list[str]]:
    files: ArchiveFiles = {}
    failures: list[str] = []
    try:
        if not IS_WINDOWS and (config := find_own_member(context_path())) is not None:
            from hasys.node.local_diagnostics import collect_local_files

            files, failures = collect_local_files(config)
    except HasysError as error:  # An invalid node.yaml does not affect the other members.
        failures.append(str(error))
    try:
        cluster_files, cluster_failures = run_with_client(collect_files)
    except HasysError as error:
        if not files:
            raise
        return files, [*failures, concat("status.json: ", str(error))]
    return files | cluster_files, failures + cluster_failures
