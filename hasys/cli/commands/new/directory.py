"""Set up a directory that is replicated to every server, and write the manifest of the group that uses it."""

import os
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.api.schema.string_formats import check_directory, check_exclusion, check_persistent_file, check_service_unit
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.output_translation import echo
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import check_replicable_file, is_within
from hasys.resources.config_file.content_encoding import to_stored_text
from hasys.resources.config_file.managed_file import ManagedFile
from hasys.resources.replicated_directory import mount_points
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
from hasys.workflows.new_services.directory import (
    SingleFile,
    allows_split_brain,
    check_directory_nodes,
    render_manifest,
)
from hasys.workflows.node_selection import select_replica_nodes
from hasys.workflows.per_site_virtual_ips import VirtualAddress, resolve_addresses


def prepare(
    path: str,
    unit: str,
    address: VirtualAddress | None,
    group: str,
    file: Path,
    site_addresses: Sequence[str] = (),
    exclude: Sequence[str] = (),
    file_paths: Sequence[str] = (),
    write_back: bool = False,
) -> None:
    """Check that every server has the directory and the unit, and write the manifest.

    ``site_addresses`` holds the unparsed ``--site-address`` values. ``file_paths`` are single files to replicate as
    well, and ``path`` may itself be such a file. Raises :class:`Refused`.
    """
    given_path, path = path, os.path.realpath(path)
    if Path(path).is_file():
        if exclude:
            raise click.UsageError(msg("cli_new.exclude_needs_directory", "--exclude requires a directory"))
        if write_back:
            raise click.UsageError(msg("cli_new.write_back_needs_directory", "--write-back requires a directory"))
        path, file_paths = "", (path, *file_paths)
    faults = (path and check_directory(path), unit and check_service_unit(unit), *map(check_exclusion, exclude))
    if fault := next(filter(None, faults), ""):
        raise click.UsageError(fault)
    files = [_inspect_file(real_path, path) for real_path in dict.fromkeys(map(os.path.realpath, file_paths))]
    local_node = local_node_name()
    nodes = run_with_client(lambda cluster: select_replica_nodes(cluster, local_node))
    if path and not Path(path).is_dir():
        raise Refused(msg("cli_new.not_a_directory", "{path} is not a directory on {node}", path=path, node=local_node))
    addresses = (
        run_with_client(lambda cluster: resolve_addresses(cluster, nodes, address, site_addresses))
        if address is not None
        else None
    )
    run_with_client(lambda cluster: check_directory_nodes(cluster, nodes, path, unit, files))
    both_may_write = run_with_client(allows_split_brain)
    create_and_sync_file(
        file,
        render_manifest(
            file,
            path,
            group,
            nodes,
            unit,
            addresses,
            both_may_write=both_may_write,
            exclude=exclude,
            files=files,
            write_back=write_back,
        ),
        PUBLIC_MODE,
    )
    echo(
        msg(
            "cli_new.directory_summary",
            "{file}: group {group}: {path} on {node}, replicated to {names}",
            file=file,
            group=group,
            path=", ".join(filter(None, (path, *(single.path for single in files)))),
            node=local_node,
            names=", ".join(nodes[1:]),
        )
    )
    if path and os.path.abspath(given_path) != path:
        echo(
            msg(
                "cli_new.symbolic_link",
                "  {path} resolves to this directory; create the same link on every server",
                path=given_path,
            )
        )
    if users := mount_points.describe_bypassing_writers([path] if path else []):
        stop_hint = (
            msg("cli_new.disable_unit", t"run 'systemctl disable --now {unit}' on every server")
            if unit
            else msg("cli_new.stop_process", "stop it")
        )
        echo(msg("cli_new.stop_users_first", "  first: {cause}; {advice}", cause=users, advice=stop_hint))
    if addresses is not None:
        addresses.report_site_address_hints(echo, file)
    echo(msg("cli_new.now_apply", "  now: hasys apply -f {path} --wait", path=shell_word(file)))


def _inspect_file(path: str, directory: str) -> SingleFile:
    """Return the owner and the mode of a file. Raise ``HasysError`` if a ConfigFile cannot replicate it."""
    if fault := check_persistent_file(path) or check_replicable_file(path):
        raise click.UsageError(fault)
    if directory and is_within(path, directory):
        raise click.UsageError(msg("cli_new.file_in_directory", t"{path} is inside {directory}; omit --file"))
    content = ManagedFile(path).read().content
    if content is None:
        raise Refused(msg("cli_new.file_missing", t"{path} does not exist on this server"))
    to_stored_text(path, content)
    ManagedFile(path).require_public()
    try:
        return SingleFile(path, Path(path).owner(), Path(path).group(), Path(path).stat().st_mode & 0o777)
    except KeyError:
        raise Refused(
            msg("cli_new.file_owner_unnamed", t"the owner or the group of {path} has no name; run chown")
        ) from None
