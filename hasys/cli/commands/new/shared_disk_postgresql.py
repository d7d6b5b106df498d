"""Set up a PostgreSQL on an empty shared disk, and write the manifest of its group."""

from __future__ import annotations

from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.node.new_services.empty_disk import check_disk
from hasys.node.new_services.postgresql import create_on_disk, newest_postgres_bin, save_password
from hasys.util.files import PUBLIC_MODE, write_new
from hasys.workflows.new_services.shared_disk_postgresql import mount_point_of, render_manifest, select_servers
from hasys.workflows.per_site_virtual_ips import VirtualAddress


def prepare(disk: str, virtual_ip: VirtualAddress, group: str, file: Path, *, will_apply: bool = False) -> None:
    """Check the disk and the servers, create the database, and write the manifest. Raises :class:`Refused`."""
    bin_dir = newest_postgres_bin()
    device = check_disk(disk)
    nodes = run_with_client(lambda cluster: select_servers(cluster, device, bin_dir))
    password = create_on_disk(device, bin_dir, str(virtual_ip.ip), mount_point_of(group))
    write_new(file, render_manifest(file, group, nodes, device, f"{virtual_ip}", bin_dir), PUBLIC_MODE)
    click.echo(f"{device}: PostgreSQL {bin_dir.parent.name} with an empty database; {file}: the group {group} for it")
    if not will_apply:
        click.echo(f"  now: hasys apply -f {file} --wait")
    click.echo(
        f"  then: psql -h {virtual_ip.ip} -U postgres      (its password: {save_password(virtual_ip.ip, password)})"
    )
