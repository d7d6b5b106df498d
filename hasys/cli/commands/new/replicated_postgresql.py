"""Set up a PostgreSQL that is replicated to every server: prompt for its settings and write its manifest."""

from __future__ import annotations

import secrets
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.new.common import format_priorities, run_command, save_password
from hasys.cli.context import current_cluster_dir
from hasys.model.errors import HasysError, Refused
from hasys.node.machine_identity import load_local_members
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import adoption, unlogged
from hasys.resources.postgresql import cluster_discovery as clusters
from hasys.resources.postgresql.settings import scram_verifier
from hasys.util.files import PUBLIC_MODE, write_new
from hasys.workflows.group_addresses import GroupAddresses, VirtualAddress, parse_virtual_address, resolve_addresses
from hasys.workflows.server_selection import check_servers, eligible_nodes

ALONE_CHOICES = ("GoOn", "Wait")
POSTGRES_CONFIG_DIR = Path("/etc/postgresql")
_MANIFEST = """\
# PostgreSQL {cluster} with its data on {nodes}, at the address {host}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec: {{nodes: [{priorities}]}}
---
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {{name: {group}-server, group: {group}}}
spec:
  cluster: {cluster}
  firstCopy: {first}                  # source of the initial sync to all other nodes
  alone: {alone}                    # with one replica left: GoOn keeps committing, Wait blocks commits
  clients: [{networks}]   # allowed with TLS and a password; add others to pg_hba.conf on every node
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}, after: [{group}-server]{only}}}
"""
_READERS_MANIFEST = """\
---
# Address for read-only clients that tolerate slightly stale data. It stays on a standby while one is available.
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}-read}}
spec: {{nodes: [{priorities}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-read-ip, group: {group}-read}}
spec: {{address: {address}}}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {{name: {group}-read-copy, group: {group}-read}}
spec: {{copy: {{group: {group}, database: {group}-server, maxLag: 10s}}, on: All, action: Prefer, interval: 1s}}
"""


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
    nodes = run_with_client(eligible_nodes)
    if local_node not in nodes:
        raise Refused(f"{local_node} runs no groups: type it on one of {', '.join(nodes)}")
    nodes = [local_node, *(node for node in nodes if node != local_node)]
    if len(nodes) == 1:
        raise Refused(f"{local_node} is the only server of the cluster: a copy needs a second one")
    addresses = run_with_client(lambda cluster: resolve_addresses(cluster, nodes, virtual_ip, site_addresses))
    install_hint = f"apt install postgresql-{installation.version}, the version that {local_node} has"
    message = f"there is no PostgreSQL {name} ({installation.config}): {install_hint}"
    run_with_client(lambda others: check_servers(others, nodes[1:], {f"test -e {installation.config}": message}))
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


def check_source(cluster: clusters.PostgresCluster) -> None:
    """Raise :class:`Refused` if this cluster is a standby or an unfinished restore."""
    try:
        adoption.check_can_promote(cluster, is_managed=False)
    except PermanentError as error:
        raise Refused(str(error)) from None


def render_manifest(
    file: Path,
    group: str,
    nodes: Sequence[str],
    cluster: str,
    virtual_ip: VirtualAddress,
    alone: str,
    read_ip: VirtualAddress | None = None,
    addresses: GroupAddresses | None = None,
) -> str:
    """Return the manifest of the database's group, and of a group for readers if ``read_ip`` is given.

    ``addresses`` is needed if some nodes cannot hold ``virtual_ip``.
    """
    addresses = addresses or GroupAddresses(virtual_ip)
    text = _MANIFEST.format(
        file=file,
        group=group,
        nodes=" and ".join(nodes),
        priorities=format_priorities(nodes),
        first=nodes[0],
        cluster=cluster,
        host=virtual_ip.ip,
        address=virtual_ip,
        networks=", ".join(str(address.network) for address in (virtual_ip, *addresses.site_addresses.values())),
        alone=alone,
        only=addresses.nodes_clause(nodes),
    )
    if read_ip is not None:
        text += _READERS_MANIFEST.format(group=group, priorities=format_priorities(nodes[::-1]), address=read_ip)
    return text + addresses.render_site_objects(group, nodes, f"{group}-server")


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


def find_single_cluster() -> str:
    """Return ``VERSION/NAME`` of the only PostgreSQL cluster on this host. Raises :class:`Refused`."""
    names = sorted(
        f"{path.parent.parent.name}/{path.parent.name}" for path in POSTGRES_CONFIG_DIR.glob("*/*/postgresql.conf")
    )
    if not names:
        raise Refused("PostgreSQL is not installed here: apt install postgresql, on every server")
    if len(names) > 1:
        raise Refused(f"this server has {len(names)} databases: choose one with --cluster: {', '.join(names)}")
    return names[0]


def set_initial_password(cluster: clusters.PostgresCluster) -> str:
    """Give the user ``postgres`` a new password and return it. Return "" if it has one or the server is not running."""
    password = secrets.token_urlsafe(12)
    psql = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--reset-env", "--", "psql", "-XAtqw",
            "-h", str(cluster.socket_dir), "-p", str(cluster.port), "-d", "postgres", "-c")  # fmt: skip
    try:
        if run_command(*psql, "select rolpassword is null from pg_authid where rolname = 'postgres'").strip() != "t":
            return ""
        run_command(*psql, f"alter role postgres password '{scram_verifier(password)}'")
    except HasysError:
        return ""
    return password
