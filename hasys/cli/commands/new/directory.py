"""Set up a directory that is replicated to every server, and write the manifest of the group that uses it."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.api.schema.string_formats import check_directory, check_service_unit
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.output_translation import echo
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.resources.replicated_directory import mount_points
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
from hasys.workflows.new_group_node_selection import select_replica_nodes
from hasys.workflows.new_services.directory import allows_split_brain, check_directory_nodes, render_manifest
from hasys.workflows.per_site_virtual_ips import VirtualAddress, resolve_addresses


def prepare(
    path: str, unit: str, address: VirtualAddress | None, group: str, file: Path, site_addresses: Sequence[str] = ()
) -> None:
    """Check that every server has the directory and the unit, and write the manifest.

    ``site_addresses`` holds the unparsed ``--site-address`` values. Raises :class:`Refused`.
    """
    given_path, path = path, os.path.realpath(path)
    if fault := check_directory(path) or (check_service_unit(unit) if unit else ""):
        raise click.UsageError(fault)
    local_node = local_node_name()
    nodes = run_with_client(lambda cluster: select_replica_nodes(cluster, local_node))
    if not Path(path).is_dir():
        raise Refused(msg("cli_new.not_a_directory", "{path} is not a directory on {node}", path=path, node=local_node))
    addresses = (
        run_with_client(lambda cluster: resolve_addresses(cluster, nodes, address, site_addresses))
        if address is not None
        else None
    )
    run_with_client(lambda cluster: check_directory_nodes(cluster, nodes, path, unit))
    both_may_write = run_with_client(allows_split_brain)
    create_and_sync_file(
        file, render_manifest(file, path, group, nodes, unit, addresses, both_may_write=both_may_write), PUBLIC_MODE
    )
    echo(
        msg(
            "cli_new.directory_summary",
            "{file}: group {group}: {path} on {node}, replicated to {names}",
            file=file,
            group=group,
            path=path,
            node=local_node,
            names=", ".join(nodes[1:]),
        )
    )
    if os.path.abspath(given_path) != path:
        echo(
            msg(
                "cli_new.symbolic_link",
                "  {path} resolves to this directory; create the same link on every server",
                path=given_path,
            )
        )
    if users := mount_points.describe_bypassing_writers([path]):
        stop_hint = (
            msg("cli_new.disable_unit", "run 'systemctl disable --now {unit}' on every server", unit=unit)
            if unit
            else msg("cli_new.stop_process", "stop it")
        )
        echo(msg("cli_new.stop_users_first", "  first: {cause}; {advice}", cause=users, advice=stop_hint))
    if addresses is not None:
        addresses.report_site_address_hints(echo, file)
    echo(msg("cli_new.now_apply", "  now: hasys apply -f {path} --wait", path=file))
