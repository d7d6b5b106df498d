"""Set up a PostgreSQL that is replicated to every server: prompt for its settings and write its manifest."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.context import current_cluster_dir
from hasys.model.errors import Refused
from hasys.node.machine_identity import load_local_members
from hasys.node.new_services.postgresql import check_source, find_single_cluster, save_password, set_initial_password
from hasys.resources.postgresql import local_instance_discovery as clusters
from hasys.resources.postgresql import unlogged
from hasys.util.files import PUBLIC_MODE, write_new
from hasys.workflows.new_services.replicated_postgresql import check_standbys, render_manifest
from hasys.workflows.per_site_virtual_ips import parse_virtual_address, resolve_addresses
from hasys.workflows.server_selection import select_replica_nodes

ALONE_CHOICES = ("GoOn", "Wait")


def prepare(
    cluster: str | None, address: str | None, read_address: str | None, alone: str | None, group: str, file: Path,
    *, will_apply: bool = False, site_addresses: Sequence[str] = (),
) -> None:  # fmt: skip
    """Prompt for missing settings, check that every server is ready, and write the manifest.

    ``will_apply`` means that the caller applies the manifest right away. ``site_addresses`` holds the unparsed
    ``--site-address`` values. Raises :class:`Refused`.
    """
    local_node = local_node_name()
    name = cluster or find_single_cluster()
    installation = clusters.find_cluster(name)
    check_source(installation)
    virtual_ip = parse_virtual_address(address or prompt_address())
    read_ip = parse_virtual_address(read_address, "--read-address") if read_address else None
    if read_ip is not None and read_ip.ip == virtual_ip.ip:
        raise Refused(f"--read-address: {read_ip.ip} is where clients write: use a second free one")
    alone = alone or (_prompt_alone_policy() if sys.stdin.isatty() and address is None else ALONE_CHOICES[0])
    nodes = run_with_client(lambda client: select_replica_nodes(client, local_node))
    addresses = run_with_client(lambda client: resolve_addresses(client, nodes, virtual_ip, site_addresses))
    run_with_client(lambda client: check_standbys(client, nodes, name, installation.version, installation.config))
    write_new(file, render_manifest(file, group, nodes, name, virtual_ip, alone, read_ip, addresses), PUBLIC_MODE)
    click.echo(f"{file}: the group {group}: PostgreSQL {name} of {local_node}, copied to {', '.join(nodes[1:])}")
    addresses.report_hints(click.echo, file)
    if unlogged.has_unlogged_relations(installation):
        click.echo("  PostgreSQL does not replicate unlogged tables, so they are empty after a switchover or failover")
    if not will_apply:
        click.echo(f"  now: hasys apply -f {file} --wait")
    password = set_initial_password(installation)
    password_hint = f"(its password: {save_password(virtual_ip.ip, password)})" if password else "(with its password)"
    if password and read_ip is not None:
        save_password(read_ip.ip, password)
    click.echo(f"  then: psql -h {virtual_ip.ip} -U postgres      {password_hint}")


def prompt_address() -> str:
    """Prompt for the client address. Raises :class:`Refused` if there is no terminal."""
    if not sys.stdin.isatty():
        raise Refused("--address is missing: the virtual IP at which clients find the database, as in 192.0.2.120/24")
    return str(click.prompt("Address for clients, free in the network of the servers, as in 192.0.2.120/24"))


def _prompt_alone_policy() -> str:
    click.echo("When one copy is left: GoOn confirms commits that it alone has; Wait lets them wait for a second copy.")
    return str(click.prompt("When one copy is left", type=click.Choice(ALONE_CHOICES), default=ALONE_CHOICES[0]))


def local_node_name() -> str:
    """Return the name of this host in the cluster. Raises :class:`Refused` if the host is not exactly one member."""
    members = load_local_members(current_cluster_dir().glob("*/node.yaml"))
    if len(members) != 1:
        raise Refused("this machine is no member of the cluster: type it on the server whose data count")
    return members[0].name
