"""A PostgreSQL with a copy of its data on every server: the questions, and the manifest of the group that runs it."""

from __future__ import annotations

import secrets
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.context import home_in_use
from hasys.cli.home import members_here
from hasys.cli.new import sites
from hasys.cli.new.common import (
    VirtualAddress,
    ask_servers,
    keep_password,
    priorities,
    run,
    running_nodes,
    virtual_address,
)
from hasys.cli.session import talk
from hasys.files import PUBLIC, write_new
from hasys.model.errors import HasysError, Refused
from hasys.postgresql import adoption, unlogged
from hasys.postgresql import cluster as clusters
from hasys.postgresql.settings import verifier
from hasys.resources.port import Permanent

ALONE = ("GoOn", "Wait")
ETC = Path("/etc/postgresql")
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
  firstCopy: {first}                  # its data count; every other node gets a copy of them
  alone: {alone}                    # when one copy is left: GoOn, or Wait with every commit for a second one
  clients: [{networks}]   # let in with TLS and a password; others: pg_hba.conf of every node
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}, after: [{group}-server]{only}}}
"""
_READERS = """\
---
# For who only reads, and can bear data that are a moment old: on a server that follows, as long as there is one.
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


def make(
    cluster: str | None, address: str | None, readers: str | None, alone: str | None, group: str, file: Path,
    *, at_once: bool = False, elsewhere: Sequence[str] = (),
) -> None:  # fmt: skip
    """Ask what is missing, look whether every server is ready, write the manifest. ``at_once``: it is applied by who
    asks; ``elsewhere``: addresses at other sites, as they were typed. Raises :class:`Refused`."""
    here = this_server()
    name = cluster or only_one()
    found = clusters.find(name)
    check_source(found)
    virtual = virtual_address(address or asked_address())
    reading = virtual_address(readers, "--read-address") if readers else None
    if reading is not None and reading.ip == virtual.ip:
        raise Refused(f"--read-address: {reading.ip} is where clients write: use a second free one")
    alone = alone or (_asked_alone() if sys.stdin.isatty() and address is None else ALONE[0])
    nodes = talk(running_nodes)
    if here not in nodes:
        raise Refused(f"{here} runs no groups: type it on one of {', '.join(nodes)}")
    nodes = [here, *(node for node in nodes if node != here)]
    if len(nodes) == 1:
        raise Refused(f"{here} is the only server of the cluster: a copy needs a second one")
    places = talk(lambda cluster: sites.places(cluster, nodes, virtual, elsewhere))
    install = f"apt install postgresql-{found.version}, the version that {here} has"
    lack = f"there is no PostgreSQL {name} ({found.config}): {install}"
    talk(lambda others: ask_servers(others, nodes[1:], {f"test -e {found.config}": lack}))
    write_new(file, manifest(file, group, nodes, name, virtual, alone, reading, places), PUBLIC)
    click.echo(f"{file}: the group {group}: PostgreSQL {name} of {here}, copied to {', '.join(nodes[1:])}")
    places.tell(file)
    if unlogged.exist(found):
        click.echo("  PostgreSQL does not replicate unlogged tables, so they are empty after a switchover or failover")
    if not at_once:
        click.echo(f"  now: hasys apply -f {file} --wait")
    password = first_password(found)
    known = f"(its password: {keep_password(virtual.ip, password)})" if password else "(with its password)"
    if password and reading is not None:
        keep_password(reading.ip, password)
    click.echo(f"  then: psql -h {virtual.ip} -U postgres      {known}")


def check_source(cluster: clusters.Cluster) -> None:
    """Raise :class:`Refused` if this cluster is a standby or an unfinished restore."""
    try:
        adoption.check_can_lead(cluster, is_managed=False)
    except Permanent as error:
        raise Refused(str(error)) from None


def manifest(
    file: Path,
    group: str,
    nodes: Sequence[str],
    cluster: str,
    virtual: VirtualAddress,
    alone: str,
    readers: VirtualAddress | None = None,
    places: sites.Places | None = None,
) -> str:
    """The group of that database, and one for ``readers``. ``places``: where not all nodes can have the address."""
    places = places or sites.Places(virtual)
    text = _MANIFEST.format(
        file=file,
        group=group,
        nodes=" and ".join(nodes),
        priorities=priorities(nodes),
        first=nodes[0],
        cluster=cluster,
        host=virtual.ip,
        address=virtual,
        networks=", ".join(str(one.network) for one in (virtual, *places.elsewhere.values())),
        alone=alone,
        only=places.only(nodes),
    )
    if readers is not None:
        text += _READERS.format(group=group, priorities=priorities(nodes[::-1]), address=readers)
    return text + places.objects(group, nodes, f"{group}-server")


def asked_address() -> str:
    """On a terminal. Raises :class:`Refused`."""
    if not sys.stdin.isatty():
        raise Refused("--address is missing: the virtual IP at which clients find the database, as in 192.0.2.120/24")
    return str(click.prompt("Address for clients, free in the network of the servers, as in 192.0.2.120/24"))


def _asked_alone() -> str:
    click.echo("When one copy is left: GoOn confirms commits that it alone has; Wait lets them wait for a second copy.")
    return str(click.prompt("When one copy is left", type=click.Choice(ALONE), default=ALONE[0]))


def this_server() -> str:
    """As the cluster calls it. Raises :class:`Refused`."""
    found = members_here(home_in_use().glob("*/node.yaml"))
    if len(found) != 1:
        raise Refused("this machine is no member of the cluster: type it on the server whose data count")
    return found[0].name


def only_one() -> str:
    """The cluster on this server. Raises :class:`Refused`."""
    found = sorted(f"{path.parent.parent.name}/{path.parent.name}" for path in ETC.glob("*/*/postgresql.conf"))
    if not found:
        raise Refused("PostgreSQL is not installed here: apt install postgresql, on every server")
    if len(found) > 1:
        raise Refused(f"this server has {len(found)} databases: choose one with --cluster: {', '.join(found)}")
    return found[0]


def first_password(cluster: clusters.Cluster) -> str:
    """A new one for the user postgres if it has none and the server runs; "" else."""
    password = secrets.token_urlsafe(12)
    psql = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--reset-env", "--", "psql", "-XAtqw",
            "-h", str(cluster.socket), "-p", str(cluster.port), "-d", "postgres", "-c")  # fmt: skip
    try:
        if run(*psql, "select rolpassword is null from pg_authid where rolname = 'postgres'").strip() != "t":
            return ""
        run(*psql, f"alter role postgres password '{verifier(password)}'")
    except HasysError:
        return ""
    return password
